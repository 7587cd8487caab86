"""Test that the operator lock counts as acquired only when the answer clearly says so."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from citadelle.base.errors import BusyError, CitadelleError
from citadelle.clients.ssh import operator_lock
from citadelle.model.topology.inventory import Machine


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        ("true", "s'est tue"),
        (r"printf '\033]52;c;\007 martin\n'", r"\u001b]52;c;\u0007 martin"),
    ],
    ids=["connection lost", "somebody else"],
)
def test_refused_lock_gives_its_reason(
    monkeypatch: pytest.MonkeyPatch, answer: str, reason: str
) -> None:
    """The lock is refused, and control characters written by another account are escaped."""
    monkeypatch.setattr(operator_lock, "HOLD", answer)

    with pytest.raises(CitadelleError) as refused, operator_lock.acquire([Machine("srv1")], "up"):
        pytest.fail("let in")
    assert reason in str(refused.value)


def test_lock_in_the_temporary_folder_excludes_a_second_command(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Without a dedicated folder, the lock is taken in the shared temporary one."""
    hold = operator_lock.HOLD.replace("place=/tmp", f"place={shlex.quote(str(tmp_path))}")
    monkeypatch.setattr(operator_lock, "HOLD", hold)
    here = [Machine("srv1")]
    with (
        operator_lock.acquire(here, "up"),
        pytest.raises(CitadelleError, match="« invoke up »"),
        operator_lock.acquire(here, "roll"),
    ):
        pytest.fail("two at once")


def test_two_clusters_of_one_machine_have_their_own_locks(monkeypatch, tmp_path):
    hold = operator_lock.HOLD.replace("place=/tmp", f"place={shlex.quote(str(tmp_path))}")
    monkeypatch.setattr(operator_lock, "HOLD", hold)
    here = [Machine("srv1")]
    with operator_lock.acquire(here, "up", "a"), operator_lock.acquire(here, "roll", "b"):
        with pytest.raises(BusyError) as refused, operator_lock.acquire(here, "stop", "b"):
            pytest.fail("two at once")
        assert refused.value.task == "roll"
    assert not [*tmp_path.iterdir()]
