"""Test that each driver leaves a silent host for the next one, connected as `db.show` says.

The hosts are stock servers on a network of their own, so no failover adds to the durations.
"""

import secrets
import time
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager

import pytest

from citadelle import pki
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine
from citadelle.clients.oneoff import namespace
from citadelle.databases import driver_examples
from citadelle.deploy import images
from citadelle.model.network import timeouts
from citadelle.model.network.connection_strings import Target
from tests.clients import _plain
from tests.clients._statements import BLOCKED_SECONDS, COMMANDS, recover, started
from tests.confined import labels

pytestmark = [
    pytest.mark.disposable(reason="They start twenty containers, and expect the default settings."),
    pytest.mark.parametrize("versions", ["pinned", "newest"]),
]

# The manual promises this. The kernel's timers take 17 s of it, however fast the machine is.
TARGET_SECONDS = 20
STATES = ("sending", "waiting")
TABLE = "ip fault"
# The host still answers ARP, as a router would, so nothing tells a client that it is gone.
SILENT = namespace.table(TABLE, ["drop"], ["drop"])
# A host that loses the first SYN of each connection is as slow to reach as a distant one.
DISTANT = f"""
table {TABLE} {{
  set seen {{ type ipv4_addr . inet_service; flags dynamic; }}
  chain input {{
    type filter hook input priority -300;
    ip saddr . tcp sport @seen accept
    tcp dport {_plain.PORT} add @seen {{ ip saddr . tcp sport }} drop
  }}
}}
"""


@pytest.fixture(scope="module")
def network(cluster):
    name = f"{cluster.name}_silent_{secrets.token_hex(4)}"
    engine.cli.docker("network", "create", "--internal", *labels(cluster), name)
    yield name
    engine.cli.docker("network", "rm", name)


@pytest.fixture
def hosts(cluster, network):
    """Three servers, in the order in which the clients try them."""
    with ExitStack() as stack:
        yield [
            stack.enter_context(_plain.running(cluster, network, f"host{number}"))
            for number in (1, 2, 3)
        ]


def load_rules(cluster, host, rules):
    """Load nftables rules on a host, and return the moment when they took effect."""
    script = ("sh", "-c", "nft --file - && date +%s.%N")
    image = images.name(cluster.topology, "pod")
    loaded_at = float(namespace.run(host.container, image, *script, stdin=rules))
    return time.monotonic() - (time.time() - loaded_at)


@contextmanager
def applications(cluster, image, network, hosts, states):
    """Yield threads, and an application for each driver and state; their end frees the threads."""
    s = cluster.settings
    addresses = tuple((host.address, _plain.PORT) for host in hosts)
    authority = str(pki.clients_file(cluster.home))
    target = Target(addresses, s.app_database, s.app_user, authority, timeouts.of_clients(s))
    with ThreadPoolExecutor(len(COMMANDS) * len(states)) as threads, ExitStack() as stack:
        found = {}
        for driver in COMMANDS:
            example = vars(driver_examples.example(driver, target))
            for state in states:
                program = started(cluster, image, example, f"{network}-{driver}-{state}", network)
                found[driver, state] = stack.enter_context(program)
        yield threads, found


def count_sessions(host, condition):
    query = f"SELECT count(*) FROM pg_stat_activity WHERE {condition}"  # noqa: S608  # a constant
    return int(host.run("psql --host=/tmp --username=postgres --tuples-only", query))


def test_applications_write_again_in_time(cluster, drivers_image, network, hosts, versions):
    """They all start on the first host, which is in the preferred site."""
    first = hosts[0]
    lost = Future()

    def not_waiting():
        sleepers = count_sessions(first, "wait_event = 'PgSleep'")
        return None if sleepers == len(COMMANDS) else f"{sleepers} en cours"

    with applications(cluster, drivers_image(versions), network, hosts, STATES) as (threads, found):
        assert count_sessions(first, "client_addr IS NOT NULL") == len(found)
        outages = {
            (driver, state): threads.submit(recover, application, state, lost)
            for (driver, state), application in found.items()
        }
        try:
            wait_until(not_waiting, "Requêtes en cours", BLOCKED_SECONDS)
            lost.set_result(load_rules(cluster, first, SILENT))
        finally:
            lost.cancel()
        done, _ = wait(outages.values(), BLOCKED_SECONDS)
        seconds = {key: one.result() for key, one in outages.items() if one in done}

    assert outages.keys() - seconds.keys() == set()
    assert {key: outage for key, outage in seconds.items() if outage > TARGET_SECONDS} == {}


def test_one_attempt_passes_a_silent_host_and_a_frozen_one(
    cluster, drivers_image, network, hosts, versions
):
    """Versions 42.7.11 to 42.7.15 of pgjdbc give all their hosts a single time-out."""
    silent, frozen, distant = hosts
    image = drivers_image(versions)
    with applications(cluster, image, network, hosts, ["new"]) as (threads, found):
        for application in found.values():
            assert application.execute("SELECT pg_terminate_backend(pg_backend_pid())") != "ok"
        load_rules(cluster, silent, SILENT)
        engine.cli.docker("pause", frozen.container)
        load_rules(cluster, distant, DISTANT)
        attempts = {key: threads.submit(one.execute, connect.WRITE) for key, one in found.items()}
        answers = {key: one.result(BLOCKED_SECONDS) for key, one in attempts.items()}

    assert answers == dict.fromkeys(found, "ok")
