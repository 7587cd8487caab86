"""Test that ``.env.example`` is complete, and that ``invoke env`` makes a private ``.env``."""

from __future__ import annotations

import re
from io import StringIO
from pathlib import Path

import pytest
from dotenv import dotenv_values

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.env import env_file
from citadelle.model.parsing import passwords
from citadelle.model.settings import FIELDS
from citadelle.model.validation import inventory_rules
from tests.laboratory import NODES

EXAMPLE = env.EXAMPLE.read_text(encoding="utf-8")
SECRETS = [name for name, field in FIELDS.items() if field.metadata["kind"] == "secret"]
# Words that hardly any French sentence does without.
FRENCH = re.compile(r"\b(le|la|les|de|des|du|d'|l'|un|une|et|par|au|en|ou|entre)\b|[éèàêç]", re.I)


@pytest.fixture
def home(tmp_path: Path) -> Home:
    """Return a home with nothing in it, not even its directory."""
    return Home(tmp_path / "home")


def filled(**overrides: str) -> dict[str, str | None]:
    """Return the variables of a filled example, as any reader of .env sees them."""
    text = env.fill_example(EXAMPLE, overrides)
    return dotenv_values(stream=StringIO(text), interpolate=False)


def comment_above(name: str) -> str:
    """Return the comments of a variable's paragraph, before it; section rules do not count."""
    before, _, _ = EXAMPLE.partition(f"\n{name}=")
    paragraph = before.rpartition("\n\n")[2].splitlines()
    return "\n".join(line for line in paragraph if re.match(r"# (?!---)", line))


def test_example_lists_the_settings_in_order() -> None:
    """The documentation of the variables is the list of the variables."""
    assert list(dotenv_values(env.EXAMPLE)) == list(FIELDS)


@pytest.mark.parametrize("name", FIELDS)
def test_variable_has_a_french_comment(name: str) -> None:
    """No variable stands without an explanation for operators."""
    assert FRENCH.search(comment_above(name))


@pytest.mark.parametrize("name", SECRETS)
def test_example_holds_no_secret(name: str) -> None:
    """A secret in the example would be everybody's."""
    assert env.defaults()[name] == ""


def test_base_image_is_pinned() -> None:
    """A name alone is whatever a registry answers to it: the base of every image."""
    assert "@sha256:" in env.defaults()["BASE_IMAGE"]


def test_created_file_is_private(home: Home) -> None:
    """No other account reads the secrets."""
    env.create(home)

    assert home.env_file.stat().st_mode & 0o777 == 0o600


def test_existing_file_is_never_touched(home: Home) -> None:
    """Its secrets are those of a living cluster."""
    home.path.mkdir()
    home.env_file.write_text("A=1\n")

    assert (env.create(home), home.env_file.read_text()) == (False, "A=1\n")


def test_no_partial_file_remains(home: Home) -> None:
    """Nor does one of an interrupted run stand in the way."""
    home.path.mkdir()
    (home.path / ".env.partial").write_text("reste")
    env.create(home)

    assert [path.name for path in home.path.iterdir()] == [".env"]


def test_filled_examples_are_the_laboratory(home: Home) -> None:
    """``invoke env`` alone gives a usable cluster, without a word of warning."""
    env.create(home)
    env.create_inventory(home)
    found = Cluster.load(home).topology

    assert found.nodes == NODES
    assert list(inventory_rules.warnings(found)) == []


def test_secrets_are_distinct() -> None:
    """One draw each, another one each time."""
    drawn = [values[name] for values in (filled(), filled()) for name in SECRETS]

    assert len(set(drawn)) == 2 * len(SECRETS)


@pytest.mark.parametrize("name", SECRETS)
def test_secret_is_long_and_safe(name: str) -> None:
    """Twenty letters at least, none that needs quoting."""
    value = filled()[name] or ""

    assert len(value) >= passwords.MIN_LENGTH
    assert passwords.PLAIN.fullmatch(value)


def test_overrides_stand_in_place() -> None:
    """A test cluster changes some lines; comments and order stay."""
    text = env.fill_example(EXAMPLE, {"PG_PORT": "5433", "APP_PASSWORD": "fictif"})
    changed = [
        new
        for old, new in zip(EXAMPLE.splitlines(), text.splitlines(), strict=True)
        if old != new and new.partition("=")[0] not in {*SECRETS} - {"APP_PASSWORD"}
    ]

    assert changed == ["PG_PORT=5433", "APP_PASSWORD=fictif"]


# --- A file of an older version ------------------------------------------------------------------


def older(home: Home, *without: str, end: str = "\n") -> str:
    """Write a valid ``.env`` that lacks some variables; return its text."""
    lines = env.fill_example(EXAMPLE, {}).splitlines()
    text = "\n".join(line for line in lines if line.partition("=")[0] not in without) + end
    home.path.mkdir()
    home.env_file.write_text(text)
    home.env_file.chmod(0o600)
    return text


def test_missing_variables_are_added(home: Home) -> None:
    """After ``invoke env``, an older file is one that every command takes."""
    older(home, "POOLING", "ETCD_ROOT_PASSWORD")

    assert env.migrate(home) == (["ETCD_ROOT_PASSWORD", "POOLING"], [])
    assert env_file.load(home.env_file).pooling == env.defaults()["POOLING"]


@pytest.mark.parametrize("end", ["\n", ""])
def test_what_was_there_stays(home: Home, end: str) -> None:
    """The older text, to the letter, then what was added; a last line without an end gets one."""
    text = older(home, "POOLING", end=end)
    env.migrate(home)

    assert home.env_file.read_text().startswith(text + ("" if end else "\n") + env.ADDED)


def test_added_variable_is_explained(home: Home) -> None:
    """The comments of its paragraph come with it, a section's rule and its neighbours do not."""
    older(home, "ETCD_PATRONI_PASSWORD")
    env.migrate(home)
    added = home.env_file.read_text().partition(env.ADDED)[2].splitlines()

    assert [line[:22] for line in added] == ["# etcd : utilisateur r", "ETCD_PATRONI_PASSWORD="]


@pytest.mark.parametrize("mode", [0o600, 0o700])
def test_mode_is_kept(home: Home, mode: int) -> None:
    """Whoever made it private keeps it so."""
    older(home, "POOLING")
    home.env_file.chmod(mode)
    env.migrate(home)

    assert home.env_file.stat().st_mode & 0o777 == mode


def test_complete_file_is_left_alone(home: Home) -> None:
    """Nothing is added twice."""
    text = older(home)

    assert (env.migrate(home), home.env_file.read_text()) == (([], []), text)


def test_unreadable_line_is_refused_before_anything_is_added(home: Home) -> None:
    """What such a line was meant to be, nobody knows: perhaps the variable that seems absent."""
    text = older(home, "POOLING", end="\nPOOLING strict\n")
    with pytest.raises(CitadelleError, match="illisible"):
        env.migrate(home)

    assert home.env_file.read_text() == text


def test_file_open_to_others_is_refused(home: Home) -> None:
    """No secret is added where others read."""
    older(home, "POOLING")
    home.env_file.chmod(0o644)
    with pytest.raises(CitadelleError, match="chmod 600"):
        env.migrate(home)


# --- What moved to machines.yml ------------------------------------------------------------------

OLD = """
# Le premier est le centre préféré.
DATACENTERS=paris,lyon
PG1_DC = paris
export PG1_PRIORITY=70
PG3_DC=lyon
ETCD3_DC=lyon
HAPROXY2_DC=lyon
PGBOUNCER2_DC=lyon
# Un service de l'ancienne version.
FENCER=oui
HAPROXY1_RW_PUBLISHED_PORT=6000
HAPROXY2_RW_PUBLISHED_PORT=6010
"""


def moved(home: Home) -> Cluster:
    """Bring a file of before machines.yml up to date, and load what it describes."""
    sites = "".join(f"{node.upper()}_DC=paris\n" for node in ("etcd1", "etcd2", "pg2"))
    sites += "HAPROXY1_DC=paris\nPGBOUNCER1_DC=paris\n"
    older(home, "HAPROXY_RW_PUBLISHED_PORTS", end=f"\n{OLD}{sites}")
    env.migrate(home)
    return Cluster.load(home)


def test_places_move_with_their_values(home: Home) -> None:
    """The cluster that ran is the one that is described afterwards."""
    found = moved(home).topology

    assert found.inventory.datacenters == ("paris", "lyon")
    assert (found.datacenter("pg3"), found.priority("pg1")) == ("lyon", 70)
    assert found.endpoint("rw", "haproxy2").port == 6010


def test_default_that_nobody_chose_is_today_s(home: Home) -> None:
    """It counted what came by one load balancer, not by both."""
    older(home, "HAPROXY_CLIENTS_PER_ADDRESS", end=f"\nHAPROXY_CLIENTS_PER_ADDRESS=50\n{OLD}")
    env.migrate(home)

    assert re.findall("HAPROXY_CLIENTS_PER_ADDRESS=.*", home.env_file.read_text()) == [
        "HAPROXY_CLIENTS_PER_ADDRESS=0"
    ]


def test_what_moved_leaves_with_its_comments(home: Home) -> None:
    """A fact has one place."""
    moved(home)
    left = home.env_file.read_text()

    assert [
        w for w in ("DATACENTERS", "_DC", "FENCER", "ancienne", "Le premier") if w in left
    ] == []


def test_existing_places_are_never_touched(home: Home) -> None:
    """Who has a machines.yml has said where things are."""
    home.path.mkdir()
    home.machines.write_text("le mien")

    assert (env.create_inventory(home), home.machines.read_text()) == (False, "le mien")
