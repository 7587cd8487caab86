"""Test that docs/exigences.md names what exists, and gives a machines.yml that is accepted.

test_docs.py checks its links, tasks, Nox sessions and audit controls, as on every page.
"""

from __future__ import annotations

import re
import shlex

import pytest

from citadelle.base.workspace import ROOT
from citadelle.lab.verify.stages import FOLDERS
from citadelle.model.cluster import validated_topology
from citadelle.model.env import defaults, env_file
from citadelle.model.topology import Topology, inventory
from citadelle.model.validation import inventory_rules
from tasks import namespace
from tests.unit import factory

PAGE = (ROOT / "docs" / "exigences.md").read_text(encoding="utf-8")
QUOTED = sorted({*re.findall(r"`([^`\n]+)`", PAGE)})
SOURCE = re.compile(r"(citadelle|config|docker|scripts|tests)/|noxfile|\S*\.example")
PATHS = [words.split()[0] for words in QUOTED if SOURCE.match(words)]
VARIABLES = [words for words in QUOTED if re.fullmatch(r"[A-Z_]+(=\w+)?", words)]
SELECTIONS = [words for words in QUOTED if words.startswith("nox ") and " -k " in words]
WITH_OPTIONS = [words for words in QUOTED if words.startswith("invoke ") and " --" in words]


@pytest.fixture(scope="module")
def topology() -> Topology:
    """The page's machines.yml, validated with the values of .env.example."""
    [machines] = re.findall(r"^```yaml\n(.*?)^```$", PAGE, re.M | re.DOTALL)
    secrets = {name: factory.env()[name] for name in factory.topology().settings.secrets()}
    return validated_topology(env_file.parse({**defaults(), **secrets}), inventory.parse(machines))


def test_page_quotes_something_of_each_kind() -> None:
    """With an empty list, a test below would only be skipped."""
    assert all((PATHS, VARIABLES, SELECTIONS, WITH_OPTIONS))


@pytest.mark.parametrize("path", PATHS)
def test_file_exists(path: str) -> None:
    assert (ROOT / path).exists()


@pytest.mark.parametrize("quoted", VARIABLES)
def test_variable_exists_and_takes_its_value(quoted: str) -> None:
    name, _, value = quoted.partition("=")

    assert name in defaults()
    if value:
        assert getattr(factory.topology(**{name: value}).settings, name.lower()) == value


@pytest.mark.parametrize("quoted", ["POOLING", "CANCEL_REQUESTS", "PGBOUNCER_CLIENT_ADDRESS"])
def test_default_is_the_one_described(quoted: str) -> None:
    assert f"Avec `{quoted}={defaults()[quoted]}`" in PAGE


@pytest.mark.parametrize("command", SELECTIONS)
def test_selection_names_tests_of_its_session(command: str) -> None:
    """A renamed test would silently leave an expression that has an ``or``."""
    words = shlex.split(command)
    modules = list((ROOT / "tests" / FOLDERS.get(words[2], words[2])).rglob("test_*.py"))
    sources = "\n".join(module.read_text(encoding="utf-8") for module in modules)
    names = [module.stem for module in modules] + re.findall(r"^def (test_\w+)", sources, re.M)

    for keyword in words[words.index("-k") + 1].split(" or "):
        assert any(keyword in name for name in names), keyword


@pytest.mark.parametrize("command", WITH_OPTIONS)
def test_task_has_its_options(command: str) -> None:
    [task] = [one for one in namespace.to_contexts() if one.name == command.split()[1]]

    assert [flag for flag in re.findall(r"--[\w-]+", command) if flag not in task.flags] == []


def test_inventory_draws_no_warning(topology: Topology) -> None:
    assert list(inventory_rules.warnings(topology)) == []


def test_etcd_has_three_servers_to_itself(topology: Topology) -> None:
    own = {topology.machine(node).name for node in topology.etcd}
    others = {topology.machine(node).name for node in topology.nodes if node not in topology.etcd}

    assert (len(own), len(topology.pg), own & others) == (3, 3, set())


def test_preferred_site_keeps_its_entrances_without_one_server(topology: Topology) -> None:
    servers = {topology.machine(node).name for node in topology.pg if not topology.is_remote(node)}

    assert len(servers) == 2
    for nodes in (topology.haproxy, topology.pgbouncer):
        assert servers <= {topology.machine(node).name for node in nodes}
