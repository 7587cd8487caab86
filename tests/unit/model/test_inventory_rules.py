"""Test that ``machines.yml`` refuses contradictory placements and warns of unwise ones."""

from __future__ import annotations

import re
from typing import Any

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.model.cluster import validated_topology
from citadelle.model.env import env_file
from citadelle.model.topology import inventory
from citadelle.model.validation import inventory_rules
from tests.laboratory import PG
from tests.several import SEVERAL
from tests.unit import factory
from tests.unit.env_files import refusal

# This is the layout of docs/failover.md, with one etcd in each of three sites.
THREE = {
    "datacenters": ["dc1", "dc2", "temoin"],
    "etcd2": {"datacenter": "dc2"},
    "etcd3": {"datacenter": "temoin"},
}
# In these overrides, a mapping adds a node to the default cluster and None removes one.
MORE = {"datacenter": "dc1"}
FIVE = {"etcd4": MORE, "etcd5": MORE}
ALONE: dict[str, Any] = {"etcd2": None, "etcd3": None}


@pytest.mark.parametrize(
    ("overrides", "reason"),
    [
        ({"datacenters": ["dc1", "dc2", "dc2"]}, "datacenters nomme dc2 2 fois"),
        (
            {"datacenters": ["dc1", "dc2", "dc3"]},
            "datacenters nomme dc3, où aucun nœud ne se trouve",
        ),
        (
            factory.ONE_SITE | {"datacenters": ["dc1", "dc2"]},
            "datacenters nomme dc2, où aucun nœud ne se trouve",
        ),
        (
            {"datacenters": ["dc1", "dc2", "c", "d"]}
            | {"haproxy2": {"datacenter": "c"}, "pgbouncer2": {"datacenter": "d"}},
            "datacenters compte 4 centres, 3 au plus",
        ),
        (
            {"etcd2": {"datacenter": "dc2"}},
            "dc2 a la majorité d'etcd (2 sur 3, etcd2, etcd3) : la perte de ce site ou du "
            "lien arrêterait dc1",
        ),
        (
            {"etcd1": {"datacenter": "dc2"}, "etcd2": {"datacenter": "dc2"}},
            "dc2 a la majorité d'etcd (3 sur 3",
        ),
        (THREE | {"etcd2": {"datacenter": "temoin"}}, "temoin a la majorité d'etcd (2 sur 3"),
        (
            {"pg1": {"datacenter": "dc2"}, "pg2": {"datacenter": "dc2"}},
            "aucun PostgreSQL dans dc1, le centre préféré, où vit le primaire",
        ),
        (
            {"pg2": {"datacenter": "dc2", "priority": 20}},
            "un seul PostgreSQL dans dc1 : placez-y un second",
        ),
        (
            {node: {"priority": 0} for node in PG},
            "priority de pg1, pg2, pg3 : 0, personne",
        ),
        (
            {"pg1": {"priority": 0}, "pg2": {"priority": 0}},
            "aucun nœud de dc1 n'est promouvable (priority: 0)",
        ),
        (
            {"pg2": {"priority": 0}},
            "seul pg1 est promouvable parmi les nœuds synchrones : personne ne prendrait sa suite "
            "(priority: 0, REMOTE_REPLICATION=asynchrone)",
        ),
        (
            {"pg2": {"priority": 0}, "pg3": {"priority": 0}, "REMOTE_REPLICATION": "secours"},
            "seul pg1 est promouvable parmi les nœuds synchrones",
        ),
        (
            {
                "pg2": {"datacenter": "dc2", "priority": 0},
                "pg3": {"priority": 0},
                "REMOTE_REPLICATION": "synchrone",
            },
            "seul pg1 est promouvable parmi les nœuds synchrones",
        ),
        (
            {"pg3": {"priority": 100}},
            "priority de pg3 = 100 (dc2) doit être inférieure à celle de pg1 = 100 (dc1)",
        ),
        (
            {"pg2": {"priority": 5}, "REMOTE_REPLICATION": "synchrone"},
            "priority de pg3 = 10 (dc2) doit être inférieure à celle de pg2 = 5 (dc1)",
        ),
        (FIVE | {"etcd1": None}, "4 etcd, il en faut 1, 3 ou 5"),
        ({"pg2": None, "pg3": None}, "1 PostgreSQL, il en faut de 2 à 9"),
        ({"haproxy1": None, "haproxy2": None}, "0 HAProxy, il en faut de 1 à 8"),
        (
            FIVE | {node: {"datacenter": "dc2"} for node in ("etcd2", "etcd3", "etcd5")},
            "dc2 a la majorité d'etcd (3 sur 5, etcd2, etcd3, etcd5)",
        ),
        (ALONE | {"etcd1": {"datacenter": "dc2"}}, "dc2 a la majorité d'etcd (1 sur 1, etcd1)"),
    ],
)
def test_contradiction_is_refused(overrides: dict[str, Any], reason: str) -> None:
    """The error is a single line, with the line number and the reason."""
    [line] = refusal(**overrides).splitlines()

    assert re.match(r"machines\.yml, ligne \d+ : " + re.escape(reason), line), line


@pytest.mark.parametrize(
    ("before", "after", "reason"),
    [
        ("ssh: srv2, ", "ssh: srv1, ", "ligne 6 : srv2 : même « ssh » que srv1"),
        ("ssh: srv1, ", "", "ligne 6 : srv2 : sans « ssh », comme srv1"),
    ],
)
def test_two_machines_cannot_be_the_same_host(before: str, after: str, reason: str) -> None:
    """Two entries for the same host would remove each other's containers."""
    text = SEVERAL.replace(before, after)
    if not after:
        text = text.replace("ssh: srv2, ", "")
    with pytest.raises(CitadelleError) as refused:
        validated_topology(env_file.parse(factory.env()), inventory.parse(text))

    assert reason in str(refused.value)


def test_machine_publishes_each_port_once() -> None:
    """If PostgreSQL and PgBouncer both published 5432, one of them would not start."""
    settings = env_file.parse(factory.env(PG_PORT="5432", PGBOUNCER_PORT="5432"))
    with pytest.raises(CitadelleError) as refused:
        validated_topology(settings, inventory.parse(SEVERAL))

    assert str(refused.value) == (
        ".env : PG_PORT et PGBOUNCER_PORT = 5432, tous deux publiés par srv1\n"
        ".env : PG_PORT et PGBOUNCER_PORT = 5432, tous deux publiés par srv3"
    )


def test_entrance_without_a_port_is_refused() -> None:
    """A third load balancer needs a third port in each list of .env."""
    found = refusal(haproxy3=MORE).splitlines()

    assert found[0] == (
        ".env : HAPROXY_RW_PUBLISHED_PORTS a 2 ports pour 3 HAProxy sur laboratoire : ajoutez-en"
    )
    assert len(found) == 3


@pytest.mark.parametrize(
    "changes",
    [
        FIVE | {f"pg{n}": MORE | {"priority": 90} for n in range(4, 10)},
        {"etcd2": None, "etcd3": None, "pg3": None, "haproxy2": None, "pgbouncer2": None}
        | {"datacenters": ["dc1"], "backup1": None, "watch1": None},
    ],
    ids=["5 etcd, 9 PostgreSQL", "1 etcd, 2 PostgreSQL"],
)
def test_extremes_are_accepted(changes: dict[str, Any]) -> None:
    found = factory.topology(**changes)

    assert (len(found.etcd), len(found.pg)) in {(5, 9), (1, 2)}


@pytest.mark.parametrize(
    ("overrides", "words"),
    [
        (
            FIVE | {"etcd5": {"datacenter": "dc2"}},
            ["2 membres d'etcd hors de dc1, sans la majorité"],
        ),
        (ALONE, ["un seul etcd", "dc2 a un PostgreSQL et aucun etcd"]),
        ({"etcd3": {"datacenter": "dc1"}}, ["dc2 a un PostgreSQL et aucun etcd"]),
        (
            THREE | {"etcd2": {"datacenter": "dc1"}},
            ["dc2 a un PostgreSQL et aucun etcd", "trois centres, mais dc1 a la majorité d'etcd"],
        ),
        (THREE, ["trois centres et REMOTE_REPLICATION=asynchrone"]),
        (
            THREE | {"REMOTE_REPLICATION": "secours"},
            ["trois centres et REMOTE_REPLICATION=secours"],
        ),
        (
            {"pg2": {"priority": 0}, "REMOTE_REPLICATION": "secours"},
            ["pg1 est seul promouvable dans dc1"],
        ),
        (
            {"pg2": {"datacenter": "dc2", "priority": 20}, "REMOTE_REPLICATION": "secours"},
            ["pg1 est seul promouvable dans dc1"],
        ),
        ({"pgbouncer2": {"datacenter": "dc1"}}, ["dc2 a un PostgreSQL et aucun PgBouncer"]),
        (
            {"haproxy2": {"datacenter": "dc1"}},
            ["dc2 a un PostgreSQL et aucun HAProxy", "dc2 a un PgBouncer et aucun HAProxy"],
        ),
        (
            {"haproxy1": {"datacenter": "dc2"}, "pgbouncer1": {"datacenter": "dc2"}},
            ["dc1 a un PostgreSQL et aucun HAProxy", "dc1 a un PostgreSQL et aucun PgBouncer"],
        ),
        (
            {"REMOTE_REPLICATION": "synchrone"},
            ["REMOTE_REPLICATION=synchrone : chaque commit attend le lien"],
        ),
        (
            THREE | {"REMOTE_REPLICATION": "synchrone", "SYNCHRONOUS_STRICT": "oui"},
            ["trois centres et un seul PostgreSQL hors de dc1", "REMOTE_REPLICATION=synchrone"],
        ),
        (
            THREE | {"REMOTE_REPLICATION": "synchrone", "SYNCHRONOUS_STRICT": "non"},
            ["REMOTE_REPLICATION=synchrone : chaque commit attend le lien"],
        ),
    ],
)
def test_unwise_choice_is_told(overrides: dict[str, Any], words: list[str]) -> None:
    """The layout is accepted, with a warning that explains its drawback."""
    found = list(inventory_rules.warnings(factory.topology(**overrides)))

    assert len(found) == len(words)
    assert all(line.startswith(word) for line, word in zip(found, words, strict=True))


@pytest.mark.parametrize(
    "overrides",
    [
        {},
        {"REMOTE_REPLICATION": "secours"},
        {"pg3": {"priority": 0}},
        {"pg3": {"datacenter": "dc1", "priority": 0}},
        factory.ONE_SITE,
    ],
)
def test_ordinary_choice_is_silent(overrides: dict[str, Any]) -> None:
    """Operators stop reading a warning that always appears."""
    assert list(inventory_rules.warnings(factory.topology(**overrides))) == []
