"""A dump that fails leaves none of its files, and touches no other."""

from types import SimpleNamespace

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.databases.dump import dump_text
from citadelle.databases.dump.source import Source
from citadelle.databases.dump.writer import Dump
from citadelle.databases.sealed_writer import PARTS, SealedWriter
from citadelle.model.catalog import Database
from tests.unit.factory import CLUSTER
from tests.unit.fake_engines import read, write

# The second file is that of another dump, which is in progress.
OTHERS = {"yesterday.sql": "rows", "other.sql.partial": "some rows"}
ROWS = f"{dump_text.START}\nCOPY public.patients (name) FROM stdin;\nDurand\n\\.\n"


@pytest.fixture
def folder(tmp_path):
    write(tmp_path, OTHERS)
    return tmp_path


def interrupt(_progress):
    raise KeyboardInterrupt


def plain(text):
    """Return a dump of a database for which pg_dump prints this text."""

    def dump():
        yield from text.encode().splitlines(keepends=True)

    return Dump(CLUSTER.settings, Database("dpi", "dpi"), SimpleNamespace(dump=dump), create=False)


def sealed(monkeypatch, failing=""):
    """Return a writer whose parts hold their own name; the ``failing`` one then fails."""

    def command(_container, *words):
        (part,) = PARTS.keys() & {*words}
        return ["sh", "-c", 'printf %s "$1"; [ "$1" != "$2" ]', "sh", part, failing]

    monkeypatch.setattr(engine, "stream_command", command)
    return SealedWriter(Source("copy", "dpi"), ["age1recipient"], 0)


@pytest.mark.parametrize("name", ["dpi.sql", "dpi.sql.gz"])
def test_truncated_dump_leaves_no_rows_on_the_disk(folder, name):
    with pytest.raises(CitadelleError, match="s'est arrêté avant la fin"):
        plain(ROWS).write(folder / name, print)

    assert read(folder) == OTHERS


def test_interrupted_dump_leaves_no_rows_on_the_disk(folder):
    with pytest.raises(KeyboardInterrupt):
        plain(f"{ROWS}{dump_text.COMPLETE}\n").write(folder / "dpi.sql", interrupt)

    assert read(folder) == OTHERS


def test_dump_replaces_what_a_killed_one_left_without_following_a_link(folder):
    (folder / "dpi.sql.partial").symlink_to("yesterday.sql")

    plain(f"{ROWS}{dump_text.COMPLETE}\n").write(folder / "dpi.sql", print)

    files = read(folder)
    assert "Durand" in files.pop("dpi.sql")
    assert files == OTHERS


@pytest.mark.parametrize("part", PARTS)
def test_encrypted_dump_leaves_no_part_when_one_fails(folder, monkeypatch, part):
    with pytest.raises(CitadelleError, match="Le dump a échoué"):
        sealed(monkeypatch, failing=part).write(folder / "dpi.dump.age", print)

    assert read(folder) == OTHERS


def test_interrupted_encrypted_dump_leaves_no_part(folder, monkeypatch):
    with pytest.raises(KeyboardInterrupt):
        sealed(monkeypatch).write(folder / "dpi.dump.age", interrupt)

    assert read(folder) == OTHERS


def test_encrypted_dump_replaces_what_a_killed_one_left_without_following_a_link(
    folder, monkeypatch
):
    (folder / "dpi.dump.age.partial").symlink_to("yesterday.sql")

    sealed(monkeypatch).write(folder / "dpi.dump.age", print)

    assert read(folder) == OTHERS | {f"dpi.dump.age{end}": part for part, end in PARTS.items()}
