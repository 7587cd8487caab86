"""Test how ``machines.yml`` is parsed, and that each error gives its line."""

from __future__ import annotations

from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model import env
from citadelle.model.topology import inventory
from citadelle.model.topology.inventory import Machine

EXAMPLE = env.MACHINES.read_text(encoding="utf-8")
TWO = """datacenters: [dc1, remote]
machines:
  srv1: {ssh: admin@srv1, address: 192.0.2.1, datacenter: dc1, rack: a, nodes: {pg1: {priority: 9}}}
  srv2:
    address: 192.0.2.2
    datacenter: remote
    nodes:
      pg2: {priority: 0}
      etcd2:
"""


def test_node_inherits_from_its_machine() -> None:
    """A node inherits the datacentre and the rack, which defaults to the machine's name."""
    found = inventory.parse(TWO)
    seen = {n.name: (n.machine, n.datacenter, n.rack, n.priority) for n in found.nodes}

    assert seen["pg1"] == ("srv1", "dc1", "a", 9)
    assert seen["etcd2"] == ("srv2", "remote", "srv2", 0)
    assert found.machine("pg1") == Machine("srv1", "admin@srv1", "192.0.2.1", 3)


def test_nodes_are_in_their_own_order() -> None:
    """The file's order must not decide which node of a kind clients try first."""
    assert [node.name for node in inventory.parse(TWO).nodes] == ["etcd2", "pg1", "pg2"]


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("[dc1, remote]", "", "ligne 1 : datacenters : attendu, [dc1, remote]"),
        ("datacenter: remote", "datacenter: lune", "lune » inconnu (connus : dc1, remote)"),
        ("pg2: {priority: 0}", "pg2:", "ligne 8 : pg2 : priority attendue, de 0"),
        ("pg2: {priority: 0}", "pg2: {priority: haute}", "ligne 8 : pg2 : priority attendue"),
        ("pg2: {priority: 0}", "pg2: 0", "ligne 8 : pg2 : des lignes « nom: … » attendues"),
        ("pg2: {priority: 0}", "pg10: {priority: 0}", "ligne 8 : « pg10 » : attendu etcd, pg"),
        ("pg2: {priority: 0}", "redis1:", "ligne 8 : « redis1 » : attendu etcd, pg"),
        ("pg2: {priority: 0}", "pg1: {priority: 0}", "ligne 8 : pg1 est déjà sur srv1"),
        ("etcd2:", "etcd2: {priority: 1}", "ligne 9 : clé inconnue priority (connues : data"),
        ("etcd2:", "pg2: {priority: 1}", "ligne 9 : pg2 est défini deux fois"),
        (
            "    address: 192.0.2.2",
            "    adress: 192.0.2.2",
            "ligne 5 : clé inconnue adress (voulez",
        ),
        ("192.0.2.2", "192.0.2.256", "ligne 5 : address : « 192.0.2.256 » n'est pas une IPv4"),
        ("admin@srv1", "-oProxyCommand=x", "ligne 3 : ssh : « -oProxyCommand=x » n'est pas une"),
        ("srv2:", "srv 2:", "ligne 4 : « srv 2 » n'est pas un nom de machine"),
        ("nodes:\n", "nodes: [\n", "YAML illisible"),
        ("remote]", "remote\0]", "ligne 1 : YAML illisible"),
        (TWO.partition("machines:")[2], " {}\n", "ligne 2 : machines : des lignes « nom: … »"),
    ],
)
def test_mistake_is_refused_at_its_line(old: str, new: str, reason: str) -> None:
    assert old in TWO
    with pytest.raises(CitadelleError) as refused:
        inventory.parse(TWO.replace(old, new))

    assert reason in str(refused.value)
    assert str(refused.value).startswith("machines.yml, ligne ")


def test_absent_file_says_what_to_do(tmp_path: Path) -> None:
    """An older checkout has no machines.yml."""
    with pytest.raises(CitadelleError, match=r"machines\.yml absent : lancez « invoke env »"):
        inventory.load(Home(tmp_path).machines)


def test_filled_example_keeps_its_comments() -> None:
    """Only the values that were asked for change."""
    changes = {"datacenters": ["a", "b"], "pg1": {"priority": 7}, "pg2": None, "pg4": {"rack": "d"}}
    old, new = EXAMPLE.splitlines(), inventory.fill_example(EXAMPLE, changes).splitlines()

    assert [line for line in new if line not in old] == [
        "datacenters: [a, b]",
        "      pg1: {datacenter: dc1, rack: a, priority: 7}",
        "      pg4: {rack: d}",
    ]
    assert len(new) == len(old)
