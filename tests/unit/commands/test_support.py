"""Test what the archive of `doctor --report` keeps, what it hides, and how it is written."""

import json
import subprocess
import sys
import tarfile
from collections import defaultdict
from types import SimpleNamespace

import pytest
from invoke import Context, Exit

from citadelle.apply.plan.actions import Action, Kind
from citadelle.apply.record.change import Change
from citadelle.base import redaction
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT
from citadelle.clients.etcd import Keys
from citadelle.commands.cluster import doctor
from citadelle.commands.support import archive, command, excerpts, parts
from citadelle.model.drift import Drift, Effect
from citadelle.model.finding import Code, Finding
from citadelle.observe.snapshot import Status
from tests.unit import factory

CLUSTER = factory.cluster()
NOW = "2026-12-17 21:41:13"
FULL = 'could not extend file "base/5/16400": No space left on device'
CRASH = "server process (PID 7) was terminated by signal 11: Segmentation fault"


def entry(source, message):
    private = dict.fromkeys(("detail", "hint", "context", "statement", "user"), "CANARY")
    own = {"error_severity": "ERROR", "state_code": "22P02", "file_name": source}
    return json.dumps(own | private | {"message": message}, ensure_ascii=False)


@pytest.mark.parametrize(
    ("line", "kept"),
    [
        (entry("md.c", FULL), FULL),
        (entry("postmaster.c", CRASH), CRASH),
        (entry("postmaster.c", 'worker "CANARY" was terminated by signal 9'), "signal 9"),
        (entry("numutils.c", 'invalid input syntax: "CANARY"'), "22P02"),
        (entry("postgres.c", "duration: 3 ms  statement: SELECT CANARY"), "postgres.c"),
        (entry("pl_exec.c", f"\u2028{NOW} INFO: Lock owner: CANARY"), "pl_exec.c"),
        (entry("xlog.c", 'restore point "a" CANARY "b" created'), "restore point"),
        (entry("proc.c", "process 7 waiting on advisory lock [1,0,CANARY,1]"), "advisory lock"),
        (entry("md.c", "CANARY")[:-3], "omises : 1"),
        (f"{NOW},1 INFO: promoted self to leader by acquiring session lock", "session lock"),
        (f"{NOW},1 INFO: succession : pg1 muet ; verrou pris", "pg1 muet ; verrou pris"),
        (f"{NOW},1 INFO: Changed app.key from a to CANARY", "omises : 1"),
        (f"{NOW},1 WARNING: moniteur : pas de réparation : CANARY", "pas de réparation"),
        (f"{NOW}.1 UTC [1] WARNING C-0x1: CANARY/CANARY query_wait_timeout", "query_wait_timeout"),
        (f"{NOW}.1 P00  ERROR: [039]: CANARY: No space left on device", "[039], No space"),
        ("[WARNING]  (9) : Server rw/pg2 is DOWN via check_rw/pg2.", "rw/pg2 is DOWN"),
        ('{"caller": "a.go", "msg": "slow fdatasync", "request": "CANARY"}', "slow fdatasync"),
        ("archives: app: pg_dump: COPY CANARY", "archives:"),
        ("following CANARY", "omises : 1"),
    ],
)
def test_log_keeps_the_cause_and_nothing_private(line, kept):
    assert kept in excerpts.log(line)
    assert "CANARY" not in excerpts.log(line)


def read(name, cluster=CLUSTER):
    report = archive.collect({name: parts.readers(cluster)[name]})
    assert not report.missing
    assert "CANARY" not in report.files[name]
    return json.loads(report.files[name])


def test_configuration_has_no_free_text():
    cluster = factory.cluster(
        DEBIAN_MIRROR="https://mirror.example/CANARY",
        APP_PASSWORD="CANARY.0123456789.0123456789",
        databases="# CANARY\ndatabases:\n  dpi:\n    settings:\n"
        "      {work_mem: 32MB, app.pin: 1234, search_path: CANARY}\n",
    )
    found = read("configuration.json", cluster)
    (settings,) = (one["settings"] for one in found["databases"] if one["name"] == "dpi")

    assert found["env"]["PG_PORT"] == cluster.settings.pg_port
    assert (settings["work_mem"], settings["app.pin"]) == ("32MB", redaction.HIDDEN)


def test_status_without_a_leader_quotes_no_component(monkeypatch):
    seen = Status(
        CLUSTER.topology,
        ca="",
        members=[],
        etcd=[],
        containers=dict.fromkeys(CLUSTER.topology.container_names, "healthy"),
        diagnosed=[Finding(Code.STARTUP_FAILURE, f"pg1 ne démarre pas (CANARY {FULL})", "pg1")],
        refusals=[
            Finding(Code.POOLER_REFUSES_LOGIN, "pgbouncer1 : l'application n'entre pas (CANARY)")
        ],
    )
    monkeypatch.setattr(parts.status, "observe", lambda _: seen)
    monkeypatch.setattr(parts.status, "operations_in_progress", lambda *_: [])

    problems = read("status.json")["problems"]
    assert "pg1 ne démarre pas ([masqué] No space left on device)" in problems


def test_plan_has_no_value(monkeypatch):
    changes = (Change("app.a", "CANARY", "CANARY"),)
    action = Action(Kind.SQL, "cluster", "CANARY", effect="CANARY", changes=changes)
    drift = Drift("role", "app", "CANARY", "CANARY", "CANARY", Effect.NONE, undo="CANARY")
    plan = SimpleNamespace(actions=[action], observed=SimpleNamespace(drift=[drift]))
    monkeypatch.setattr(parts.planner, "make", lambda _: plan)

    assert read("plan.json")["actions"][0]["changes"] == ["app.a"]


def test_findings_name_their_rule_and_no_remedy(monkeypatch):
    prepared = {"gid": "CANARY", "base": "a", "owner": "a", "age": 1, "seconds": 9999, "blocks": 0}
    facts = defaultdict(list, prepared=[prepared], connections=[{"used": 1, "most": 9}])
    facts["reads"] = [{"cached": 1, "read": 1}]
    monkeypatch.setattr(parts, "Patroni", lambda _: SimpleNamespace(require_leader=lambda: "pg1"))
    monkeypatch.setattr(parts.doctor_facts, "read", lambda *_: facts)

    assert read("doctor.json")["advice"] == [{"rule": "prepared", "urgency": "soon"}]


def test_decisions_quote_no_session(monkeypatch):
    keys = Keys({"leader": "pg1", "config": "CANARY", "health/pg1": '{"refused": "CANARY"}'})
    monkeypatch.setattr(parts.etcd, "read_keys", lambda _: keys)

    assert read("decisions.json")["leader"] == "pg1"


def test_failed_parts_are_listed_on_screen_and_in_a_private_archive(monkeypatch, tmp_path, capsys):
    def refused():
        raise CitadelleError("docker exec a échoué : LINE 1: SELECT CANARY")

    secret, path = CLUSTER.settings.app_password, tmp_path / "report.tar.gz"
    readers = {"a": secret.reveal, "b": refused, "c": lambda: int("CANARY")}
    monkeypatch.setattr(command, "current_cluster", lambda: CLUSTER)
    monkeypatch.setattr(parts, "readers", lambda _: readers)
    with pytest.raises(Exit) as end:
        doctor(Context(), report=str(path))
    with tarfile.open(path) as opened:
        summary, part = (opened.extractfile(one).read().decode() for one in opened)

    assert (end.value.code, path.stat().st_mode & 0o777, part) == (1, 0o600, redaction.HIDDEN)
    for text in (summary, capsys.readouterr().out):
        assert "docker exec a échoué" in text
        assert "ValueError" in text
        assert "CANARY" not in text


@pytest.mark.parametrize("name", ["", ".", "new/", "absent/file", "old", "old/file", "link"])
def test_bad_path_is_refused_before_the_cluster_is_read(monkeypatch, tmp_path, name):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(command, "current_cluster", pytest.fail)
    (tmp_path / "old").write_text("kept")
    (tmp_path / "link").symlink_to("elsewhere")
    with pytest.raises(Exit, match="Donnez un autre fichier") as end:
        doctor(Context(), report=name)

    assert (end.value.code, (tmp_path / "old").read_text()) == (2, "kept")
    assert {path.name for path in tmp_path.iterdir()} == {"old", "link"}


def test_interruption_leaves_no_file(tmp_path):
    with pytest.raises(KeyboardInterrupt), archive.created(str(tmp_path / "report")):
        raise KeyboardInterrupt

    assert not [*tmp_path.iterdir()]


FROZEN = """
import sys, threading
from concurrent.futures import ThreadPoolExecutor
from citadelle.commands.support import archive, command, parts
from tests.unit import factory

def frozen():
    return ThreadPoolExecutor().submit(threading.Event().wait).result()

archive.SECONDS, command.current_cluster = 0.5, factory.cluster
parts.readers = lambda _: {"frozen": frozen}
command.run(sys.argv[1], as_json=False)
"""


def test_command_ends_although_a_reader_never_does(tmp_path):
    argv = [sys.executable, "-c", FROZEN, tmp_path / "report"]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, timeout=120, check=False)

    assert (done.returncode, done.stderr) == (1, "")
    assert f"frozen manque : {archive.LATE}" in done.stdout
    assert tarfile.is_tarfile(tmp_path / "report")
