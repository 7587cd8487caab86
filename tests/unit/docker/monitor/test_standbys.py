"""Test when a primary disconnects a synchronous standby (docker/monitor/standbys.py)."""

import json
import socket
from ipaddress import IPv4Address
from unittest.mock import Mock

import pytest
from failover.keys import Keys, encoded
from monitor import stale, standbys

STREAMS = {"replication_state": "streaming"}


class Primary:
    """A connection on which commits wait for pg2, which has ``backlog`` bytes to replay."""

    def __init__(self, backlog=0):
        self.backlog, self.flushed, self.is_disconnected = backlog, 0, False
        self.ended = 700

    def execute(self, sql, *_, **__):
        if sql == standbys.WRITES:
            writes = {"ended_transactions": self.ended, "position": 1000, "lacks_standby": False}
            return Mock(fetchall=lambda: [writes])
        if sql != standbys.SENDERS:
            self.is_disconnected = True
            return Mock(rowcount=0)
        row = {"pid": 7, "name": "pg2", "client_addr": None, "client_port": 0, "awaited": True}
        row |= dict.fromkeys(("write_lsn", "flushed"), self.flushed)
        return Mock(fetchall=lambda: [row | {"position": 1000, "backlog": self.backlog}])


def watching(remote, *, strict=False, synchronous="pg2"):
    values = {
        "leader": "pg1",
        "sync": json.dumps({"leader": "pg1", "sync_standby": synchronous}),
        "config": json.dumps({"synchronous_mode_strict": strict}),
        "members/pg2": json.dumps(STREAMS | {"tags": {"sync_priority": 2}}),
        "members/pg3": json.dumps(remote),
    }
    found = standbys.Standbys()
    found.observe(Keys("", [{"key": encoded(k), "value": encoded(v)} for k, v in values.items()]))
    return found


@pytest.mark.parametrize("synchronous", ["pg2", pytest.param(None, id="not yet in /sync")])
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
def test_silent_standby(remote, strict, backlog, is_disconnected, synchronous):
    watch, primary = watching(remote, strict=strict, synchronous=synchronous), Primary(backlog)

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


@pytest.mark.parametrize(("padding", "named"), [(5, []), (4, ["pg2", "pg3"])])
def test_only_transactions_of_clients_make_a_replica_stale(padding, named):
    """pg2 is connected and silent, and pg3 is not connected."""
    watch, primary = watching(STREAMS), Primary()
    watch.check(primary)
    primary.ended += 5
    watch.padding_transactions += padding

    for _ in range(stale.STALE_CHECKS):
        watch.check(primary)

    assert watch.verdict["stale"] == named


def test_peer_is_read_from_the_kernels_table():
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with socket.create_connection(("127.0.0.1", port)):
            title, *lines = standbys.SOCKETS.read_text().splitlines()
    [fields] = [line.split() for line in lines if line.split()[2].endswith(f":{port:04X}")]

    assert standbys._retransmitting(f"{title}\n{' '.join(fields)}") == set()
    fields[6] = "0000000A"
    found = standbys._retransmitting(f"{title}\n{' '.join(fields)}")
    assert found == {(IPv4Address("127.0.0.1"), port)}
