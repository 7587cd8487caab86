"""Test the virtual IP for single-host clients: enabled, moved by faults, then disabled.

The tests run in order, each from the state that the previous one left. srv1 and srv3 may hold the
address.
"""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import pairwise
from typing import Any

import psycopg
import pytest

from citadelle.apply.components import etcd_member, reload
from citadelle.audit.controls.containers import VIP_CONTROLS
from citadelle.audit.reads import fresh
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine
from citadelle.deploy import containers
from citadelle.lab.faults.fault import unreachable_delay
from citadelle.model.cluster import Cluster
from citadelle.model.network import vip
from citadelle.model.topology.roles import UID, Role
from citadelle.observe import status
from tests.machines._cluster import BACK_SECONDS, ensure_primary, invoke, open_firewalls, problems
from tests.machines._laboratory import NETWORK, OPERATOR, Laboratory
from tests.machines._server import Server
from tests.operator import change_env
from tests.probes import audit

ADDRESS = str(NETWORK[100])
# The longest allowed gap between two writes, and the time after which a test gives up.
GAP_SECONDS, LOST_SECONDS = 5.0, 60


def set_address(cluster: Cluster, address: str) -> None:
    """Write VIRTUAL_ADDRESS in .env."""
    change_env(cluster.home, VIRTUAL_ADDRESS=address and f"{address}/{NETWORK.prefixlen}")


def _started(cluster: Cluster) -> dict[str, str]:
    return {name: one.started for name, one in containers.inspected(cluster).items()}


def _holders(lab: Laboratory) -> list[str]:
    """Return the servers that have the virtual address, according to `ip address`."""
    show = ("ip", "-o", "address", "show", "to", f"{ADDRESS}/32")
    return [name for name, host in lab.hosts.items() if ADDRESS in host.run(*show).stdout]


def _wait_holder(lab: Laboratory, *wanted: str) -> None:
    def missing() -> str | None:
        return None if (found := _holders(lab)) == [*wanted] else str(found)

    wait_until(missing, f"Adresse sur {wanted}", LOST_SECONDS)


def move_address(lab: Laboratory, cluster: Cluster, machine: str) -> None:
    """Move the virtual address to a machine, as the manual describes."""
    topology = cluster.topology
    others = [node for node in topology.vip_nodes if topology.machine(node).name != machine]
    keepaliveds = [topology.container(vip.container(node)) for node in others]
    for keepalived in keepaliveds:
        engine.cli.docker("stop", keepalived)
    _wait_holder(lab, machine)
    for keepalived in keepaliveds:
        engine.cli.docker("start", keepalived)
        wait_until(partial(_not_a_candidate, keepalived), keepalived, LOST_SECONDS)


def _not_a_candidate(keepalived: str) -> str | None:
    said = engine.logs(keepalived).rpartition("Starting Keepalived")[2]
    return None if "BACKUP STATE" in said and "Stopped" not in said else "pas encore candidate"


def _client(cluster: Cluster, service: str) -> psycopg.Connection[Any]:
    """Connect to the virtual address with verify-full."""
    known = connect.application_parameters(cluster, service)
    place = {"host": ADDRESS, "port": known["port"].partition(",")[0]}
    return psycopg.connect(**known | place, autocommit=True)


def _longest_gap(cluster: Cluster, service: str, host: Server) -> float:
    """Keep writing while a machine loses power, and return the longest gap between writes."""
    link = _client(cluster, service)
    link.execute(connect.WRITE)
    written = [time.monotonic()]
    with ThreadPoolExecutor(1) as pool:
        cut = pool.submit(host.cut_power)
        while time.monotonic() < written[-1] + LOST_SECONDS:
            off = cut.done()
            try:
                link = _client(cluster, service) if link.closed else link
                link.execute(connect.WRITE)
            except psycopg.Error:
                link.close()
            else:
                written.append(time.monotonic())
                if off:
                    break
            time.sleep(0.05)
    link.close()
    cut.result()
    return max(after - before for before, after in pairwise([*written, time.monotonic()]))


@pytest.fixture(scope="module")
def before(cluster: Cluster) -> Iterator[dict[str, str]]:
    """The containers' start times. The teardown always removes the virtual address."""
    yield _started(cluster)
    set_address(cluster, "")
    invoke(cluster, "certs", "up")


@pytest.fixture(scope="module")
def served(lab: Laboratory, cluster: Cluster, before: dict[str, str]) -> Cluster:
    """The running cluster, once it has the address."""
    set_address(cluster, ADDRESS)
    assert "haproxy2-vip" in invoke(cluster, "certs", "plan")
    open_firewalls(lab, cluster)
    invoke(cluster, "up")
    return Cluster.load(cluster.home)


@pytest.mark.parametrize(
    ("address", "cause"),
    [
        ("198.19.0.100", "hors du réseau des machines"),
        (str(NETWORK[12]), "est l'adresse de srv2"),
        (str(OPERATOR), "est déjà prise"),
    ],
)
def test_unusable_address_is_refused_before_any_container_changes(
    cluster: Cluster, before: dict[str, str], address: str, cause: str
) -> None:
    set_address(cluster, address)

    assert cause in " ".join(invoke(cluster, "certs", "up", code=2).split())
    assert _started(cluster) == before


def test_turned_on_without_a_restart(
    lab: Laboratory, served: Cluster, before: dict[str, str]
) -> None:
    """Only the two keepalived containers start, and `status` names the address's holder."""
    now = _started(served)
    seen = json.loads(invoke(served, "status", "--json"))

    assert {name for name in now if now[name] != before.get(name)} == {
        "haproxy1-vip",
        "haproxy2-vip",
    }
    assert seen["virtual_address"] == {"address": ADDRESS, "holders": _holders(lab)}
    assert seen["pending_changes"] is False


def test_only_the_databases_answer(served: Cluster) -> None:
    """Each endpoint's certificate names the address, and the admin page is not exposed on it."""
    for service in ("rw", "ro", "pooled"):
        with _client(served, service) as link:
            assert link.execute("SELECT pg_is_in_recovery()").fetchone() == (service == "ro",)
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((ADDRESS, served.settings.haproxy_admin_port), LOST_SECONDS)


def test_audit_is_clean_and_detects_an_added_nftables_rule(served: Cluster) -> None:
    audit.assert_clean(served)

    keepalived, table = served.topology.container("haproxy1-vip"), vip.table(served.topology)
    # In this container, root can change the table but cannot read another account's file.
    read = ("cat", "/etc/citadelle/nftables.conf")
    rules = engine.cli.docker("exec", f"--user={UID[Role.VIP]}", keepalived, *read)
    engine.execute(keepalived, "nft", f"insert rule ip {table} entree tcp dport 22 accept")
    found = VIP_CONTROLS[0].check(fresh(served))
    engine.execute(keepalived, "nft", "--file", "-", stdin=rules.encode())

    assert (found.ok, found.seen) == (False, "haproxy1 : règle en trop : tcp dport 22 accept")


@pytest.mark.parametrize("frozen", ["haproxy1", "pgbouncer1"])
def test_address_leaves_a_machine_whose_proxy_is_frozen(
    lab: Laboratory, served: Cluster, frozen: str
) -> None:
    move_address(lab, served, "srv1")
    engine.cli.docker("pause", served.topology.container(frozen))
    try:
        _wait_holder(lab, "srv3")
    finally:
        engine.cli.docker("unpause", served.topology.container(frozen))
    wait_until(lambda: problems(served), f"{frozen} de retour", BACK_SECONDS)


def test_killed_keepalived_leaves_no_address(lab: Laboratory, served: Cluster) -> None:
    """Two machines would otherwise answer for the address."""
    move_address(lab, served, "srv1")
    keepalived = served.topology.container("haproxy1-vip")
    engine.cli.docker("kill", keepalived)
    try:
        _wait_holder(lab, "srv3")
    finally:
        engine.cli.docker("start", keepalived)


@pytest.mark.parametrize(("holder", "service"), [("srv3", "pooled"), ("srv1", "rw")])
def test_power_cut(lab: Laboratory, served: Cluster, holder: str, service: str) -> None:
    """Writes resume in time, from the client's own address. srv1 also hosts the primary."""
    ensure_primary(served, "pg1")
    etcd_member.transfer_leadership(served, "etcd2")
    wait_until(
        lambda: None if status.observe(served).failover_candidates else "personne ne surveille pg1",
        "Un successeur",
        BACK_SECONDS,
    )
    move_address(lab, served, holder)
    # Since haproxy1 was frozen, pgbouncer1 has connections through srv3 (docs/failover.md).
    reload.reconnect(served)
    host = lab.hosts[holder]
    try:
        gap = _longest_gap(served, service, host)
        print(f"Écart entre deux écritures : {gap:.1f} s")
        with _client(served, "rw") as link:
            seen = link.execute("SELECT host(inet_client_addr())").fetchone()
    finally:
        host.boot()
        wait_until(lambda: problems(served), f"{holder} de retour", BACK_SECONDS)

    assert gap <= GAP_SECONDS + (unreachable_delay(served.settings) if holder == "srv1" else 0)
    assert seen == (str(OPERATOR),)
    assert holder not in _holders(lab)


def test_leaves_a_drained_or_rebooted_machine(lab, served):
    move_address(lab, served, "srv3")
    invoke(served, "machines.drain", "srv3", "--drain", "0")
    assert _holders(lab) == ["srv1"]
    invoke(served, "machines.resume")

    lab.hosts["srv1"].reboot()

    assert _holders(lab) == ["srv3"]
    wait_until(lambda: problems(served), "srv1 de retour", BACK_SECONDS)
    with _client(served, "pooled") as link:
        link.execute(connect.WRITE)


def test_turning_off_removes_the_address_and_its_rules(lab: Laboratory, served: Cluster) -> None:
    set_address(served, "")
    invoke(served, "certs", "up")
    tables = ("--network=host", "--cap-add=NET_ADMIN", "--entrypoint=nft")
    image = containers.inspected(served)["etcd1-net"].image

    assert _holders(lab) == []
    for name in ("srv1", "srv3"):
        said = lab.hosts[name].run(
            lab.hosts[name].engine, "run", "--rm", *tables, image, "list", "tables"
        )
        assert (said.returncode, vip.table(served.topology) in said.stdout) == (0, False)
    assert problems(Cluster.load(served.home)) is None
