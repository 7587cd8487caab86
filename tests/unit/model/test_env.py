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
from citadelle.model.env import env_file, env_lines, migration
from citadelle.model.parsing import passwords
from citadelle.model.settings import FIELDS
from citadelle.model.validation import inventory_rules
from tests.laboratory import NODES

EXAMPLE = env.EXAMPLE.read_text(encoding="utf-8")
SECRETS = [name for name, field in FIELDS.items() if field.metadata["kind"] == "secret"]
# Almost every French sentence has one of these words or accents.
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
    """Return the comments above a variable in its paragraph, without section separators."""
    before, _, _ = EXAMPLE.partition(f"\n{name}=")
    paragraph = before.rpartition("\n\n")[2].splitlines()
    return "\n".join(line for line in paragraph if re.match(r"# (?!---)", line))


def test_example_lists_the_settings_in_order() -> None:
    assert list(dotenv_values(env.EXAMPLE)) == [env_lines.FORMAT_VARIABLE, *FIELDS]


@pytest.mark.parametrize("name", FIELDS)
def test_variable_has_a_french_comment(name: str) -> None:
    assert FRENCH.search(comment_above(name))


@pytest.mark.parametrize("name", SECRETS)
def test_example_holds_no_secret(name: str) -> None:
    """Every installation would share a secret that is written in the example."""
    assert env.defaults()[name] == ""


def test_base_image_is_pinned() -> None:
    """Every image is built on this base, and a registry can point a tag to anything."""
    assert "@sha256:" in env.defaults()["BASE_IMAGE"]


def test_created_file_is_private(home: Home) -> None:
    env.create(home)

    assert home.env_file.stat().st_mode & 0o777 == 0o600


def test_existing_file_is_never_touched(home: Home) -> None:
    """Its secrets may be those of a running cluster."""
    home.path.mkdir()
    home.env_file.write_text("A=1\n")

    assert (env.create(home), home.env_file.read_text()) == (False, "A=1\n")


def test_no_partial_file_remains(home: Home) -> None:
    """A partial file left by an interrupted run is removed too."""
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
    """Secrets differ within one file and between two files."""
    drawn = [values[name] for values in (filled(), filled()) for name in SECRETS]

    assert len(set(drawn)) == 2 * len(SECRETS)


@pytest.mark.parametrize("name", SECRETS)
def test_secret_is_long_and_safe(name: str) -> None:
    """A generated secret has the minimum length, and no character that needs quoting."""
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


# --- A file that lacks variables -----------------------------------------------------------------


def write_older_env(home: Home, *without: str, end: str = "\n") -> str:
    """Write a valid ``.env`` that lacks some variables; return its text."""
    lines = env.fill_example(EXAMPLE, {}).splitlines()
    text = "\n".join(line for line in lines if line.partition("=")[0] not in without) + end
    home.path.mkdir()
    home.env_file.write_text(text)
    home.env_file.chmod(0o600)
    return text


def test_missing_variables_are_added(home: Home) -> None:
    """After ``invoke env``, every command accepts the file."""
    write_older_env(home, "POOLING", "ETCD_ROOT_PASSWORD")

    assert env.complete(home) == ["ETCD_ROOT_PASSWORD", "POOLING"]
    assert env_file.load(home.env_file).pooling == env.defaults()["POOLING"]


@pytest.mark.parametrize("end", ["\n", ""])
def test_what_was_there_stays(home: Home, end: str) -> None:
    """New variables are appended to the unchanged text, after a newline if it lacked one."""
    text = write_older_env(home, "POOLING", end=end)
    env.complete(home)

    assert home.env_file.read_text().startswith(text + ("" if end else "\n") + env.ADDED)


def test_added_variable_is_explained(home: Home) -> None:
    """The variable comes with its own comments, without separators or other variables."""
    write_older_env(home, "ETCD_PATRONI_PASSWORD")
    env.complete(home)
    added = home.env_file.read_text().partition(env.ADDED)[2].splitlines()

    assert [line[:22] for line in added] == ["# Mot de passe du comp", "ETCD_PATRONI_PASSWORD="]


@pytest.mark.parametrize("mode", [0o600, 0o700])
def test_mode_is_kept(home: Home, mode: int) -> None:
    write_older_env(home, "POOLING")
    home.env_file.chmod(mode)
    env.complete(home)

    assert home.env_file.stat().st_mode & 0o777 == mode


def test_complete_file_is_left_alone(home: Home) -> None:
    text = write_older_env(home)

    assert (env.complete(home), home.env_file.read_text()) == ([], text)


def test_unreadable_line_is_refused_before_anything_is_added(home: Home) -> None:
    """The malformed line may be meant to set the variable that seems to be missing."""
    text = write_older_env(home, "POOLING", end="\nPOOLING strict\n")
    with pytest.raises(CitadelleError, match="illisible"):
        env.complete(home)

    assert home.env_file.read_text() == text


def test_file_open_to_others_is_refused(home: Home) -> None:
    """A new secret must not be written to a file that others can read."""
    write_older_env(home, "POOLING")
    home.env_file.chmod(0o644)
    with pytest.raises(CitadelleError, match="chmod 600"):
        env.complete(home)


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


def migrate_old_layout(home: Home) -> Cluster:
    """Migrate a ``.env`` that predates machines.yml, and load its cluster."""
    sites = "".join(f"{node.upper()}_DC=paris\n" for node in ("etcd1", "etcd2", "pg2"))
    sites += "HAPROXY1_DC=paris\nPGBOUNCER1_DC=paris\n"
    write_older_env(home, "SITE_FORMAT", "HAPROXY_RW_PUBLISHED_PORTS", end=f"\n{OLD}{sites}")
    migration.write(home)
    return Cluster.load(home)


def test_places_move_with_their_values(home: Home) -> None:
    """The migrated files must describe the cluster that was already running."""
    found = migrate_old_layout(home).topology

    assert found.inventory.datacenters == ("paris", "lyon")
    assert (found.datacenter("pg3"), found.priority("pg1")) == ("lyon", 70)
    assert found.endpoint("rw", "haproxy2").port == 6010


def test_migration_replaces_the_old_default_client_limit(home: Home) -> None:
    """The old default of 50 was a limit for each load balancer, not for both together."""
    write_older_env(
        home,
        "SITE_FORMAT",
        "HAPROXY_CLIENTS_PER_ADDRESS",
        end=f"\nHAPROXY_CLIENTS_PER_ADDRESS=50\n{OLD}",
    )
    migration.write(home)

    assert re.findall("HAPROXY_CLIENTS_PER_ADDRESS=.*", home.env_file.read_text()) == [
        "HAPROXY_CLIENTS_PER_ADDRESS=0"
    ]


def test_what_moved_leaves_with_its_comments(home: Home) -> None:
    """A setting that moved to machines.yml must not also stay in .env."""
    migrate_old_layout(home)
    left = home.env_file.read_text()

    assert [
        w for w in ("DATACENTERS", "_DC", "FENCER", "ancienne", "Le premier") if w in left
    ] == []


def test_existing_places_are_never_touched(home: Home) -> None:
    """An existing machines.yml belongs to the operator."""
    home.path.mkdir()
    home.machines.write_text("le mien")

    assert (env.create_inventory(home), home.machines.read_text()) == (False, "le mien")
