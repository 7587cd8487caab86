"""Test how a secret is read from a pipe."""

import io
import sys

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.commands import shared

PHRASE = "un été à Créteil"


def piped(monkeypatch, tmp_path, content, errors="strict"):
    (file := tmp_path / "phrase").write_bytes(content)
    with io.TextIOWrapper(file.open("rb"), "utf-8", errors, newline="\n") as stdin:
        monkeypatch.setattr(sys, "stdin", stdin)
        return shared.ask_secret("")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["", "\n", "\r\n"])
def test_line_end_and_byte_order_mark_are_not_part_of_it(monkeypatch, tmp_path, encoding, end):
    assert piped(monkeypatch, tmp_path, f"{PHRASE}{end}".encode(encoding)) == PHRASE


@pytest.mark.parametrize("errors", ["strict", "surrogateescape"])
@pytest.mark.parametrize("encoding", ["cp1252", "utf-16", "utf-16-le"])
def test_another_encoding_is_refused(monkeypatch, tmp_path, encoding, errors):
    with pytest.raises(CitadelleError, match="n'est pas en UTF-8"):
        piped(monkeypatch, tmp_path, PHRASE.encode(encoding), errors)
