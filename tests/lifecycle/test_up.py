"""Test `up` from any state: after an interruption at each step, on new ports and after `down`."""

from __future__ import annotations

import re
import signal
import subprocess
import time
from functools import partial

import psycopg
import pytest
from psycopg import errors

from citadelle.apply.components import installation
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import ROOT, Home
from citadelle.clients import connect, engine, pgbouncer
from citadelle.clients.oneoff import volume_files
from citadelle.clients.oneoff.confined import WRITE_ANY
from citadelle.clients.patroni import Patroni
from citadelle.deploy import compose
from citadelle.lab import sandbox
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.machines import preflight
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.finding import joined
from citadelle.observe import status
from tests.confined import labels
from tests.objects import named
from tests.operator import argv, environment, invoke

# The first words of some steps of `up`, in order. Each step is interrupted while it runs.
STEPS = ("etcd, passerelles", "Quorum", "PostgreSQL : primaire", "Comptes")
ANOTHER_SHIFT = 12000
STEP_SECONDS = 180
# Each probe of a new port first times out, and then nearly every container is replaced.
PORTS_SECONDS = 900
LOAD_SECONDS = 3

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


def up(home: Home) -> None:
    """Bring the cluster up or fail with what `up` said."""
    done = invoke(home, "up")
    assert done.returncode == 0, done.stdout + done.stderr


def interrupt(home: Home, step: str) -> int:
    """Press Ctrl-C as soon as ``up`` announces a step; return its exit code."""
    with subprocess.Popen(
        argv("up"),
        cwd=ROOT,
        env=environment(home),
        stdout=subprocess.PIPE,
        text=True,
        # A shell without job control makes its background jobs and their children ignore SIGINT.
        # Restore the default, as in an operator's terminal.
        preexec_fn=partial(signal.signal, signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509  # no threads
    ) as process:
        assert process.stdout is not None
        for line in process.stdout:
            if line.lstrip().startswith(f"… {step}"):
                process.send_signal(signal.SIGINT)
                break
        process.stdout.read()
        return process.wait(STEP_SECONDS)


def test_first_up_cut_between_two_volumes(cluster: Cluster) -> None:
    """The next `up` must not treat the etcd members that lack a volume as new members."""
    installation.ensure_images(cluster, Steps())
    compose.write(cluster)
    engine.cli.docker("volume", "create", *labels(cluster), f"{cluster.name}_data-etcd1")
    assert preflight.nodes_with_data(cluster) == {"etcd1"}
    assert interrupt(cluster.home, "Livraison") == 128 + signal.SIGINT


@pytest.mark.parametrize("step", STEPS)
def test_interrupted(cluster: Cluster, step: str) -> None:
    """Ctrl-C during any step ends `up` with code 130."""
    assert interrupt(cluster.home, step) == 128 + signal.SIGINT


def test_up_after_interruptions(cluster: Cluster) -> None:
    """`up` completes a half-started cluster, and every endpoint then answers."""
    up(cluster.home)
    connect.round_trip(cluster)


def test_first_primary_is_in_the_preferred_datacentre(cluster: Cluster) -> None:
    """A remote node must never initialise the cluster, even if it starts first."""
    leader = Patroni(cluster).leader()
    assert leader is not None
    assert leader == max(cluster.pg, key=cluster.topology.priority)


def test_every_port_changed_at_once(cluster: Cluster) -> None:
    """`certs up` applies new values for all internal and published ports to a running cluster."""
    home = cluster.home
    text = home.env_file.read_text()
    values = sandbox.overrides("lifecycle", ANOTHER_SHIFT) | {
        "SUBNET": str(cluster.settings.subnet)
    }
    lines = [
        f"{name}={values[name]}\n" if (name := line.partition("=")[0]) in values else line
        for line in text.splitlines(keepends=True)
    ]
    home.env_file.write_text("".join(lines))
    new = Cluster.load(home)
    assert new.settings.pg_port != cluster.settings.pg_port
    published = {e.port for e in new.topology.endpoints}
    assert published.isdisjoint(e.port for e in cluster.topology.endpoints)
    done = invoke(home, "certs", "up", seconds=PORTS_SECONDS)
    assert done.returncode == 0, done.stdout + done.stderr
    connect.round_trip(new)


def test_password_changed(cluster: Cluster) -> None:
    """After `up`, the new password in .env is accepted and the old one is refused."""
    env_file, old = cluster.home.env_file, cluster.settings.app_password.reveal()
    env_file.write_text(env_file.read_text().replace(old, env.generate_secret()))
    up(cluster.home)
    connect.round_trip(Cluster.load(cluster.home))
    with pytest.raises(Exception, match="password authentication failed"):
        connect.connection(cluster, "rw")


def test_database_added(cluster: Cluster) -> None:
    """`db.add` creates the database and its owner without disturbing the existing clients."""
    before = cluster.topology.containers
    with running(cluster, LoadPlan(threads=2, path="pooled", pause_seconds=0.05)) as load:
        load.wait(LOAD_SECONDS)
        started = time.monotonic()
        done = invoke(cluster.home, "db.add", "dossiers")
        print(f"Base ajoutée en {time.monotonic() - started:.1f} s")
        load.wait(LOAD_SECONDS)
    assert done.returncode == 0, done.stdout + done.stderr
    new, said = Cluster.load(cluster.home), re.search(r"cette seule fois : (\S+)", done.stdout)
    assert said
    owner = {"user": "dossiers", "password": said[1]}

    assert load.result.errors == ()
    assert new.topology.containers == before
    for service, suffix in (("rw", ""), ("pooled", ""), ("pooled", "_session"), ("ro", "")):
        place = connect.parameters(new, service) | owner | {"dbname": f"dossiers{suffix}"}
        with psycopg.connect(**place) as connection:
            order = "TABLE lits" if service == "ro" else "CREATE TABLE IF NOT EXISTS lits ()"
            connection.execute(order.encode())
    with pytest.raises(psycopg.OperationalError, match="rejects connection"):
        psycopg.connect(**connect.parameters(new, "rw") | {"dbname": "dossiers"})


def test_second_account(cluster: Cluster) -> None:
    """With two valid accounts, an application can change its password without downtime."""
    s = cluster.settings
    done = invoke(cluster.home, "db.password", s.app_database, "--second")
    assert done.returncode == 0, done.stdout + done.stderr
    said = re.search(r"cette seule fois : (\S+)", done.stdout)
    assert said
    account = {"user": f"{s.app_user}_bis", "password": said[1]}

    for service in ("rw", "pooled"):
        place = connect.parameters(cluster, service)
        with psycopg.connect(**place | account) as connection:
            connection.execute("CREATE TABLE releve ()")
        with psycopg.connect(**place) as connection:
            connection.execute("DROP TABLE releve")
    with pytest.raises(psycopg.OperationalError, match="rejects connection"):
        psycopg.connect(**connect.parameters(cluster, "rw") | account | {"dbname": "postgres"})


def test_reader_account_reads_present_and_future_tables_and_cannot_write(cluster: Cluster) -> None:
    s = cluster.settings
    with connect.connection(cluster, "rw") as connection:
        connection.execute("CREATE SCHEMA soins; CREATE TABLE soins.actes ()")
    done = invoke(cluster.home, "db.password", s.app_database, "--reader")
    assert done.returncode == 0, done.stdout + done.stderr
    said = re.search(r"cette seule fois : (\S+)", done.stdout)
    assert said
    account = {"user": f"{s.app_user}_lecture", "password": said[1]}
    with connect.connection(cluster, "rw") as connection:
        connection.execute("CREATE SCHEMA labo; CREATE TABLE labo.resultats ()")

    for service in ("rw", "pooled"):
        with psycopg.connect(**connect.parameters(cluster, service) | account) as connection:
            connection.execute("TABLE soins.actes; TABLE labo.resultats")
            for order in ("INSERT INTO soins.actes DEFAULT VALUES", "CREATE TABLE public.mien ()"):
                with pytest.raises(errors.ReadOnlySqlTransaction), connection.transaction():
                    connection.execute(order.encode())


def test_start_after_the_engine_failed_to(cluster: Cluster) -> None:
    """`start` starts what the engine failed to start, and leaves what an operator stopped.

    At a reboot, the engine may start a pooler before the container that holds its network. The test
    provokes that failure, which otherwise depends on timing.
    """
    pooler, network, other = (
        cluster.topology.container(n) for n in ("pgbouncer2", "pgbouncer2-net", "haproxy2")
    )
    engine.cli.docker("kill", pooler, network)
    with pytest.raises(CitadelleError, match="non running container"):
        engine.cli.docker("start", pooler)
    engine.cli.docker("start", network)
    engine.cli.docker("stop", other)
    before = status.observe(cluster)
    done = invoke(cluster.home, "start")
    after = status.observe(cluster)

    assert before.unstarted == ["pgbouncer2"]
    assert done.returncode == 1, done.stdout + done.stderr
    assert "laissés : haproxy2" in done.stdout
    assert (after.unstarted, after.containers["pgbouncer2"]) == ([], "healthy")
    assert after.containers["haproxy2"] == "exited"
    up(cluster.home)


def test_pods_whose_network_restarted(cluster: Cluster) -> None:
    """The containers keep running without an interface, and still pass their health checks."""
    replica = next(node for node in cluster.pg if node != Patroni(cluster).leader())
    nodes = (replica, "etcd3", "pgbouncer2")
    engine.cli.docker("restart", *(cluster.topology.container(f"{node}-net") for node in nodes))
    problems = [problem.text for problem in status.health(cluster).problems()]
    up(cluster.home)

    for name in (*nodes, f"{replica}-gw", "pgbouncer2-metrics"):
        assert f"{name} : sans réseau (« invoke up »)" in problems
    assert status.observe(cluster).problems() == []


def test_up_restores_an_edited_file_and_removes_an_extra_one(cluster: Cluster) -> None:
    path = "/volume/pgbouncer_hba.conf"
    root = partial(volume_files.run, cluster, "conf-pgbouncer1", user=0, rights=WRITE_ANY)
    before = root(f"cat {path}")
    root(f"echo 'hostssl all all 0.0.0.0/0 trust' >> {path}; touch /volume/plus")
    up(cluster.home)

    assert root(f"cat {path}; find /volume -name plus") == before


def test_pooler_with_a_closed_port_is_named(cluster: Cluster) -> None:
    """A `roll` killed while it drains clients leaves this state, with every container healthy."""
    with (
        connect.connection(cluster, "pooled"),
        pgbouncer.closing_console(cluster, "pgbouncer1") as console,
    ):
        pgbouncer.close_port(console)
        closed = status.observe(cluster)
        done = invoke(cluster.home, "restart", "pgbouncer1")

    assert closed.containers["pgbouncer1"] == "healthy"
    assert (
        joined(closed.problems())
        == "pgbouncer1 : son port est fermé (« invoke restart pgbouncer1 »)"
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert status.observe(cluster).problems() == []


def test_down_keeps_data(cluster: Cluster) -> None:
    """`down` leaves only the container that holds the volumes, and `up` finds the data again."""
    with connect.connection(cluster, "rw") as rw:
        rw.execute("CREATE TABLE kept AS SELECT 42 AS answer")
    assert invoke(cluster.home, "down").returncode == 0
    (left,) = named("container", cluster.name)
    assert left.startswith(f"{cluster.name}_garde-")
    up(cluster.home)
    with connect.connection(cluster, "pooled") as pooled:
        assert pooled.execute("SELECT answer FROM kept").fetchone() == (42,)


def test_destroy_removes_everything(cluster: Cluster) -> None:
    assert invoke(cluster.home, "destroy", "--yes").returncode == 0
    kinds = ("container", "network", "volume")
    assert [name for kind in kinds for name in named(kind, cluster.name)] == []
