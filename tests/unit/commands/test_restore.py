"""Test that the restore command restores what was asked for, and nothing else."""

from __future__ import annotations

import pytest
from invoke.context import Context
from invoke.exceptions import Exit

from citadelle.base.errors import CitadelleError
from citadelle.commands import restore
from citadelle.model.parsing.quoting import suffixed
from citadelle.recovery.restore import in_place, one_database, side_copy, table_load
from tests.unit import factory


def test_one_table_is_not_the_whole_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without --aside, the whole cluster would be restored."""
    monkeypatch.setattr(in_place, "run", lambda *_: pytest.fail("restored"))

    with pytest.raises(Exit, match="--table va avec --aside"):
        restore.restore(Context(), "hier", table="public.patients")


def test_unknown_database_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """The refusal lists the declared databases, and comes before any copy is made."""
    monkeypatch.setattr(restore, "available_cluster", factory.cluster)
    monkeypatch.setattr(side_copy, "restore", lambda *_: pytest.fail("restored"))

    with pytest.raises(Exit, match=r"Pas une base déclarée : dpi \(app\)\.\s.*« invoke up »"):
        restore.restore(Context(), "hier", base="dpi")


def test_database_confirmation_does_not_restore_the_cluster(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A script's --base may be empty, so its confirmation must not restore the whole cluster."""
    monkeypatch.setattr("builtins.input", lambda _: "ramener app au 17/12/2026 10:41:00")
    restore._confirm_base("app", "17/12/2026 10:41:00", [])

    with pytest.raises(Exit, match="Rien n'a été remplacé"):
        restore._confirm(factory.cluster(), "17/12/2026 10:41:00")


def test_revert_accepts_only_a_kept_copy_of_the_database() -> None:
    """Another application's database must not match, even when the name was truncated."""
    long = "é" * 31
    assert one_database.is_kept(suffixed(long, "_avant_20261217_104100"), long)
    assert not one_database.is_kept(suffixed(long, "_avant_20261217_104100"), "é" * 30 + "a")
    with pytest.raises(CitadelleError, match="n'est pas l'état gardé"):
        one_database.revert(factory.cluster(), "dpi_avant_20261217_104100", pytest.fail)


def test_table_failure_keeps_the_error_before_its_details():
    """The last line alone would say only which row was being copied."""
    error = "ERROR:  invalid input value for enum\nCONTEXT:  COPY patients, line 1"

    assert table_load.explain(f"NOTICE:  rien\n{error}\n") == error
    assert table_load.explain("Killed\n") == "Killed"
