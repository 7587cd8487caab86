"""Provide ``build/compose.yaml`` as compose reads it, with the values of factory's cluster."""

from __future__ import annotations

import re
from string import Template
from typing import Any

import yaml

from citadelle.deploy import compose
from tests.laboratory import CONTAINERS, ETCD, PG
from tests.unit import factory

TOPOLOGY = factory.topology(BIND_ADDRESS="192.0.2.7")
SOURCE = compose.file(TOPOLOGY, {c.name: f"empreinte-{c.name}" for c in CONTAINERS})
VALUES = compose.values(
    TOPOLOGY, "0123456789abcdef", dict.fromkeys(compose.TAG_VARIABLES.values(), "etiquette")
)
VARIABLES = set(re.findall(r"\$\{(\w+)\}", SOURCE))
WITH_DATA = (*ETCD, *PG, "watch1")
WITH_LOG = (*PG, *(f"{node}-log" for node in PG))


def composed() -> dict[str, Any]:
    """Return the file's content; KeyError when it uses a variable that has no value."""
    found: dict[str, Any] = yaml.safe_load(Template(SOURCE).substitute(VALUES))
    return found


SERVICES: dict[str, dict[str, Any]] = composed()["services"]
