"""Run the real drivers of tests/clients against a cluster of several servers."""

from __future__ import annotations

import json
import time
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager

from citadelle.apply.components import etcd_member
from citadelle.base.waiting import wait_until
from citadelle.clients import connect
from citadelle.deploy.images import image_build
from citadelle.observe import status
from tests import operator
from tests.clients._drivers import PROGRAMS
from tests.clients._statements import BLOCKED_SECONDS, COMMANDS, IDLE_SECONDS, recover, started
from tests.machines._cluster import BACK_SECONDS, ensure_primary, problems
from tests.machines._laboratory import LEG, ip

STATES = ("sending", "waiting", "idle")


@contextmanager
def applications(cluster, states, *options):
    """Yield threads, and an application for each driver and state; their end frees the threads."""
    image = image_build.build_standalone(cluster.settings, PROGRAMS)
    with ThreadPoolExecutor(len(COMMANDS) * len(states)) as threads, ExitStack() as stack:
        found = {}
        for driver in COMMANDS:
            show = ("db.show", cluster.settings.app_database, "--json", "--driver", driver)
            example = json.loads(operator.invoke(cluster.home, *show, *options).stdout)
            for state in states:
                name = f"application-{cluster.name}-{driver}-{state}"
                found[driver, state] = stack.enter_context(started(cluster, image, example, name))
        yield threads, found


def await_sleepers(cluster, count):
    """Wait until this many queries are in pg_sleep."""
    query = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    with connect.connection(cluster, "rw") as connection:
        wait_until(
            lambda: None if connection.execute(query).fetchone() == (count,) else "pas toutes",
            "Requêtes en cours",
            BACK_SECONDS,
        )


def settle_on_pg1(cluster):
    """Make pg1 the primary, with a standby ready to replace it, and etcd's leader elsewhere."""
    ensure_primary(cluster, "pg1")
    etcd_member.transfer_leadership(cluster, "etcd2")
    wait_until(
        lambda: None if status.observe(cluster).failover_candidates else "aucun successeur",
        "Un successeur",
        BACK_SECONDS,
    )


@contextmanager
def _no_unreachable_reply(host):
    """Keep a server's ARP entry, as a router may: nothing then tells a client that it is gone."""
    entry = (str(host.address), "lladdr", host.card, "dev", LEG)
    ip("neighbour", "replace", *entry, "nud", "permanent")
    try:
        yield
    finally:
        ip("neighbour", "delete", *entry)


def outages_after_a_power_cut(lab, cluster, *options):
    """Cut srv1, which has the primary and the first entry; return each application's outage."""
    settle_on_pg1(cluster)
    host = lab.hosts["srv1"]
    lost = Future()
    try:
        with (
            _no_unreachable_reply(host),
            applications(cluster, STATES, *options) as (threads, found),
        ):
            outages = {
                (driver, state): threads.submit(recover, application, state, lost)
                for (driver, state), application in found.items()
            }
            try:
                await_sleepers(cluster, len(COMMANDS))
            finally:
                host.unplug()
                lost.set_result(time.monotonic())
            host.cut_power()
            wait(outages.values(), IDLE_SECONDS + BLOCKED_SECONDS)
            return {key: one.result() if one.done() else None for key, one in outages.items()}
    finally:
        host.cut_power()
        host.boot()
        wait_until(lambda: problems(cluster), "srv1 de retour", BACK_SECONDS)
