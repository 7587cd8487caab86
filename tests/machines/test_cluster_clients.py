"""Test applications that connect as they are told to, on the manual's layout of three servers.

The cluster starts with the entry points on one server of the preferred site, as sites of 1.5.0
have them, and gets the second one by following `doctor`.
"""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.observe import doctor_facts, doctor_layout
from tests import operator
from tests.machines import _applications
from tests.machines._cluster import BACK_SECONDS, invoke, problems, write_machines
from tests.probes import frontends

pytestmark = pytest.mark.slow

PAUSE_SECONDS, QUERY_SECONDS, LOCK_SECONDS = 5, 180, 60
# These rows exceed the buffers between a client and PostgreSQL, so the client has to wait.
ROW, ROWS = b"x" * 99_999 + b"\n", 500
# A pooler opens this many connections at once when its path is tried.
CLIENTS = 5


def advice(cluster):
    """Return what `doctor` says of the entry points."""
    facts = doctor_facts.read(cluster, Patroni(cluster).require_leader())
    return [*doctor_layout.single_entries(facts)]


@pytest.fixture(scope="module")
def site(cluster):
    """The cluster, with the nodes that `doctor` advises; they are removed afterwards."""
    before = cluster.home.machines.read_text()
    (told,) = advice(Cluster.load(cluster.home))
    assert "haproxy3 à srv2 et pgbouncer3 à srv2" in told.remedy
    more = before.replace("etcd2: {}, ", "etcd2: {}, haproxy3: {}, pgbouncer3: {}, ")
    site = write_machines(cluster, more)
    invoke(site, "certs", "up")
    yield site
    half = write_machines(cluster, before.replace("etcd2: {}, ", "etcd2: {}, haproxy3: {}, "))
    invoke(half, "node.remove", "pgbouncer3", "--yes")
    invoke(write_machines(cluster, before), "node.remove", "haproxy3", "--yes")


def addresses(site):
    """Return the addresses that `db.show` gives."""
    shown = operator.invoke(site.home, "db.show", site.settings.app_database, "--json")
    return json.loads(shown.stdout)["addresses"]


def test_doctor_is_content_and_clients_try_the_preferred_site_first(site):
    hosts = addresses(site)["session"]["libpq"].partition("@")[2].partition("/")[0].split(",")
    servers = [site.topology.machine(f"pgbouncer{number}").address for number in (1, 3, 2)]

    assert advice(site) == []
    assert [host.partition(":")[0] for host in hosts] == servers


def balancers_used(site, pooler, among):
    """Return the load balancers through which a pooler opens new connections."""

    def sessions():
        backends = ("rw", "rw_pool")
        return {
            node: frontends.total(site.topology, node, "scur", *backends, side="BACKEND")
            for node in among
        }

    point = site.topology.endpoint("pooled", pooler)
    parameters = connect.parameters(site, "pooled_session") | {"host": point.host}
    before = sessions()
    with ExitStack() as stack:
        for _ in range(CLIENTS):
            client = stack.enter_context(psycopg.connect(**parameters | {"port": point.port}))
            client.execute("SELECT 1")
        return [node for node, count in sessions().items() if count - before[node] >= CLIENTS]


def await_balancer(site, pooler, wanted, among):
    def missing():
        try:
            used = balancers_used(site, pooler, among)
        except psycopg.OperationalError as error:
            return str(error)
        return None if used == [wanted] else str(used)

    wait_until(missing, f"{pooler} par {wanted}", BACK_SECONDS)


@pytest.mark.parametrize("number", [1, 2, 3])
def test_pooler_uses_the_load_balancer_of_its_machine(site, number):
    await_balancer(site, f"pgbouncer{number}", f"haproxy{number}", site.haproxy)


@pytest.mark.parametrize(
    ("fault", "repair"),
    [("pause", "unpause"), pytest.param("kill", "start", marks=pytest.mark.variant)],
)
def test_pooler_falls_back_on_its_site_then_on_the_other(site, fault, repair):
    """Each load balancer that it turns to is frozen, or dead, in turn."""
    with ExitStack() as stack:
        for lost, others in (("haproxy3", ("haproxy1", "haproxy2")), ("haproxy1", ("haproxy2",))):
            engine.cli.docker(fault, site.topology.container(lost))
            stack.callback(engine.cli.docker, repair, site.topology.container(lost))
            await_balancer(site, "pgbouncer3", others[0], others)
    wait_until(lambda: problems(site), "Répartiteurs de retour", BACK_SECONDS)
    await_balancer(site, "pgbouncer3", "haproxy3", site.haproxy)


def copy_behind_a_lock(site, url):
    """Return the rows of a COPY that waits for a lock in its first row, or the driver's error."""
    password = site.settings.app_password.reveal()
    with psycopg.connect(url, password=password, autocommit=True) as loader:
        try:
            with loader.cursor() as cursor:
                with cursor.copy("COPY locked_load (line) FROM STDIN") as copy:
                    for _ in range(ROWS):
                        copy.write(ROW)
                return cursor.rowcount
        except psycopg.OperationalError as error:
            return str(error)


def test_only_the_bulk_entry_outlasts_a_copy_that_waits_for_a_lock(site):
    """The applications' entry is the control: it shows that the server had stopped reading."""
    urls = addresses(site)
    with connect.connection(site, "rw") as holder, ThreadPoolExecutor() as threads:
        holder.execute(
            "CREATE TABLE locked_load (line text, "
            "waited text DEFAULT pg_advisory_xact_lock_shared(1)::text)"
        )
        holder.execute("SELECT pg_advisory_lock(1)")
        bulk, direct = (
            threads.submit(copy_behind_a_lock, site, urls[entry]["libpq"])
            for entry in ("bulk", "rw")
        )
        time.sleep(LOCK_SECONDS)  # the wait is the subject of the test
        holder.execute("SELECT pg_advisory_unlock(1)")
        results = bulk.result(), direct.result()
        holder.execute("DROP TABLE locked_load")

    assert results[0] == ROWS
    assert isinstance(results[1], str)


def test_long_query_and_pause_of_the_server_cut_nobody(lab, site):
    """srv1, which has the primary and the entry in use, exchanges no packet during the pause."""
    _applications.settle_on_pg1(site)
    with _applications.applications(site, _applications.STATES) as (threads, found):
        queries = {
            driver: threads.submit(application.execute, f"SELECT pg_sleep({QUERY_SECONDS})")
            for (driver, state), application in found.items()
            if state == "waiting"
        }
        writers = {
            driver: threads.submit(application.write_while, queries[driver].running)
            for (driver, state), application in found.items()
            if state == "sending"
        }
        _applications.await_sleepers(site, len(queries))
        lab.hosts["srv1"].unplug()
        time.sleep(PAUSE_SECONDS)  # the pause is the subject of the test
        lab.hosts["srv1"].plug()

        assert {driver: one.result() for driver, one in queries.items()} == dict.fromkeys(
            queries, "ok"
        )
        assert {driver: one.result() for driver, one in writers.items() if one.result()} == {}
        assert {found[driver, "idle"].execute(connect.WRITE) for driver in queries} == {"ok"}
    assert Patroni(site).leader() == "pg1"


@pytest.mark.parametrize("entry", ["pooled", "session"])
def test_switchover(site, entry):
    """Transaction pooling shows no error. Sessions end, and their applications connect again."""
    wait_until(lambda: problems(site), "Un cluster sain", BACK_SECONDS)
    with (
        _applications.applications(site, ["sending"], "--entry", entry) as (threads, found),
        operator.started(site.home, "switchover") as switchover,
    ):
        writers = {
            key: threads.submit(application.write_while, lambda: switchover.process.poll() is None)
            for key, application in found.items()
        }
        assert switchover.end() == 0
        errors = {key: one.result() for key, one in writers.items() if one.result()}

        assert entry == "session" or errors == {}
        assert {application.execute(connect.WRITE) for application in found.values()} == {"ok"}


def test_no_application_stays_blocked_after_a_power_cut(lab, site):
    """bench_clients.py gives the durations."""
    outages = _applications.outages_after_a_power_cut(lab, site)

    assert [key for key, seconds in outages.items() if seconds is None] == []
