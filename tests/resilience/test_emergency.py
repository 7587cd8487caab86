"""Run the commands of docs/urgence.md as printed, and search the report for planted data."""

import json
import re
import shlex
import subprocess
import tarfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from datetime import UTC, datetime

import psycopg
import pytest

from citadelle.base.workspace import ROOT
from citadelle.clients import connect, engine
from citadelle.commands.support import archive
from citadelle.lab.faults import containers
from tests.operator import change_env, invoke
from tests.resilience._scene import until

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]
PAGE = (ROOT / "docs/urgence.md").read_text(encoding="utf-8").replace("\\\n", "")
COMMANDS = {
    section.partition("\n")[0]: re.findall(r"^\$ (.+)$", section, re.MULTILINE)
    for section in PAGE.split("\n## ")[1:]
}
CANARY = "canari7391"
BLOCKED = "SELECT pid FROM pg_stat_activity WHERE {} = ANY (pg_blocking_pids(pid))"
LOGGED_VERB = re.compile(r"(?<= )(SELECT|INSERT|ALTER) : (?=\w)")


def exit_codes(task, errors, usual):
    """Return the codes that a task may give; `trace` exits 1 when it names a gap in the trail."""
    if task == "trace":
        return (1,) if "Trace incomplète" in errors else (0,)
    return (0, 1) if task == "status" else (usual,)


def follow(scene, heading, examples=None, *, code=0):
    """Run a section's commands with this cluster's values for the examples; return the outputs."""
    s = scene.cluster.settings
    values = {
        "citadelle-": f"{s.cluster_name}-",
        "pg1": scene.primary,
        "-p 5432 -U postgres": f"-p {s.pg_port} -U {s.postgres_user}",
        **(examples or {}),
    }
    example, outputs = re.compile("|".join(map(re.escape, values))), []
    for printed in COMMANDS[heading]:
        argv = shlex.split(example.sub(lambda found: values[found[0]], printed))
        if argv[0] == "invoke":
            done = invoke(scene.cluster.home, *argv[1:])
        else:
            done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
        output = done.stdout + done.stderr
        assert done.returncode in exit_codes(argv[1], done.stderr, code), (printed, output)
        assert argv[0] == "docker" or "Traceback" not in done.stderr
        outputs.append(" ".join(output.split()))
    return outputs


@contextmanager
def blocked_write(scene):
    """Yield the pid of a session that blocks a write, which must succeed after the block."""
    with ThreadPoolExecutor(1) as pool, closing(connect.connection(scene.cluster, "rw")) as holder:
        (pid,) = holder.execute("SELECT pg_backend_pid()").fetchone()
        holder.execute("BEGIN; LOCK kept")
        write = pool.submit(scene.write, "SET statement_timeout = 0; INSERT INTO kept VALUES (2)")
        until(lambda: scene.sql(scene.primary, BLOCKED.format(pid)), "Écriture bloquée")
        yield str(pid)
        write.result(timeout=10)


def test_page_has_no_other_section_than_the_eight_played_here():
    assert len(COMMANDS) == 8
    assert all(COMMANDS.values())


def test_session_that_blocks_writes_is_found_and_ended(scene):
    with blocked_write(scene) as pid:
        _, sessions, _ = follow(scene, "Les écritures sont bloquées", {"4242": pid})

    assert f"bloquée par {pid}" in sessions


def test_stopped_pooler_and_blocked_write_are_mended_from_a_server(scene):
    containers.kill(scene, "pgbouncer1")
    status, _ = follow(scene, "Personne ne se connecte")
    with blocked_write(scene) as pid:
        shown = " ".join(follow(scene, "Depuis un serveur", {"4242": pid}))

    assert "✘ pgbouncer1" in status
    assert "Sync Standby" in shown
    assert f"{{{pid}}}" in shown
    assert containers.state(scene, "pgbouncer1").running


def test_commands_for_a_full_disk_run(scene):
    """These disks have room; test_degraded.py fills real ones."""
    _, disks, _ = follow(scene, "Un disque est plein")

    assert scene.primary in disks


def test_dropped_table_comes_back(scene):
    examples = {"patients": "kept", "2026-12-17 21:41:13": datetime.now(UTC).isoformat(" ")}
    examples["dpi"] = scene.cluster.settings.app_database
    scene.write("DROP TABLE kept")
    try:
        trail, _, _ = follow(scene, "Des données ont été effacées", examples)
    finally:
        scene.write("CREATE TABLE IF NOT EXISTS kept (n int)")  # the fixture drops it

    assert "DROP TABLE kept" in trail
    assert scene.rows() == [1]


@pytest.fixture
def planted(scene):
    """Put the canary in .env, in a setting, and in the logs of PostgreSQL and PgBouncer."""
    cluster, since = scene.cluster, datetime.now(UTC)
    scene.write(f"COMMENT ON TABLE kept IS '{CANARY}'")
    for failing in (
        f"SELECT '{CANARY}'::int",
        f"SELECT {CANARY}",
        f"DO $$ BEGIN RAISE 'patient {CANARY}'; END $$",
        f"CREATE TABLE twice (t text UNIQUE); INSERT INTO twice VALUES ('{CANARY}'), ('{CANARY}')",  # noqa: S608  # a constant
    ):
        with pytest.raises(psycopg.DatabaseError, match=CANARY):
            scene.write(failing)
    with pytest.raises(psycopg.OperationalError):
        psycopg.connect(**connect.parameters(cluster, "pooled") | {"options": f"-c {CANARY}=1"})
    # An error logs no value, unlike a slow query.
    scene.sql(scene.primary, f"SET log_min_duration_statement = 0;\nSELECT '{CANARY}';")
    until(lambda: CANARY in scene.log(f"{scene.primary}-log", since), "Valeur au journal")
    assert any(CANARY in scene.log(pooler, since) for pooler in cluster.pgbouncer)

    alter = f'ALTER DATABASE "{cluster.settings.app_database}"'
    scene.sql(scene.primary, f"{alter} SET app.label = '{CANARY}'")
    before = cluster.home.env_file.read_text()
    cluster.home.env_file.write_text(f"{before}# {CANARY}\n")
    change_env(cluster.home, ALERT_WEBHOOK_PATH=f"/{CANARY}")
    yield
    cluster.home.env_file.write_text(before)
    containers.revive(scene)
    scene.wait_healthy()
    scene.task("psql", "--path", "superuser", "--command", f"{alter} RESET app.label")


def crash(scene, node):
    """Kill a backend during a statement, which the postmaster's log must not quote."""
    since = datetime.now(UTC)
    sleeping = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    with ThreadPoolExecutor(1) as pool:
        pool.submit(scene.sql, node, f"SELECT pg_sleep(30), '{CANARY}'")
        until(lambda: scene.sql(node, sleeping), "Ordre en cours")
        engine.execute(scene.container(node), "pg_ctl", "kill", "KILL", scene.sql(node, sleeping))
    until(lambda: "by signal 9" in scene.log(f"{node}-log", since), "Plantage au journal")


def report(scene, path, code):
    """Write a report, check that it holds nothing private, and return the screen and its files."""
    started = time.monotonic()
    (screen,) = follow(scene, "Demander de l'aide", {"rapport.tar.gz": str(path)}, code=code)
    assert time.monotonic() - started < archive.SECONDS + 15
    assert path.stat().st_mode & 0o777 == 0o600
    with tarfile.open(path) as opened:
        files = {
            one.name.removeprefix("rapport/"): opened.extractfile(one).read().decode()
            for one in opened
        }
    # A command's log names the verb of each statement, and nothing may follow that verb.
    files["commandes.log"] = LOGGED_VERB.sub("", files["commandes.log"])
    private = [CANARY, "SELECT ", "INSERT ", "ALTER ", "PRIVATE KEY", "SCRAM-SHA-256$"]
    private += [secret.reveal() for secret in scene.cluster.settings.secrets().values()]
    assert [(name, word) for name in files for word in private if word in files[name]] == []
    return screen, files


@pytest.mark.usefixtures("planted")
def test_report_explains_a_crash_without_data_even_with_half_the_cluster_frozen(scene, tmp_path):
    _, whole = report(scene, tmp_path / "whole.tar.gz", code=0)
    assert json.loads(whole["status.json"])["leader"] == scene.primary

    crash(scene, scene.remote)
    _, log = follow(scene, "PostgreSQL a planté", {"pg1": scene.remote})
    assert "terminated by signal 9" in log
    assert CANARY not in log

    pods = (*containers.pod(scene.primary), *containers.pod(scene.standby))
    containers.pause(scene, "etcd1", "etcd2", *pods, "haproxy1", "pgbouncer1")
    with ThreadPoolExecutor(1) as pool:  # both wait for the same silent nodes
        status = pool.submit(follow, scene, "Un serveur est perdu")
        screen, half = report(scene, tmp_path / "half.tar.gz", code=1)

    assert "ne répond" in status.result()[0]
    for missing in ("doctor.json", f"patroni/{scene.primary}.json"):
        assert missing in screen
        assert missing in half["LISEZMOI.txt"]
    assert not json.loads(half["status.json"])["healthy"]
    assert "terminated by signal 9" in half[f"journaux/{scene.remote}-log.log"]
    assert "22P02" in half[f"journaux/{scene.primary}-log.log"]
    assert "the leader with the lock" in half[f"journaux/{scene.primary}.log"]
