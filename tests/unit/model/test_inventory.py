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
        ("[dc1,", "[Créteil,", "ligne 1 : datacenters : « Créteil » refusé : lettres sans accent"),
        ("[dc1,", "[Salle Été,", "écrivez Salle-Ete"),
        ("[dc1,", "[94,", "des chiffres seuls ne font pas un nom"),
        ("[dc1,", "[~,", "ligne 1 : datacenters : attendu"),
        ("admin@srv1", "admin@srv1 -p 2222", "attendu compte@serveur ou compte@serveur:port"),
        ("admin@srv1", "'srv1:99999'", "ligne 3 : ssh : le port « 99999 » n'est pas un nombre"),
        ("priority: 0", "priority: 1.5", "ligne 8 : pg2 : priority attendue"),
        ("priority: 0", "priority: -1", "ligne 8 : pg2 : priority attendue"),
        ("rack: a,", "rack: a, Rack: b,", "ligne 3 : rack est défini deux fois"),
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


@pytest.mark.parametrize(
    ("typed", "priority"),
    [("050", 50), ("090", 90), ("'50'", 50), ("1 000", 1000), ("0x10", 16), ("no", 0)],
)
def test_priority_is_decimal(typed: str, priority: int) -> None:
    found = inventory.parse(TWO.replace("priority: 9", f"priority: {typed}"))

    assert found.node("pg1").priority == priority


@pytest.mark.parametrize("rack", ["0", "010", "1.10", "2024-13-01", "12:30", "no", "[a, 1]"])
def test_rack_is_the_text_that_was_typed(rack: str) -> None:
    text = TWO.replace("rack: a", f"rack: {rack}").replace("srv2:", f"srv2:\n    rack: {rack}")

    assert {node.rack for node in inventory.parse(text).nodes} == {rack}


@pytest.mark.parametrize(
    ("typed", "destination"),
    [
        ("admin@srv1:2222", "ssh://admin@srv1:2222"),
        ("192.0.2.1:2222", "ssh://192.0.2.1:2222"),
        ("'[srv1]:2222'", "ssh://srv1:2222"),
        ("anne@chu.example@srv1:2222", "ssh://anne%40chu.example@srv1:2222"),
        ("ssh://admin@srv1:2222", "ssh://admin@srv1:2222"),
        ("ssh://srv1:2222", "ssh://srv1:2222"),
        ("admin@2001:db8::1", "admin@2001:db8::1"),
        ("false", ""),
    ],
)
def test_port_of_ssh_goes_into_a_uri(typed: str, destination: str) -> None:
    found = inventory.parse(TWO.replace("    address: 192", f"    ssh: {typed}\n    address: 192"))

    assert found.machine("pg2").ssh == destination


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("[dc1, remote]", "dc1, remote"),
        ("datacenter: remote", "Datacenter: « remote »"),
        ("datacenter: remote", "<<: {datacenter: remote}"),
    ],
)
def test_spellings_of_databases_yml_are_accepted(old: str, new: str) -> None:
    assert inventory.parse(TWO.replace(old, new)) == inventory.parse(TWO)
