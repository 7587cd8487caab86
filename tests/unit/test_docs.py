"""Test that the documentation agrees with the tables in the code."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator
from itertools import product
from pathlib import Path

import pytest

from citadelle.audit import deviations, limits
from citadelle.audit.controls import CONTROLS
from citadelle.audit.inspection import privileges
from citadelle.base.workspace import ROOT
from citadelle.model.env import defaults
from citadelle.model.network.flows import FLOWS, LOOKUPS, WATCH_PAIR_FLOWS
from citadelle.model.network.listeners import LISTENERS, WATCH_PAIR_LISTENERS, Listener
from citadelle.model.settings import FROZEN
from citadelle.model.topology.credentials import CREDENTIALS, PASSWORD_LISTENERS
from tasks import namespace
from tests.unit import factory

TEST_INDEX = ROOT / "tests" / "security" / "README.md"
PAGES = sorted([TEST_INDEX, *ROOT.glob("*.md"), *(ROOT / "docs").glob("*.md")])
SECURITY = ROOT / "docs" / "securite.md"
CONTRIBUTING = ROOT / "CONTRIBUTING.md"
ALERTS = ROOT / "config" / "watch" / "alertes.yml.j2"
NOT_COVERED = "Ce qui n'est PAS couvert"
# `SDE-NT-35` is a document of ANSSI, not a control.
IDENTIFIER = r"(?<![\w-])[A-Z]{2}-\d{2}(?!\d)"
LINK = re.compile(r"\]\(([^)\s]+)\)")
PRINTED_LINK = re.compile(r"\b(docs/[a-z-]+\.md)(?:#([\w-]+))?")
SESSION = re.compile(r"^def ([a-z]\w*)\(session", re.MULTILINE)
KNOWN = {control.identifier for control in CONTROLS}
LIMITS = {name for name in limits.LIMITS if name.startswith("LI-")}
TOPOLOGY = factory.topology()

every_page = pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)


def text(page: Path) -> str:
    """Return the Markdown source of a page."""
    return page.read_text(encoding="utf-8")


def section(page: Path, heading: str) -> str:
    """Return what follows a heading, up to the next one."""
    return re.split(r"^#+ ", text(page).partition(f"# {heading}\n")[2], maxsplit=1, flags=re.M)[0]


def table(page: Path, heading: str) -> list[tuple[str, ...]]:
    """Return the cells of the first table below a heading, without its own head."""
    found: list[tuple[str, ...]] = []
    for line in section(page, heading).splitlines():
        if line.startswith("|"):
            found.append(tuple(cell.strip() for cell in line.strip("|").split("|")))
        elif found:
            break
    return found[2:]


def anchors(page: Path) -> dict[str, str]:
    """Return a page's headings by their anchors, as forges make them."""
    titles = re.findall(r"^#+ (.+)$", text(page), re.M)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-"): title for title in titles}


def linked_text(page: Path, anchor: str) -> str:
    """Return the section that a link names, or the whole page without an anchor."""
    return section(page, anchors(page)[anchor]) if anchor else text(page)


def identifiers(words: str) -> Iterator[str]:
    """Yield the controls that a text names, those within « XX-01 à XX-09 » too."""
    for first, last in re.findall(rf"({IDENTIFIER})(?: à ({IDENTIFIER}))?", words):
        for number in range(int(first[3:]), int((last or first)[3:]) + 1):
            yield f"{first[:3]}{number:02}"


@every_page
def test_links_resolve(page: Path) -> None:
    for link in LINK.findall(text(page)):
        if not link.startswith("http"):
            name, _, anchor = link.partition("#")
            target = page.parent / name if name else page
            assert target.is_file(), link
            assert not anchor or anchor in anchors(target), link


@every_page
def test_quoted_tests_exist(page: Path) -> None:
    """A file named without its folder is in tests/security, as its index says."""
    for name in re.findall(r"`((?:tests/)?[\w/]*test_\w+\.py|tests/[\w/]*)`", text(page)):
        assert (ROOT / name if "/" in name else ROOT / "tests" / "security" / name).exists(), name


@every_page
def test_quoted_controls_exist(page: Path) -> None:
    assert set(identifiers(text(page))) - KNOWN == set()


@pytest.mark.parametrize("page", [*PAGES, ALERTS], ids=lambda page: page.name)
def test_quoted_commands_exist(page: Path) -> None:
    tasks = {name for row in namespace.task_names.items() for name in (row[0], *row[1])}
    sessions = set(SESSION.findall(text(ROOT / "noxfile.py")))
    quoted = " ".join(re.findall(r"\bnox -s ([a-z0-9_]+(?: [a-z0-9_]+)*)", text(page)))

    assert set(re.findall(r"\binvoke ([a-z]+(?:\.[a-z]+)?)", text(page))) - tasks == set()
    assert set(quoted.split()) - sessions == set()


def test_recipes_name_files_that_exist() -> None:
    """A recipe is followed path by path, so a moved file must be renamed there too."""
    recipes = text(CONTRIBUTING).partition("\n## Recipes\n")[2].partition("\n## ")[0]
    paths = re.findall(r"`(\w+/[\w./]+)`", recipes)

    assert paths
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_index_lists_every_page() -> None:
    pages = {page.name for page in (ROOT / "docs").glob("*.md")}

    assert pages - set(LINK.findall(text(ROOT / "docs/index.md"))) == {"index.md"}


def test_pages_and_anchors_named_by_the_product_exist() -> None:
    """Alerts, messages and comments send operators to them."""
    folders = [ROOT / name for name in ("citadelle", "config", "docker", "scripts")]
    files = [path for folder in folders for path in folder.rglob("*") if path.is_file()]
    own = [path for path in files if path != ROOT / deviations.FILE]  # that one is the operator's
    sources = [path for path in own if "__pycache__" not in path.parts]
    sources += [ROOT / ".env.example", ROOT / "machines.example.yml"]
    named = {
        link
        for path in sources
        for link in PRINTED_LINK.findall(path.read_text(encoding="utf-8", errors="replace"))
    }

    assert ("docs/centres.md", "") in named
    for name, anchor in named:
        assert anchor in {"", *anchors(ROOT / name)}, name


def links_of_variables() -> Iterator[tuple[str, str, set[str]]]:
    """Yield each link of .env.example's comments, with the variables that its comment concerns.

    These are the variables set below the comment, and those that it names.
    """
    for block in re.findall(r"(?:^#.*\n)+(?:^\w+=.*\n)+", text(ROOT / ".env.example"), re.M):
        variables = {*re.findall(r"\w+", block)} & {*defaults()}
        for name, anchor in PRINTED_LINK.findall(block):
            yield name, anchor, variables


def test_links_of_env_example_lead_to_their_variable() -> None:
    """When a subject moves to another page, the link to the former one still resolves."""
    links = list(links_of_variables())
    astray = [
        (name, anchor, variables)
        for name, anchor, variables in links
        if not variables & {*re.findall(r"\w+", linked_text(ROOT / name, anchor))}
    ]

    assert links
    assert astray == []


def test_packages_are_listed_in_import_order() -> None:
    project = tomllib.loads(text(ROOT / "pyproject.toml"))
    contract = project["tool"]["importlinter"]["contracts"][0]
    packages = [package for layer in contract["layers"] for package in layer.split(" | ")]
    told = [row[0] for row in table(CONTRIBUTING, "The packages of `citadelle/`")]

    assert told == [f"`{package}/`" for package in packages]


@pytest.mark.parametrize("name", ["README.md", "README.fr.md", "docs/securite.md"])
def test_quoted_number_of_controls_is_current(name: str) -> None:
    quoted = re.findall(r"(\d+) (?:contrôles|controls)", text(ROOT / name))

    assert set(quoted) == {str(len(CONTROLS))}


def test_every_control_is_listed_beside_a_security_rule() -> None:
    rules = table(TEST_INDEX, "Les règles, et ce qui les vérifie")
    quoted = set(identifiers("\n".join(row[1] for row in rules)))

    assert quoted == KNOWN - LIMITS


def test_every_known_limit_is_documented() -> None:
    quoted = set(re.findall(IDENTIFIER, text(SECURITY).partition(f"# {NOT_COVERED}\n")[2]))

    assert quoted == LIMITS


def test_every_security_test_is_in_the_index() -> None:
    tests = {path.name for path in (ROOT / "tests" / "security").glob("test_*.py")}

    assert {name for name in tests if f"`{name}`" not in text(TEST_INDEX)} == set()


def test_table_of_passwords_matches_the_model() -> None:
    expected = [
        (
            f"`{row.secret}`",
            f"`{row.user}`",
            " ; ".join(PASSWORD_LISTENERS[listener] for listener in row.listeners),
            (", ".join(f"`{role}`" for role in row.holders) or "personne")
            + (f" de `{row.node_kind}`" if row.node_kind else ""),
        )
        for row in CREDENTIALS
    ]

    assert table(SECURITY, "Les secrets") == expected


def test_table_of_capabilities_matches_the_audit() -> None:
    written = {
        name: set(re.findall(r"`(\w+)`", capabilities))
        for names, _, capabilities in table(SECURITY, "Les conteneurs")
        for name in re.findall(r"`([\w-]+)`", names)
    }
    expected = {
        re.sub(r"\d", "N", row.name): row.rights.added
        for row in privileges.expected_containers(TOPOLOGY)
    }

    assert written == expected


def test_every_alert_has_its_runbook() -> None:
    """Runbooks follow the order of the rules, and begin with the severity and the delay."""
    rule = r"alert: (\w+)\n.*?for: (\d+)(\w)\n.*?gravite: (\w+)"
    found = re.findall(rule, text(ALERTS), re.DOTALL)
    units = {"s": "s", "m": "min"}
    entry = r"^### (\w+)\n\n(\w+), après (\d+ \w+)\. \S"

    assert re.findall(entry, text(ROOT / "docs" / "alertes.md"), re.M) == [
        (name, urgency.capitalize(), f"{count} {units[unit]}")
        for name, count, unit, urgency in found
    ]


def test_table_of_flows_matches_the_model() -> None:
    """Firewalls are written from this table."""
    ports = defaults()
    expected = [
        (f.source, f.target, f.network, f"`{f.port}` ({ports[f.port]})", f.encryption, f.proof)
        for f in (*FLOWS, *WATCH_PAIR_FLOWS)
    ]
    expected += [(f.source, f.target, f.network, f.port, f.encryption, f.proof) for f in LOOKUPS]
    written = [
        (*ends, *row[4:])
        for row in table(ROOT / "docs" / "flux.md", "Matrice des flux")
        for ends in product(*(cell.split(", ") for cell in row[:4]))
    ]

    assert sorted(written) == sorted(expected)


def _listener(listener: Listener) -> tuple[str, ...]:
    plane = f"`{listener.client_plane}`" if listener.client_plane else "aucune autorité"
    port = f"`{listener.port}`" + (" sur `pool`" if listener.network == "pool" else "")
    return (
        port,
        f"`{listener.server_plane}`",
        f"{plane}, {listener.client_auth}",
        str(listener.guard),
    )


def test_table_of_listening_ports_matches_the_model() -> None:
    rows = table(ROOT / "docs" / "flux.md", "Ports en écoute")
    written = [(port, *row[1:3], row[4]) for row in rows for port in row[0].split(", ")]

    assert sorted(written) == sorted(map(_listener, (*LISTENERS, *WATCH_PAIR_LISTENERS)))


def test_frozen_variables_are_documented() -> None:
    told = section(ROOT / "docs" / "parametres.md", "Valeurs figées").partition("se choisissent")[0]

    assert {*re.findall(r"`([A-Z_]+)`", told)} == {"CLUSTER_NAME", *FROZEN}


@every_page
def test_nobody_is_told_to_enter_an_unverified_bundle(page: Path) -> None:
    """Examples use absolute paths, so that a file added to a bundle cannot be executed."""
    called = re.findall(r"^\s*[$#] (.*airgap-(?:verify|install)\b.*)$", text(page), re.M)

    assert [line for line in called if not re.match(r"(python3\S* -I |sha256sum )?/", line)] == []


def test_differences_name_all_that_runs_inside_a_component():
    page, docker = (ROOT / "docs/differences.md").read_text(), ROOT / "docker"
    named = {*re.findall(r"`(\w+/(?:preload/)?[\w.-]+)`", page)} - {"dcs/etcd3.py"}
    patterns = ("**/*.c", "overrides/[a-z]*.py", "postgres/*.py", "pgbouncer/*.py")
    inside = {str(p.relative_to(docker)) for one in patterns for p in docker.glob(one)}

    assert inside - named == {"extension/announce.c"}
    for name in named:
        assert (ROOT / "docker" / name).is_file()
