"""Test that slow and intermittent faults cause no outage with REMOTE_REPLICATION=secours."""

import re
import shlex

import pytest

from citadelle.apply.components import readiness
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, postgres
from citadelle.lab.faults import cleanup, containers, drills, run
from citadelle.lab.faults.catalogue import named, unsteady
from citadelle.lab.faults.fault import FaultContext
from citadelle.lab.wan import emulation, stability
from citadelle.lab.wan.link import Link
from citadelle.model.finding import joined
from citadelle.observe import links, status
from citadelle.recovery.dr import failback, promote
from citadelle.shared.data_paths import PGDATA
from tests.multidc._sites import Sites, with_env
from tests.operator import invoke

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

# This is the longest time without a write, unless commits wait for a standby that is behind.
GAP_SECONDS = 15


@pytest.fixture(scope="module")
def secours(arena):
    with with_env(arena, REMOTE_REPLICATION="secours") as now:
        yield now


@pytest.fixture
def cluster(secours):
    run.await_health(run.instruments(secours), run.READY_SECONDS, "")
    yield secours
    emulation.off(secours)
    cleanup.undo_all(secours)


def wait_problem(cluster, text, seconds=60):
    def missing():
        problems = joined(status.observe(cluster).problems())
        return None if text in problems else problems or "sain"

    wait_until(missing, text, seconds)


@pytest.mark.parametrize("fault", unsteady.FAULTS, ids=lambda fault: fault.name)
def test_fault_meets_its_targets(cluster, fault):
    outcome = run.once(fault, FaultContext(cluster), run.instruments(cluster))
    print(outcome.pooled.gap, outcome.pooled.errors, outcome.health_seconds, outcome.notes)

    assert outcome.failures() == []
    # On the narrow link, strict mode makes commits wait 40 s for the remote standby to catch up.
    limit = outcome.fault.max_gap_seconds if fault.name == "lien-etroit" else GAP_SECONDS
    assert outcome.pooled.gap < limit


@pytest.mark.variant
def test_commits_do_not_wait_for_a_late_standby_without_strict_mode(cluster):
    (fault,) = named("lien-etroit")
    with with_env(cluster, SYNCHRONOUS_STRICT="non") as lenient:
        outcome = run.once(fault, FaultContext(lenient), run.instruments(lenient))

    assert outcome.failures() == []
    assert outcome.pooled.gap < GAP_SECONDS


def test_waiting_commits_are_reported_until_the_remote_standby_is_level(cluster):
    sites = Sites(cluster)
    standby = sites.field.standby
    emulation.slow(cluster, unsteady.NARROW)
    postgres.run_sql(cluster.topology, sites.field.primary, unsteady.BULK)
    sites.kill(standby)

    wait_problem(cluster, "les écritures attendent")
    emulation.off(cluster)
    sites.wait_synchronous(sites.remote)


def test_remote_standby_stays_synchronous_on_a_narrow_link(cluster):
    """The remote standby is synchronous for longer than archive_timeout."""
    seconds = 2 * (cluster.settings.backup_archive_seconds + stability.EXCHANGE_SECONDS)
    found = stability.run(cluster, Link(latency_ms=10, rate_bits=20e6), seconds)
    stability.show(found)

    assert found.problems() == []
    assert found.remote_samples


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("work_men = '8MB'", "work_men"),
        pytest.param("work_mem = 'beaucoup'", "work_mem", marks=pytest.mark.variant),
    ],
)
def test_wrong_setting_typed_on_a_replica_is_named(cluster, line, name):
    node, file = Sites(cluster).remote, f"{PGDATA}/postgresql.auto.conf"
    container = cluster.topology.container(node)
    before = engine.execute(container, "cat", file)
    engine.execute(container, "tee", "-a", file, stdin=f"{line}\n".encode())
    try:
        engine.containers.restart(container, grace=containers.STOP_SECONDS)
        wait_problem(cluster, f"{file}, ligne {len(before.splitlines()) + 1} ({name})")
        assert ".env" not in joined(status.observe(cluster).problems())
        refusal = invoke(cluster.home, "up", seconds=readiness.REPLICAS_SECONDS)
        assert refusal.returncode == 2
        (remedy,) = re.findall(r"« docker (exec [^»]*) »", refusal.stderr)
        engine.cli.docker(*shlex.split(remedy))
        run.await_health(run.instruments(cluster), run.READY_SECONDS, "")
    finally:
        engine.execute(container, "sed", "-i", "$d", file)


def test_wrong_setting_stops_a_change_before_the_replica_restarts(cluster):
    node, file = Sites(cluster).remote, f"{PGDATA}/postgresql.auto.conf"
    container = cluster.topology.container(node)
    engine.execute(container, "tee", "-a", file, stdin=b"work_men = '8MB'\n")
    try:
        refusal = invoke(cluster.home, "roll", "--node", node, "--yes")
    finally:
        engine.execute(container, "sed", "-i", "$d", file)

    assert (refusal.returncode, "rien n'a été touché" in refusal.stderr) == (2, True)


def test_link_that_drops_large_packets_is_named(cluster):
    (fault,) = named("gros-paquets-perdus")
    context = FaultContext(cluster)
    assert list(links.problems(cluster.topology, dict.fromkeys(cluster.pg, "healthy"))) == []
    fault.inject(context)
    try:
        wait_problem(cluster, "perd les gros paquets")
    finally:
        fault.restore(context)

    run.await_health(run.instruments(cluster), run.READY_SECONDS, "")


def test_synchronous_remote_standby_keeps_the_margin_of_timelines(cluster):
    sites = Sites(cluster)
    primary = sites.field.primary
    before = sites.members()[primary].timeline
    sites.kill(sites.field.standby)
    sites.wait_synchronous(sites.remote)
    survivors = (name for name in drills.site(cluster.topology, remote=False))
    containers.kill(
        sites.field, *(n for n in survivors if containers.state(sites.field, n).running)
    )
    try:
        promote.run(cluster, Steps(), sites.remote, lambda sentence: sentence)
        assert sites.members()[sites.remote].timeline > before + promote.UNSEEN_TIMELINES
    finally:
        failback.run(cluster, Steps(), lambda sentence: sentence)
