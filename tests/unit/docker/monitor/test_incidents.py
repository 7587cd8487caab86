"""Test what the monitor records of crashes and stalls, from lines as PostgreSQL 17 logs them."""

import base64
import json
from datetime import UTC, datetime

import pytest
from failover.keys import Keys
from monitor import incidents

from citadelle.clients import etcd
from citadelle.observe import incidents as shown
from tests.unit import factory

PREFIX = "/service/essai/"
KILLED = "server process (PID 812) was terminated by signal 9: Killed"
RESTART = ("postmaster", "terminating any other active server processes")
RECOVERY = [
    ("startup", "database system was interrupted; last known up at 2027-01-04 10:00:00 UTC"),
    ("startup", "redo starts at 0/3000028"),
    ("postmaster", "database system is ready to accept connections"),
]
NO_SPACE = 'could not write to file "pg_wal/xlogtemp.81": No space left on device'


class Node:
    """A monitor, its log and its etcd."""

    def __init__(self, directory):
        self.file, self.stored = directory / "2027-01-04T100000.json", {"leader": "pg1"}
        self.monitor = incidents.Incidents("pg1", self._put, directory)

    def _put(self, _path, row):
        key, value = (base64.b64decode(row[name]).decode() for name in ("key", "value"))
        self.stored[key.removeprefix(PREFIX)] = value

    def log(self, backend, message, severity="LOG", **more):
        moment = f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S}.000 UTC"
        entry = {"timestamp": moment, "error_severity": severity, "message": message, **more}
        with self.file.open("a") as file:
            print(json.dumps(entry | {"backend_type": backend}, separators=(",", ":")), file=file)

    def warnings(self, probe_error=""):
        rows = [
            {"key": incidents.encoded(PREFIX + key), "value": incidents.encoded(value)}
            for key, value in self.stored.items()
        ]
        self.monitor.turn(Keys(PREFIX, rows), probe_error)
        return " ".join(map(str, shown.findings(factory.topology(), etcd.Keys(self.stored))))


@pytest.fixture
def node(tmp_path, monkeypatch):
    (tmp_path / "memory.events").write_text("oom 0\noom_kill 0\n")
    monkeypatch.setattr(incidents, "OOM_COUNTERS", [tmp_path / "memory.events"])
    return Node(tmp_path)


@pytest.mark.parametrize("kills", [0, 1])
def test_killed_backend_is_blamed_on_memory_only_if_the_kernel_counted_it(node, kills):
    incidents.OOM_COUNTERS[0].write_text(f"oom {kills}\noom_kill {kills}\n")
    node.log("postmaster", KILLED, detail="Failed process was running: SELECT 'secret'")
    for line in (RESTART, *RECOVERY):
        node.log(*line)

    said = node.warnings()

    assert "pg1 a rejoué son WAL après un crash" in said
    assert KILLED in said
    assert ("faute de mémoire" in said) == bool(kills)
    assert "secret" not in said


def test_panic_is_named(node):
    node.log("walwriter", NO_SPACE, "PANIC", state_code="53100")
    node.log("postmaster", "WAL writer process (PID 81) was terminated by signal 6: Aborted")
    node.log(*RESTART)

    assert NO_SPACE in node.warnings()


def test_recovery_that_began_before_the_monitor_is_recorded(node, tmp_path):
    for line in RECOVERY:
        node.log(*line)
    node.monitor = incidents.Incidents("pg1", node._put, tmp_path)

    assert incidents.UNKNOWN_CAUSE in node.warnings()


def test_start_of_a_copy_is_no_crash(node):
    backup = ("startup", "starting backup recovery with redo LSN 0/3000028")
    for line in (RECOVERY[0], backup, *RECOVERY[1:]):
        node.log(*line)

    assert node.warnings() == ""


def test_application_can_forge_neither_a_crash_nor_the_cause_of_a_stall(node):
    node.log("client backend", f'"backend_type":"postmaster" {KILLED}')
    node.log("client backend", RESTART[1], "WARNING")
    node.log("client backend", "faux", "ERROR", state_code="XX000", context="PL/pgSQL function")
    node.stored["health/pg1"] = json.dumps({"stalled": "son WAL ne s'écrit plus"})

    (warning,) = node.warnings().splitlines()
    assert "son WAL ne s'écrit plus" in warning
    assert "faux" not in warning


@pytest.mark.parametrize(("probe_error", "expected"), [("", NO_SPACE), ("refus", "refus")])
def test_error_of_a_stall_is_shown_after_the_stall_has_ended(node, probe_error, expected):
    node.log("checkpointer", NO_SPACE, "ERROR", state_code="53100")
    assert node.warnings() == ""
    node.stored["health/pg1"] = json.dumps({"stalled": "son disque n'écrit plus"})
    node.warnings(probe_error)
    del node.stored["health/pg1"]

    assert f"PostgreSQL a donné cette erreur : {expected}" in node.warnings()


def test_incident_is_shown_for_a_day(node):
    day_ago = datetime.now(UTC).timestamp() - shown.SHOWN_FOR.total_seconds()
    node.stored["incidents/pg1/crash"] = json.dumps({"time": day_ago - 60, "cause": "ancienne"})
    node.stored["incidents/pg2/crash"] = json.dumps({"time": day_ago + 60, "cause": "récente"})

    said = node.warnings()

    assert ("ancienne" in said, "récente" in said) == (False, True)
