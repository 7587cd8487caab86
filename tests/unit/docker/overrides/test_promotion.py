"""Test which history files a node deletes when it starts (docker/overrides/promotion.py)."""

import runpy
import sys
from unittest.mock import Mock

import overrides
import pytest


@pytest.fixture
def start(monkeypatch):
    """Return our replacement of Patroni's start. Patroni itself is only in the image."""
    for module in ("patroni", "patroni.ha", "patroni.postgresql"):
        monkeypatch.setitem(sys.modules, module, Mock())
    for function in ("override", "require"):
        monkeypatch.setattr(overrides, function, Mock())
    return runpy.run_module("overrides.promotion")["_start_on_own_timeline"]


@pytest.mark.parametrize(
    ("written", "empty", "left"),
    [([], [2, 3], []), ([2, 10], [3, 9, 11, 16], [2, 3, 9, 10])],
    ids=["first timeline", "after skipped numbers"],
)
def test_start_deletes_only_the_empty_files_of_an_interrupted_promotion(
    start, tmp_path, written, empty, left
):
    for number in written:
        (tmp_path / f"{number:08X}.history").write_text("1\t0/3000100\tno recovery target\n")
    for number in empty:
        (tmp_path / f"{number:08X}.history").touch()
    segment = tmp_path / "000000110000000000000003"
    segment.touch()

    start(Mock(wal_dir=str(tmp_path)))

    assert {*tmp_path.iterdir()} == {segment, *(tmp_path / f"{n:08X}.history" for n in left)}
