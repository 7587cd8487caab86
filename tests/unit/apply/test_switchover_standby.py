"""Test the wait for a synchronous standby after a switchover."""

import httpx

from citadelle.apply.switchover import switchover
from citadelle.clients.patroni import Patroni


def test_one_late_answer_does_not_end_it(ready, monkeypatch):
    """A new primary may be too busy to answer, which must not abort a rolling change."""

    def late(*_):
        raise httpx.ReadTimeout("The read operation timed out")

    monkeypatch.setattr(Patroni, "request", late)

    assert switchover._missing_standby(Patroni(ready), "pg1") == "pg1 ne répond pas"
