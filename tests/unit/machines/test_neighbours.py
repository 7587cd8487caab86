"""Test the checks, the sizing and the reboots of servers that carry another cluster."""

import re
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from citadelle import pki
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.procedures import maintenance, other_clusters
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.clients.engine import security
from citadelle.commands import tune
from citadelle.machines import fitness, neighbours, port_collisions, survey, vip
from citadelle.model.cluster import Cluster, validated_topology
from citadelle.model.env import env_file
from citadelle.model.network.flows import published
from citadelle.model.topology import inventory, sizing
from citadelle.observe.operations import maintenance_state
from tests.several import SEVERAL
from tests.unit import factory


def three_servers(**variables):
    """Return a cluster on three servers."""
    settings = env_file.parse(factory.env(**variables))
    return Cluster(validated_topology(settings, inventory.parse(SEVERAL)), factory.NOWHERE)


OURS = three_servers()
SRV1, SRV2, SRV3 = MACHINES = OURS.topology.machines
PRIMARY, REPLICA = '{"role": "primary"}', '{"role": "replica"}'


class Servers:
    """Fake engines, with the containers of a cluster named « autre » and Patroni's answers."""

    def __init__(self):
        self.services, self.volumes, self.answers, self.listening = {}, [], {}, []

    def add(self, machine, node, ports=(), address=None, **state):
        """Add or replace a container, and give it a volume."""
        name = inventory.LocatedName(f"autre-{node}", machine)
        container = engine.Container(name, service=node, lasting=True, health_check=("curl",))
        address = machine.address if address is None else address
        self.services[name] = SimpleNamespace(
            container=replace(container, **state),
            memory=4096 << 20,
            asked_ports=[engine.containers.Port("", address, str(port)) for port in ports],
        )
        self.store(machine, f"data-{node}")

    def store(self, machine, volume, cluster="autre", **labels):
        """Add a volume."""
        name = inventory.LocatedName(f"{cluster}_{volume}", machine)
        self.volumes.append(engine.volumes.Volume(name, {"cluster": cluster, **labels}, "", {}, ""))

    def names(self, kind, machines, cluster=OURS.name, **_):
        """Stand in for `engine.names`."""
        known = {"container": self.services, "volume": [one.name for one in self.volumes]}
        return [n for n in known.get(kind, ()) if n.machine in machines and n.startswith(cluster)]

    def execute(self, name, *_, **_options):
        """Stand in for `engine.execute`."""
        if (answer := self.answers.get(name, REPLICA)) is None:
            raise CitadelleError("exec a échoué")
        return answer

    def inspect(self, machine):
        """Stand in for `survey.inspect`."""
        facts = {"memory": [str(2**30)], "disk": [str(2**30)], "address": [machine.address]}
        return survey.Survey(machine, facts | {"port": [*map(hex, self.listening)]}, 0, "Docker")


@pytest.fixture
def servers(monkeypatch):
    """Return servers that carry nothing yet."""
    found = Servers()
    monkeypatch.setattr(
        engine.volumes, "find", lambda m: [one for one in found.volumes if one.name.machine == m]
    )
    monkeypatch.setattr(security, "find", lambda *names: [found.services[n] for n in names])
    monkeypatch.setattr(
        engine.containers, "find", lambda *names: [one.container for one in security.find(*names)]
    )
    monkeypatch.setattr(engine, "names", found.names)
    monkeypatch.setattr(engine, "execute", found.execute)
    monkeypatch.setattr(survey, "inspect", found.inspect)
    monkeypatch.setattr(pki, "fingerprint", lambda _: "ca")
    return found


def advised(cluster):
    """Return the assignments that the refusals advise."""
    return {*re.findall(r"(\w+)=(\d+(?:,\d+)*)", " ".join(port_collisions.refusals(cluster)))}


def test_own_and_unlabelled_volumes_are_no_neighbours(servers):
    servers.store(SRV1, "data-pg1", cluster=OURS.name)
    servers.store(SRV1, "gitea", cluster="")

    assert neighbours.find(OURS, SRV1) == []


def test_advised_ports_are_valid_and_end_every_collision(servers):
    for node in OURS.topology.nodes:
        ports = [
            getattr(OURS.settings, n.lower())
            for n in published(OURS.topology, inventory.kind_of(node))
        ]
        servers.add(OURS.topology.machine(node), node, ports)
    values = advised(OURS)

    assert len(values) == len(dict(values)) == 18
    assert port_collisions.refusals(three_servers(**dict(values))) == []


def test_advised_port_is_free_on_every_server_and_in_env(servers):
    servers.add(SRV1, "pg1", [5432])
    servers.add(SRV3, "haproxy1", [5532], status="exited")
    servers.listening = [5632]

    assert advised(three_servers(GATEWAY_PORT="5732")) == {("PG_PORT", "5832")}


@pytest.mark.parametrize(("address", "collides"), [("127.0.0.1", False), ("", True)])
def test_port_collides_only_on_a_common_address(servers, address, collides):
    servers.add(SRV1, "haproxy1", [5432], address)

    assert bool(port_collisions.refusals(OURS)) == collides


def test_single_machine_is_advised_a_whole_list(servers):
    servers.add(factory.CLUSTER.topology.machines[0], "pgbouncer1", [19014], "127.0.0.1")

    assert advised(factory.CLUSTER) == {("PGBOUNCER_PUBLISHED_PORTS", "19004,19114")}


@pytest.mark.parametrize(("status", "refused"), [("exited", False), ("running", True)])
def test_stopped_neighbour_refuses_only_a_cluster_without_data(servers, status, refused):
    servers.add(SRV1, "pg1", [5432], status=status)
    assert port_collisions.refusals(OURS)

    servers.store(SRV1, "data-pg1", cluster=OURS.name)
    assert bool(port_collisions.refusals(OURS)) == refused


@pytest.mark.parametrize(("status", "nodes"), [("running", "pg1"), ("exited", "pg1 arrêté")])
def test_check_names_the_neighbour_and_does_not_probe_its_port(servers, monkeypatch, status, nodes):
    servers.add(SRV1, "pg1", [5432], status=status)
    servers.listening = [5432] if status == "running" else []
    monkeypatch.setattr(survey, "problems", lambda _: [])
    monkeypatch.setattr(survey, "blocking", lambda _: ["aucun conteneur d'essai"])
    monkeypatch.setattr(fitness.subnet, "overlaps", lambda *_: [])
    monkeypatch.setattr(fitness, "check_mtu", lambda *_: ([], True))
    found = fitness.check(OURS, Steps())[SRV1]

    (problem,) = found.problems
    assert "PG_PORT=5532" in problem
    assert f"le cluster « autre » y est aussi ({nodes})" in found.warnings
    assert 5432 in found.taken - found.free


@pytest.mark.parametrize(("address", "refused"), [("198.18.1.50", True), ("198.18.0.150", False)])
def test_virtual_addresses_need_distinct_router_ids(servers, monkeypatch, address, refused):
    servers.add(SRV3, "haproxy1-vip", labels={"address": address}, status="exited")
    monkeypatch.setattr(vip.ssh, "run", lambda *_: "")
    found = " ".join(vip.refusals(three_servers(VIRTUAL_ADDRESS="198.18.0.50/23")))

    assert (f"« autre » a {address} sur srv3" in found) == refused


def test_tune_leaves_what_even_stopped_nodes_reserve(servers):
    for node in ("pg1", "etcd1", "backup1-drill"):
        servers.add(SRV1, node, status="exited")
    servers.store(SRV1, "backup-backup1", disk="/srv/depot")
    taken = tune._reserved(OURS, SRV1)
    sizes = dict.fromkeys(MACHINES, sizing.Size(2**17, 64, 2**22))
    sizes[SRV1] = sizing.Size(2**15, 16, 2**20)
    alone = sizing.share(OURS.topology, sizes, {})

    assert sizing.share(OURS.topology, sizes, {}, {SRV1: taken}) == sizing.Size(
        alone.memory_mb - 4096 - 512, 8, 2**19
    )
    assert sizing.share(OURS.topology, sizes, {"pg1": 1000}, {SRV1: taken}).disk_mb == 1000


def test_tune_says_that_a_cluster_without_containers_is_unknown(servers, capsys):
    servers.add(SRV1, "pg1", lasting=False)

    assert tune._reserved(OURS, SRV1) == sizing.Reserved(stored=1)
    assert "inconnus" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("status", "answer", "words"),
    [
        ("running", PRIMARY, "primaire, pg1. Depuis son dossier, lancez « invoke switchover »."),
        *(("running", one, "ne dit pas son rôle") for one in (None, "", "[]", '{"role": 1}')),
        ("paused", REPLICA, "ne dit pas son rôle"),
        ("restarting", REPLICA, "ne dit pas son rôle"),
    ],
)
def test_possible_primary_forbids_a_reboot(servers, status, answer, words):
    servers.add(SRV1, "pg1", status=status)
    servers.answers["autre-pg1"] = answer

    (refusal,) = other_clusters.refusals(OURS, SRV1)
    assert words in refusal


def test_single_machine_neighbour_is_told_to_stop(servers):
    servers.add(SRV1, "pg1")
    servers.add(SRV1, "pg2")
    servers.answers["autre-pg2"] = PRIMARY

    assert "invoke down" in other_clusters.refusals(OURS, SRV1)[0]


def test_neighbour_does_not_lose_a_second_member(servers):
    servers.add(SRV1, "etcd1", status="exited")
    servers.add(SRV2, "etcd2")

    assert "privé de etcd1 sur srv1" in other_clusters.refusals(OURS, SRV2)[0]
    assert other_clusters.refusals(OURS, SRV1) == other_clusters.refusals(OURS, SRV3) == []


@pytest.fixture
def steps(servers, monkeypatch):
    """Return the list in which a reboot records its steps instead of doing them."""
    done = []
    servers.add(SRV1, "pg1")
    monkeypatch.setattr(survey, "facts_of", lambda _: {})
    monkeypatch.setattr(maintenance_state, "read", lambda _: None)
    monkeypatch.setattr(maintenance_state, "write", lambda *_: None)
    monkeypatch.setattr(maintenance, "_boot_id", lambda machine: machine.name)
    monkeypatch.setattr(maintenance, "_await_reboot", lambda *_: None)
    monkeypatch.setattr(maintenance, "drain", lambda *_: done.append("drain"))
    monkeypatch.setattr(maintenance, "resume", lambda *_: done.append("resume"))
    return done


def reboot(steps):
    """Reboot srv1 as the command does."""
    machines = maintenance.machines_to_reboot(OURS, "srv1")
    roots = dict.fromkeys(machines, SimpleNamespace(run=steps.append))
    maintenance.Reboot(OperationContext(OURS), roots, nullcontext, 1, 1).run()


@pytest.mark.parametrize(("status", "answer"), [("running", REPLICA), ("exited", None)])
def test_replica_or_stopped_node_allows_a_reboot(servers, steps, status, answer):
    servers.add(SRV1, "pg1", status=status)
    servers.answers["autre-pg1"] = answer
    reboot(steps)

    assert steps == ["drain", "systemctl reboot", "resume"]
    assert bool(other_clusters.warnings(OURS, SRV1)) == (status == "running")


def test_reboot_is_refused_before_the_drain(servers, steps):
    servers.answers["autre-pg1"] = PRIMARY
    with pytest.raises(CitadelleError, match="Rien n'a été touché"):
        reboot(steps)

    assert steps == []


def test_promotion_during_the_drain_stops_the_reboot(servers, steps, monkeypatch):
    promoted = {"autre-pg1": PRIMARY}
    monkeypatch.setattr(maintenance, "drain", lambda *_: servers.answers.update(promoted))
    with pytest.raises(CitadelleError, match="srv1 n'a pas été redémarrée"):
        reboot(steps)

    assert steps == []


def test_rebooted_machine_resumes_beside_another_primary(servers, steps, monkeypatch):
    servers.answers["autre-pg1"] = PRIMARY
    record = replace(maintenance.new_record("srv1"), boot="earlier")
    monkeypatch.setattr(maintenance_state, "read", lambda _: record)
    reboot(steps)

    assert steps == ["resume"]
