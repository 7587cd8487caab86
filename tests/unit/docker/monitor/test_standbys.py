"""Test when a primary disconnects a synchronous standby (docker/monitor/standbys.py)."""

import json
from unittest.mock import Mock

import pytest
from failover.keys import Keys, encoded
from monitor import standbys

STREAMS = {"replication_state": "streaming"}


class Primary:
    """A connection on which commits wait for pg2, which has ``backlog`` bytes to replay."""

    def __init__(self, backlog=0):
        self.backlog, self.flushed, self.is_disconnected = backlog, 0, False

    def execute(self, sql, values, **_):
        if sql != standbys.AWAITED:
            self.is_disconnected = True
            return Mock(rowcount=0)
        has_substitute, most = values
        row = {"pid": 7, "name": "pg2", "flush_lsn": self.flushed}
        return [row] if has_substitute or self.backlog < most else []


def watching(remote, *, strict=False):
    values = {
        "leader": "pg1",
        "sync": json.dumps({"leader": "pg1", "sync_standby": "pg2"}),
        "config": json.dumps({"synchronous_mode_strict": strict}),
        "members/pg2": json.dumps(STREAMS | {"tags": {"sync_priority": 2}}),
        "members/pg3": json.dumps(remote),
    }
    found = standbys.Standbys()
    found.observe(Keys("", [{"key": encoded(k), "value": encoded(v)} for k, v in values.items()]))
    return found


@pytest.mark.parametrize(
    ("remote", "strict", "backlog", "is_disconnected"),
    [
        pytest.param(STREAMS, False, 0, True, id="no substitute"),
        pytest.param(STREAMS, False, 2**30, False, id="no substitute, and a long replay"),
        pytest.param(STREAMS | {"tags": {"sync_priority": 1}}, False, 2**30, True, id="substitute"),
        pytest.param(STREAMS, True, 2**30, True, id="strict mode takes any replica"),
        pytest.param({}, True, 0, False, id="strict mode has no other replica"),
    ],
)
def test_silent_standby(remote, strict, backlog, is_disconnected):
    watch, primary = watching(remote, strict=strict), Primary(backlog)

    for _ in range(standbys.SILENT_CHECKS):
        assert not primary.is_disconnected
        watch.check(primary)

    assert primary.is_disconnected is is_disconnected


def test_slow_standby_that_advances_is_kept():
    watch, primary = watching(STREAMS), Primary()

    for number in range(5 * standbys.SILENT_CHECKS):
        primary.flushed = number // (standbys.SILENT_CHECKS - 1)
        watch.check(primary)

    assert not primary.is_disconnected
