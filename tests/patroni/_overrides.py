"""Test cases for the pinned Patroni, run by a node's Python as ``python - CASE``.

They call Patroni's real methods on objects that have no server behind them.
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import TestCase
from unittest.mock import MagicMock, patch

import psutil
import yaml
from patroni.api import RestApiHandler
from patroni.collections import CaseInsensitiveDict
from patroni.dcs import etcd3
from patroni.ha import Ha
from patroni.postgresql import Postgresql
from patroni.postgresql.config import ConfigHandler
from patroni.postgresql.mpp import Null
from patroni.postgresql.postmaster import PostmasterProcess
from patroni.postgresql.rewind import Rewind

NODE = yaml.safe_load(Path("/etc/citadelle/patroni.yml").read_text())
raises = TestCase().assertRaisesRegex


def case_metrics_have_the_monitor_s():
    """The monitor's metrics are appended to /metrics and to no other response."""
    for path in ("/metrics", "/patroni"):
        handler = MagicMock(path=path)
        RestApiHandler.write_response(handler, 200, "own\n", content_type="text/plain")
        (body,) = handler.wfile.write.call_args.args
        assert body.startswith(b"own\n")
        assert (b"citadelle_checksum_failures" in body) == (path == "/metrics")


def case_replica_is_not_offered_just_after_an_absence():
    """Patroni has removed the query from the path by then."""
    handler = MagicMock(path="/replica")
    handler.server.patroni.dcs.last_seen = 1000
    for now, status in ((1000, 200), (1002, 200), (1100, 503)):
        with patch("time.time", return_value=now):
            RestApiHandler.write_response(handler, 200, "{}")
        assert handler.send_response.call_args.args == (status,)


def case_stale_replica_is_refused_to_the_load_balancers_only():
    """The failover agent asks without a lag."""
    with tempfile.NamedTemporaryFile() as marker, patch("overrides.api.STALE", Path(marker.name)):
        for query, status in (({"lag": ["16MB"]}, 410), ({}, 200)):
            handler = MagicMock(path="/replica", path_query=query)
            RestApiHandler.write_response(handler, 200, "{}")
            assert handler.send_response.call_args.args == (status,)


def case_health_check_asks_no_timeline_without_a_leader():
    """The timeline is still read for an election, which needs it."""
    server = MagicMock(get_replica_timeline=lambda: 7)
    handler = MagicMock(path="/replica", path_query={})
    handler.server.patroni.dcs.cluster = None
    handler.get_postgresql_status = lambda: {
        leader: Postgresql.replica_cached_timeline(server, leader) for leader in (None, 7)
    }
    RestApiHandler.do_GET(handler)

    assert handler._write_status_response.call_args.args[1] == {None: None, 7: 7}
    assert handler.get_postgresql_status() == {None: 7, 7: 7}


def case_archive_command_is_that_of_postgresql():
    """It comes from patroni.yml, without the two runs of ``postgres -C`` that clients wait for."""
    server = MagicMock(config=NODE["postgresql"])
    argv = ("postgres", "-D", NODE["postgresql"]["data_dir"], "-C", "archive_command")
    real = subprocess.check_output(argv, text=True).strip()

    assert Rewind(server).get_archive_command() == (None if real in ("", "(disabled)") else real)
    assert not server.get_guc_value.called


def case_server_starts_only_if_patroni_agrees():
    """Our launcher follows Patroni's handshake; ``true`` stands in for PostgreSQL."""
    # The launcher's process would try to import this program, which came from standard input.
    del sys.modules["__main__"].__file__
    with tempfile.TemporaryDirectory() as folder:
        assert PostmasterProcess.start("true", folder, "none", [], lambda _: False) is None
        assert PostmasterProcess.start("true", folder, "none", []) is not None


def _stopped_after(timeouts):
    """Stop a postmaster whose wait times out this often; return the callback and the children."""
    server, release = MagicMock(wal_dir="/nonexistent"), MagicMock()
    server._do_stop = Postgresql._do_stop.__get__(server)
    server.controldata.return_value = {"Database cluster state": "shut down"}
    server.latest_checkpoint_locations.return_value = (20, 10)
    server.is_running().signal_stop.return_value = None
    server.is_running().wait.side_effect = [*[psutil.TimeoutExpired(2)] * timeouts, 0, 0]
    children = {name: MagicMock() for name in ("postgres", "pgbackrest")}
    for name, child in children.items():
        child.name.return_value = name
    server.is_running().children.return_value = [*children.values()]

    assert Postgresql.stop(server, "fast", on_shutdown=release)
    return release, children


def case_lock_is_released_early_only_behind_a_slow_archiver():
    """Patroni's callback sleeps for a second, which is wasted if the postmaster exits promptly."""
    for timeouts, released in ((0, []), (1, [(20, 10)])):
        assert [call.args for call in _stopped_after(timeouts)[0].call_args_list] == released


def case_only_a_stalled_pgbackrest_is_killed():
    """PostgreSQL's own processes are spared, and so is an archiver that is merely slow."""
    for timeouts, killed in ((1, []), (2, ["pgbackrest"])):
        children = _stopped_after(timeouts)[1]
        assert [name for name, child in children.items() if child.kill.called] == killed


def case_logical_consumers_wait_for_the_synchronous_standbys():
    """postgresql.conf lists their slots, and has no such setting when there is no standby."""
    for names, slots in (("2 (pg2,pg3)", ["'pg2,pg3'"]), ("pg2", ["'pg2'"]), ("*", [])):
        with tempfile.NamedTemporaryFile("r") as file:
            handler = MagicMock(_config={"custom_conf": "base"}, pg_version=170000)
            handler._postgresql_conf, handler._postgresql.major_version = file.name, 170000
            handler.config_writer = ConfigHandler.config_writer.__get__(handler)
            handler._server_parameters = CaseInsensitiveDict({"synchronous_standby_names": names})
            ConfigHandler.write_postgresql_conf(handler)
            # Patroni has replaced the file, so it is opened again.
            lines = Path(file.name).read_text().splitlines()
        found = [line.split()[2] for line in lines if "synchronized_standby_slots" in line]
        assert found == slots


def case_starting_node_takes_the_lock_only_as_a_closed_candidate():
    """A restored node may be promoted while it still replays, and the flag works only once."""
    loop = MagicMock(_released_leader_key_timestamp=0, is_paused=lambda: False)
    loop.dcs.ttl, loop.state_handler.name = 20, "pg3"

    def takes(candidate):
        loop.cluster.failover = candidate and MagicMock(candidate=candidate)
        return Ha.is_healthiest_node(loop)

    with (
        tempfile.TemporaryDirectory() as folder,
        patch("overrides.promotion.CLOSED", Path(folder, "closed")) as flag,
    ):
        assert not takes("pg3")
        flag.touch()
        assert [takes(name) for name in (None, "pg2", "pg3", "pg3")] == [False, False, True, False]


def case_damaged_standby_leaves_the_lock_to_a_sound_one():
    """The others read its tags, and it does not run for the lock itself."""
    loop = MagicMock(_disable_sync=0)
    loop.patroni.tags = {"failover_priority": 100}
    with (
        tempfile.NamedTemporaryFile() as marker,
        patch("overrides.promotion.NOFAILOVER", Path(marker.name)),
        patch("overrides.promotion._patroni_is_healthiest", return_value=True),
    ):
        tags = Ha.get_effective_tags(loop)
        assert (tags["nofailover"], tags["failover_priority"]) == (True, 0)
        assert not Ha.is_healthiest_node(loop)
        os.utime(marker.name, (0, 0))
        assert Ha.is_healthiest_node(loop)


def _dcs(keys, **more):
    """Return a client of the real etcd, set up like patronictl's, that reads these keys."""
    own = {name: NODE[name] for name in ("name", "scope", "namespace")}
    dcs = etcd3.Etcd3(
        NODE["etcd3"] | own | {"patronictl": True, "retry_timeout": 60} | more, Null()
    )
    dcs._client.get_cluster = lambda path: [
        {"key": path + key, "value": json.dumps(value), "mod_revision": "1", "lease": "1"}
        for key, value in keys.items()
    ]
    return dcs


def case_attempts_follow_each_other_without_a_random_pause():
    """The lease is refreshed with a copy of this object."""
    assert {_dcs({})._retry.copy().sleeptime for _ in range(20)} == {0.1}


def case_keys_are_filtered():
    """The filter applies through get_cluster(); patronictl alone sees /config unfiltered."""
    keys = {
        "config": {"ttl": 25, "standby_cluster": {"restore_command": "evil"}},
        "members/pg2": {"conn_url": "postgres://evil/postgres", "timeline": 4},
        "members/192.0.2.1": {"state": "running"},
    }
    dcs = _dcs(keys)
    found = dcs.get_cluster()

    assert found.config.data == {"ttl": 25}
    assert [one.conn_url for one in found.members] == [NODE["etcd3"]["members"]["pg2"]["conn_url"]]
    assert dcs.timeline_taken == 4
    assert dcs._client._base_uri == f"https://{NODE['etcd3']['hosts'][0]}"
    assert _dcs(keys, shared=None).get_cluster().config.data == keys["config"]


def case_unchanged_history_is_not_written():
    """The write is mocked, so nothing reaches etcd."""
    dcs = _dcs({"history": [[1, 2, "x"]]})
    dcs.get_cluster()
    with patch.object(dcs._client, "put") as put:
        assert all(map(dcs.set_history_value, ('[[1, 2, "x"]]', "[]")))
    assert [call.args[1] for call in put.call_args_list] == ["[]"]


def case_standby_follows_a_switchover_once_the_lock_is_taken():
    """It stops waiting at the first sight of a leader, which is at its third look here."""
    loop = MagicMock(**{"is_healthiest_node.return_value": False})
    loop.dcs.get_cluster.side_effect = [MagicMock(leader=one) for one in (None, None, MagicMock())]
    with patch("time.sleep") as sleep:
        Ha.process_unhealthy_cluster(loop)
    assert [call.args[0] < 1 for call in sleep.call_args_list] == [True, True]
    loop.follow.assert_called_once()


def case_quarantined_node_stops():
    """Patroni exits before it can start PostgreSQL."""
    with raises(SystemExit, "quarantaine"):
        _dcs({f"quarantine/{NODE['name']}": 1}).get_cluster()


def case_etcd_without_users_is_refused_until_it_has_some():
    """An etcd without users has lost its data. A login still in progress is not that case."""
    dcs = _dcs({"initialize": 1})
    with patch.object(dcs._client, "call_rpc", side_effect=etcd3.AuthNotEnabled):
        dcs._client._token = None
        assert dcs.get_cluster().initialize
        dcs._client.authenticate()
        with raises(etcd3.Etcd3Error, ""):
            dcs.get_cluster()
    assert dcs.get_cluster().initialize


globals()[f"case_{sys.argv[1]}"]()
print("passed")
