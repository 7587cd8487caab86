"""Test when commits count as blocked, and when a suspended SYNCHRONOUS_STRICT is restored."""

import json
from unittest.mock import Mock

import pytest
from failover.keys import Keys, encoded
from monitor import strict

CHECKS = range(3 * strict.BLOCKED_CHECKS)


def verdicts(checks):
    record = strict.SecondCopy()
    for position, flushed, missing in checks:
        record.update(position, flushed, missing=missing)
        yield record.is_late


@pytest.mark.parametrize(
    ("checks", "is_late"),
    [
        pytest.param([(100, 100, False) for _ in CHECKS], False, id="quiet cluster"),
        pytest.param([(100 * n + 300, 100 * n, False) for n in CHECKS], False, id="busy standby"),
        pytest.param([(200, 100, False) for _ in CHECKS], True, id="frozen standby"),
        pytest.param([(100, 0, True) for _ in CHECKS], True, id="no standby"),
        pytest.param([(100, 100, n % 5 > 0) for n in CHECKS], False, id="short absences"),
    ],
)
def test_commits_are_blocked_only_after_a_lasting_wait(checks, is_late):
    found = list(verdicts(checks))

    assert not any(found[: strict.BLOCKED_CHECKS - 1])
    assert set(found[strict.BLOCKED_CHECKS - 1 :]) == {is_late}


@pytest.mark.parametrize(
    ("state", "configured", "is_restored"),
    [("streaming", True, True), ("in archive recovery", True, False), ("streaming", False, False)],
)
def test_suspension_ends_once_a_standby_streams(monkeypatch, state, configured, is_restored):
    values = {
        "leader": "pg1",
        "sync": json.dumps({"leader": "pg1", "sync_standby": "pg2"}),
        "config": json.dumps({strict.SETTING: False}),
        "members/pg2": json.dumps({"replication_state": state}),
    }
    node = Mock(settings={"etcd3": {"shared": {strict.SETTING: configured}}})
    monkeypatch.setattr(strict, "Node", lambda: node)
    stored = [{"key": encoded(key), "value": encoded(value)} for key, value in values.items()]

    strict.turn("pg1", Keys("", stored))

    assert node.ask.called is is_restored
