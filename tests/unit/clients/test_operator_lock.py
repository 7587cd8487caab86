"""Test that the operator lock counts as acquired only when the answer clearly says so."""

from __future__ import annotations

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients.ssh import operator_lock
from citadelle.model.topology.inventory import Machine


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        ("exit", "s'est tue"),
        (r"printf 'busy \033]52;c;\007 martin\n'; exit", r"\u001b]52;c;\u0007 martin"),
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
