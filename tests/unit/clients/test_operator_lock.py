"""Test that the operator lock counts as acquired only when the answer clearly says so."""

from __future__ import annotations

import shlex

import pytest

from citadelle.base.errors import BusyError, CitadelleError
from citadelle.base.lock_state import LockState
from citadelle.clients.ssh import operator_lock
from citadelle.model.topology.inventory import HERE, Machine

WHO = "« invoke roll », martin sur poste1, depuis 10:04:31"


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        ("exit", "s'est tue"),
        (r"printf 'busy brief \033]52;c;\007 martin\n'; exit", r"\u001b]52;c;\u0007 martin"),
    ],
    ids=["connection lost", "somebody else"],
)
def test_refused_lock_gives_its_reason(
    monkeypatch: pytest.MonkeyPatch, answer: str, reason: str
) -> None:
    """The lock is refused, and control characters written by another account are escaped."""
    monkeypatch.setattr(operator_lock, "PLACE", answer)
    request = operator_lock.Request("up", ["-nodes"])

    with (
        pytest.raises(CitadelleError) as refused,
        operator_lock.acquire([Machine("srv1")], request),
    ):
        pytest.fail("let in")
    assert reason in str(refused.value)


@pytest.mark.parametrize(
    ("record", "state"),
    [
        ("", LockState.BUSY),
        (f"{WHO}\nbrief\n", LockState.BRIEF),
        (f"{WHO}, en attente\nbusy\n", LockState.BUSY),
        (f"{WHO}\nlater\n", LockState.BUSY),
        # These records are those of 1.6.0.
        (f"{WHO}\n", LockState.BUSY),
        (f"{WHO}, pour un instant\n", LockState.BRIEF),
        (f"{WHO}, en attente\n", LockState.IDLE),
        (f"{WHO}, interruptible\n", LockState.INTERRUPTIBLE),
    ],
)
def test_refusal_gives_the_holder_and_its_state(monkeypatch, tmp_path, record, state):
    monkeypatch.setattr(operator_lock, "PLACE", f"place={shlex.quote(str(tmp_path))}")
    request = operator_lock.Request("up", ["-nodes"])

    with operator_lock.acquire([HERE], request):
        [file] = tmp_path.glob("citadelle-conduit-nodes.*")
        file.write_text(record, encoding="utf-8")
        with pytest.raises(BusyError) as refused, operator_lock.acquire([HERE], request):
            pytest.fail("let in")

    assert (refused.value.holder, refused.value.state) == (record.partition("\n")[0], state)
