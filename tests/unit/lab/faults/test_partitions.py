"""Network partitions drop the right packets, and leave nothing behind once healed."""

from __future__ import annotations

import json

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients.oneoff import namespace
from citadelle.lab.faults import partitions
from citadelle.lab.wan import delay_line, netem
from citadelle.model.topology import ATTACHED
from tests.laboratory import ETCD, PG
from tests.unit import chaos_lab
from tests.unit.factory import CLUSTER

TABLES = {
    "isolation": partitions.isolation(CLUSTER.topology),
    "etcd": partitions.from_etcd(CLUSTER.topology),
    "sens unique": partitions.towards(CLUSTER.topology, "pg2"),
}
SLOWED = {
    "ligne": partitions.delayed(CLUSTER.topology, "pg1"),
    "netem": partitions.classed(CLUSTER.topology, "pg1"),
}

EVERY = TABLES | SLOWED
every_table = pytest.mark.parametrize("text", EVERY.values(), ids=EVERY)


def chain(text: str, name: str) -> str:
    """Return the rules of one chain."""
    return text.partition(f"chain {name} {{")[2].partition("}\n")[0]


@pytest.fixture
def engine(monkeypatch: pytest.MonkeyPatch) -> chaos_lab.Engine:
    """Return a fake engine, on a kernel that has netem."""
    return chaos_lab.Engine().install(monkeypatch)


@every_table
def test_loopback_is_never_cut(text: str) -> None:
    """The gateway and PostgreSQL of a cut pod still talk to each other."""
    for name, rule in namespace.LOOPBACK.items():
        assert chain(text, name).splitlines()[2].strip() == rule


def test_etcd_is_cut_in_both_directions() -> None:
    for member in ETCD:
        address = str(CLUSTER.topology.address(member, "dcs"))
        assert address in chain(TABLES["etcd"], "input")
        assert address in chain(TABLES["etcd"], "output")


@pytest.mark.parametrize("network", ATTACHED["pg"])
def test_one_way_partition_drops_only_outgoing_packets(network: str) -> None:
    """Packets to the replica are dropped on every network, and packets from it still arrive."""
    address = str(CLUSTER.topology.address("pg2", network))

    assert address in chain(TABLES["sens unique"], "output")
    assert "drop" not in chain(TABLES["sens unique"], "input")


def test_partition_is_recorded_before_it_is_applied(engine: chaos_lab.Engine) -> None:
    """A partition that fails halfway must be healed too."""
    engine.refused = ("run",)
    context = chaos_lab.context()

    with pytest.raises(CitadelleError):
        partitions.apply(context, "pg1", TABLES["etcd"])
    assert context.cut == {"pg1"}


def test_the_helper_has_one_right(engine: chaos_lab.Engine) -> None:
    """A helper container gets NET_ADMIN in the pod's network, so the component needs none."""
    partitions.apply(chaos_lab.context(), "pg1", TABLES["etcd"])
    argv = engine.commands[0]
    network = f"--network=container:{CLUSTER.topology.container('pg1-net')}"

    assert {network, "--rm", "--cap-drop=ALL", "--read-only"} < set(argv)
    assert [word for word in argv if word.startswith("--cap-add")] == ["--cap-add=NET_ADMIN"]


def test_a_line_of_invoke_wan_is_left_alone(
    engine: chaos_lab.Engine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node can have only one delay line, so the fault fails and says how to remove it."""
    monkeypatch.setattr(netem, "available", lambda _image: False)
    engine.lines["wan"] = [delay_line.name(CLUSTER.topology, "pg2")]

    with pytest.raises(CitadelleError, match="invoke wan --off"):
        partitions.slow(chaos_lab.context(), "pg2", "pg1")
    assert not any("--detach" in argv for argv in engine.commands)


def test_netem_delays_what_leaves_for_the_primary(engine: chaos_lab.Engine) -> None:
    """The delay is applied in a traffic class of the fault's own."""
    engine.said["addr"] = addresses("pg2")
    partitions.slow(chaos_lab.context(), "pg2", "pg1")
    batch = engine.inputs[-1]

    assert "netem limit 20000 delay 100000us 20000us" in batch
    assert all(partitions.CLASS in line_ for line_ in batch.splitlines()[1:3])


def addresses(node: str) -> str:
    """Return what `ip -json addr` says inside a node."""
    rows = [
        {
            "ifname": f"eth{number}",
            "addr_info": [{"local": str(CLUSTER.topology.address(node, network))}],
        }
        for number, network in enumerate(ATTACHED["pg"])
    ]
    return json.dumps(rows)


def test_heals_every_cut_and_no_other(engine: chaos_lab.Engine) -> None:
    """The fault's table and qdisc are removed, and the qdisc of `invoke wan` stays."""
    engine.said["qdisc"] = json.dumps(
        [{"dev": "eth7", "handle": "c4a:"}, {"dev": "eth8", "handle": "c17:"}]
    )
    context = chaos_lab.context()
    context.cut = {"pg1", "etcd2"}
    partitions.heal(context)

    assert engine.inputs.count(partitions.CLEAR) == len(context.cut)
    assert engine.inputs[-1] == "qdisc del dev eth7 root\n"
    assert not any(
        f"-{node}" in word for argv in engine.commands for word in argv for node in PG[1:]
    )


def test_a_dead_container_has_no_cut(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its namespace is gone, and the rules with it."""
    engine = chaos_lab.Engine(haproxy1="exited").install(monkeypatch)
    context = chaos_lab.context()
    context.cut = {"haproxy1"}
    partitions.heal(context)

    assert engine.commands == []
