"""Test mistakes and accidents that have a small remedy: it is named, or not needed at all."""

import re
import shlex
import time
from contextlib import suppress

import pytest

from citadelle.apply.components import readiness
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, haproxy, postgres
from citadelle.lab.faults import containers
from citadelle.shared.data_paths import PGDATA
from citadelle.shared.repository_layout import PGBACKREST
from tests.resilience._scene import until

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


def run_advice(advice):
    """Run the docker command that a message gives."""
    engine.cli.docker(*shlex.split(re.search(r"« docker (exec .*?) »", advice)[1]))


def at_socket(scene, name, command):
    """Type a command at the socket of a HAProxy."""
    argv = ("socat", "-", haproxy.ADMIN_SOCKET)
    engine.execute(scene.container(name), *argv, stdin=f"{command}\n".encode())


def in_volumes(scene, name, script):
    """Run a shell script on the volumes of a stopped container."""
    container = scene.container(name)
    image = engine.cli.docker("inspect", "--format={{.Image}}", container).strip()
    options = ("--rm", "--network=none", f"--volumes-from={container}", "--entrypoint=sh")
    engine.cli.docker("run", *options, image, "-euc", script)


def test_standby_in_maintenance_is_not_promoted(scene):
    """A switchover or a roll changes nothing until the route is open again."""
    for name in scene.cluster.haproxy:
        at_socket(scene, name, f"set server {haproxy.READ_WRITE}/{scene.standby} state maint")
    try:
        assert f"{haproxy.READ_WRITE}/{scene.standby} : maint" in scene.task("doctor")
        refusal = scene.task("switchover", code=2)
        assert f"aucune écriture n'arriverait à {scene.standby}" in refusal
        assert "écriture par PgBouncer : passe" in refusal
        assert "rien n'a été touché" in scene.task("roll", code=2)
        assert "rien n'a été touché" in scene.task("roll", "--node", "haproxy1", code=2)
        assert scene.status()["leader"] == scene.primary
    finally:
        scene.task("up", "--revert-drift")
    scene.task("switchover", "--plan")


def test_closed_route_to_the_primary_is_named(scene):
    """`up` gives the remedy instead of waiting for the route."""
    for name in scene.cluster.haproxy:
        at_socket(scene, name, f"set server {haproxy.READ_WRITE}/{scene.primary} state drain")
    try:
        assert "ferme un accès" in scene.task("status", code=1)
        assert "invoke up --revert-drift" in scene.task("up", code=2)
    finally:
        scene.task("up", "--revert-drift")


def test_changed_password_blocks_no_switchover(scene):
    """The final `up` restores the application's password from .env."""
    scene.sql(scene.primary, f"ALTER ROLE \"{scene.cluster.settings.app_user}\" PASSWORD 'autre';")
    try:
        assert "un autre mot de passe" in scene.task("status", code=1)
        scene.task("switchover")
    finally:
        scene.task("up")


def test_closed_application_blocks_no_operation(scene):
    """The locked role is the one with which operations usually test the endpoints."""
    user = scene.cluster.settings.app_user
    scene.sql(scene.primary, f'ALTER ROLE "{user}" NOLOGIN;')
    try:
        scene.task("switchover")
        assert scene.status()["leader"] == scene.standby
        for node in ("etcd1", scene.primary, "haproxy1", "pgbouncer1"):
            scene.task("roll", "--node", node)
        assert "NOLOGIN" in scene.task("status", code=1)
    finally:
        scene.task("up", "--revert-drift")


def test_truncated_etcd_database(scene):
    """The member crashes in a loop, and the cause is far above the end of its log."""
    member = scene.etcd_followers[0]
    containers.kill(scene, member)
    in_volumes(scene, member, "truncate -s 20000 $(find /var/lib -path '*/snap/db')")
    engine.cli.docker("start", scene.container(member))

    scene.wait_problem(f"invoke node.rebuild {member}")

    assert "snap/db" in scene.task("status", code=1)
    assert f"invoke node.rebuild {member}" in scene.task("doctor")
    scene.task("node.rebuild", member, "--yes")


def test_forgotten_pgbackrest_stop(scene):
    """The test runs the command that the message advises, to show that it works."""
    engine.execute(scene.container(scene.primary), *PGBACKREST, "stop")
    try:
        assert "pgbackrest stop" in scene.task("doctor")
        run_advice(scene.task("backup.check", code=2))
        scene.task("backup.check")
    finally:
        engine.execute(scene.container(scene.primary), *PGBACKREST, "start")


def test_data_directory_with_wrong_permissions(scene):
    """A chmod is enough, so no message may advise rebuilding the node."""
    containers.kill(scene, scene.remote)
    in_volumes(scene, scene.remote, f"chmod 770 {PGDATA}")
    engine.cli.docker("start", scene.container(scene.remote))

    scene.wait_problem("invalid permissions")

    said = scene.task("status", code=1)
    assert "node.rebuild" not in said + scene.task("doctor")
    run_advice(said)


def test_cluster_starts_despite_empty_lock_files_after_a_power_cut(scene):
    containers.kill(scene, *scene.cluster.pg)
    for node in scene.cluster.pg:
        in_volumes(scene, node, f": > {PGDATA}/postmaster.pid")

    engine.cli.docker("start", *map(scene.container, scene.cluster.pg))

    assert scene.rows() == [1]


def test_switchover_with_a_frozen_repository(scene):
    """The former primary is the synchronous standby again, while the repository is still frozen."""
    repository = scene.container(scene.cluster.topology.backup[0])
    engine.cli.docker("pause", repository)
    try:
        scene.write("INSERT INTO kept VALUES (2); SELECT pg_logical_emit_message(true, '', '')")
        scene.sql(scene.primary, "SELECT pg_switch_wal();")
        start = time.monotonic()
        scene.task("switchover")
        readiness.wait_replicas(scene.cluster)
        print(f"Standby synchrone après {time.monotonic() - start:.0f} s")
    finally:
        engine.cli.docker("unpause", repository)
    # The segments that the former primary could not send are not lost.
    scene.task("backup.check")
    until(lambda: not scene.status()["problems"], "Cluster sain")


def test_process_killed_for_memory_is_named_with_its_cause(scene):
    """The victim is the background writer, since the governor would end a client first."""
    container = scene.container(scene.primary)
    writer = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'"
    pid = int(scene.sql(scene.primary, writer))
    engine.execute(container, "sh", "-c", f"echo 1000 > /proc/{pid}/oom_score_adj")
    hog = f"import os\nheld = []\nwhile os.path.exists('/proc/{pid}'): held.append(b'x' * 2**24)"
    with suppress(CitadelleError):  # the kernel may kill it next
        engine.execute(container, "python3", "-c", hog)

    def is_named():
        return "le noyau a tué un processus faute de mémoire" in " ".join(
            scene.status()["warnings"]
        )

    until(is_named, "Crash nommé")
    scene.wait_healthy()
    assert f"{scene.primary} a rejoué son WAL après un crash" in scene.task("doctor")


def test_stalled_primary_gives_the_error_of_postgresql(scene):
    """The standbys refuse the same login, so none of them takes over."""
    topology, database = scene.cluster.topology, scene.cluster.settings.app_database

    def allow(answer):
        order = f"ALTER DATABASE postgres ALLOW_CONNECTIONS {answer}"
        postgres.run_sql(topology, scene.primary, order, database=database)

    def is_named():
        return "is not currently accepting connections" in " ".join(scene.status()["warnings"])

    allow("false")
    try:
        until(is_named, "Erreur nommée")
    finally:
        allow("true")
    scene.wait_healthy()
    assert "is not currently accepting connections" in scene.task("doctor")
