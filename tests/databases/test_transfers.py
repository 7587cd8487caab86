"""Test loading databases from pg_dump files, cloning them and dropping them."""
# ruff: noqa: S608  # the names are the test's own

from __future__ import annotations

import gzip
import io
import re
import subprocess
import tarfile
from pathlib import Path

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni
from citadelle.clients.postgres import run_sql
from citadelle.databases import copying, declared, dropping
from citadelle.databases.dump.source import Source
from citadelle.model import catalog_edit
from citadelle.model.catalog import Database
from citadelle.model.cluster import Cluster
from tests.operator import invoke, started
from tests.probes import audit
from tests.probes.operations import in_progress

pytestmark = pytest.mark.disruptive

CHIEF, READER = "marie.dupont", "l'été 24"
TABLE = 'soins."l\'été ""24"""'
ROLES = f'"{CHIEF}", "{READER}"'
FORMATS = {
    "custom": ["-Fc"],
    "tar": ["-Ft"],
    "plain": ["--create", "--clean"],
    "gzip": ["-Z1", "--quote-all-identifiers"],
    "ownerless": ["--no-owner", "--clean", "--if-exists"],
}


def sql(arena, text, database="postgres"):
    """Run SQL as the superuser."""
    leader = Patroni(arena).require_leader()
    return run_sql(arena.topology, leader, text, database=database).strip()


def state(arena):
    """Return PostgreSQL's databases and roles, and the declared databases."""
    found = declared.observe(arena.topology, Patroni(arena).require_leader())
    return {*found.databases}, {*found.roles}, {*Cluster.load(arena.home).settings.databases}


def succeed(arena, *task, stdin=""):
    """Run a task that must succeed."""
    ended = invoke(arena.home, *task, stdin=stdin)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout


def refused(arena, *task, stdin=""):
    """Run a task that must fail and change nothing."""
    before, ended = state(arena), invoke(arena.home, *task, stdin=stdin)
    assert ended.returncode == 2, ended.stdout + ended.stderr
    assert state(arena) == before
    return ended.stderr


def connect_as_shown(said, **changes):
    """Connect by the last address that a command has shown, with the password that it gave."""
    password = re.search(r"seule fois : (\S+)", said)[1]
    address = re.findall(r"postgresql://\S+", said)[-1]
    return psycopg.connect(address, password=password, autocommit=True, **changes)


@pytest.fixture(scope="module")
def dumps(arena, tmp_path_factory):
    """Dump one database in each format, then drop it and its roles."""
    folder = tmp_path_factory.mktemp("dumps")
    sql(arena, f'CREATE ROLE "{CHIEF}"; CREATE ROLE "{READER}"; CREATE DATABASE ailleurs;')
    names = f"\\set chief '{CHIEF}'\n\\set reader 'l''été 24'\n"
    sql(arena, names + Path(__file__).with_name("_transfers.sql").read_text(), "ailleurs")
    sql(arena, 'ALTER DATABASE ailleurs SET search_path = public, "Outils géo";')
    source = Source.node(arena.topology, Patroni(arena).require_leader(), "ailleurs")
    for kind, options in FORMATS.items():
        (folder / kind).write_bytes(b"".join(source.dump(*options)))
    script = 'd=/dev/shm/dump$$; pg_dump "$@" -Fd -f $d && tar -cC $d .; rm -r $d'
    _, *place = source.argv("pg_dump")
    line = engine.exec_command(
        source.container, "sh", "-c", script, "sh", *place, user=source.account
    )
    packed = subprocess.check_output(line)
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        archive.extractall(folder / "directory", filter="data")
    sql(arena, f"DROP DATABASE ailleurs WITH (FORCE); DROP ROLE {ROLES};")
    return folder


def assert_usable(said):
    """Check that the owner can read, write and alter the loaded objects."""
    with connect_as_shown(said) as db:
        assert db.execute(f"SELECT note FROM {TABLE} WHERE id = 1").fetchone() == ("\\.\n\\! é",)
        added = f"INSERT INTO {TABLE} (v) VALUES ('[5,6]'::public.vector) RETURNING id"
        assert db.execute(added).fetchone()[0] > 2
        assert db.execute("SELECT *, public.two() FROM public.total").fetchone() == (50000, 2)
        assert db.execute("SELECT lo_get(4242)").fetchone() == (b"image",)
        assert db.execute("SELECT 1 FROM pg_stats WHERE tablename = 'acts_0'").fetchone()
        db.execute(f"ALTER TABLE {TABLE} ADD COLUMN IF NOT EXISTS later int")


@pytest.mark.parametrize("kind", [*FORMATS, "directory"])
def test_a_dump_is_loaded_whole_and_dropped_whole(arena, dumps, kind):
    """The dump's roles are created and dropped with the database."""
    before = state(arena)

    assert_usable(succeed(arena, "db.load", str(dumps / kind), "--base", "DPI l'an"))
    reads = f"SELECT has_table_privilege($${READER}$$, $${TABLE}$$, 'SELECT');"
    assert sql(arena, reads, "DPI l'an") == "t"
    assert "Mio" in succeed(arena, "db.drop", "DPI l'an", stdin="DPI l'an\n")
    assert state(arena) == before


def test_an_empty_database_is_filled_once_and_keeps_its_accounts(arena, dumps):
    """It keeps its passwords, its extensions and its reader's privileges."""
    owner = succeed(arena, "db.add", "vide", "--locale", "C", "--extension", "citext")
    reader = succeed(arena, "db.password", "vide", "--reader")
    succeed(arena, "db.load", str(dumps / "custom"), "--base", "vide")

    assert_usable(owner)
    with connect_as_shown(reader) as db:
        assert db.execute("SELECT 'A'::citext = 'a' FROM public.total").fetchone() == (True,)
        db.execute(f"SELECT FROM {TABLE}")
    assert "pas vide" in refused(arena, "db.load", str(dumps / "custom"), "--base", "vide")
    succeed(arena, "db.drop", "vide", "--yes")
    assert not {"vide", "vide_lecture"} & state(arena)[1]


@pytest.mark.parametrize(
    ("added", "named"),
    [
        ("CREATE EXTENSION IF NOT EXISTS absente WITH SCHEMA public;", "PG_EXTENSIONS"),
        ("CREATE EVENT TRIGGER espion ON sql_drop EXECUTE FUNCTION public.two();", "espion"),
        ("\\! true", "commande de psql"),
        ("SELECT 1 \\! true\n;", "syntax error"),
        (
            "RESET ROLE; RESET SESSION AUTHORIZATION; RESET ROLE; COPY (SELECT) TO '/dev/null';",
            "denied",
        ),
        ("GRANT ALL ON FUNCTION pg_catalog.pg_read_file(text) TO PUBLIC;", "pg_read_file"),
        ("INSERT INTO public.acts (stay) VALUES (-1);", "violates"),
    ],
)
def test_a_dump_that_cannot_be_whole_leaves_nothing(arena, dumps, tmp_path, added, named):
    """No database, role or declaration remains, and the message names the cause."""
    text = gzip.decompress((dumps / "gzip").read_bytes()).decode()
    end = "-- PostgreSQL database dump complete"
    (tmp_path / "x.sql").write_text(text.replace(end, f"{added}\n{end}"))

    assert named in refused(arena, "db.load", str(tmp_path / "x.sql"))


@pytest.mark.parametrize("kind", ["custom", "plain", "gzip"])
def test_a_truncated_dump_is_refused(arena, dumps, tmp_path, kind):
    """With psql, a truncated plain dump would be loaded in part."""
    whole = (dumps / kind).read_bytes()
    (tmp_path / "x").write_bytes(whole[: len(whole) * 3 // 4])

    assert re.search("tronqué|end of file", refused(arena, "db.load", str(tmp_path / "x")))


def test_a_killed_load_is_cleared_by_the_next(arena, dumps, tmp_path):
    """The killed load leaves a session, a database and roles behind."""
    before, end = state(arena), "-- PostgreSQL database dump complete"
    text = gzip.decompress((dumps / "gzip").read_bytes()).decode()
    (tmp_path / "x.sql").write_text(text.replace(end, f"SELECT pg_sleep(3600);\n{end}"))
    who = "SELECT usename FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(3600);';"
    with started(arena.home, "db.load", str(tmp_path / "x.sql")):
        wait_until(lambda: None if sql(arena, who) else "pas commencé", "Chargement", 300)

    assert sql(arena, who) == "citadelle_load"
    assert "x" not in state(arena)[0]
    assert "Rôles créés" in succeed(arena, "db.load", str(dumps / "gzip"), "--base", "x")
    succeed(arena, "db.drop", "x", "--yes")
    assert state(arena) == before


def test_a_role_of_a_dump_is_not_given_another_database(arena, dumps):
    """The owner of the loaded database would inherit that one too."""
    succeed(arena, "db.load", str(dumps / "custom"))

    assert "hériterait" in refused(arena, "db.add", "paie", "--owner", CHIEF)
    succeed(arena, "db.drop", "ailleurs", "--yes")


def test_a_clone_and_its_source_share_no_account(arena, dumps):
    """The source's session goes on, and the clone outlives the source."""
    source = succeed(arena, "db.load", str(dumps / "custom"))
    with connect_as_shown(source) as serving:
        clone = succeed(arena, "db.clone", "ailleurs", "recette")
        assert serving.execute("SELECT earth() > 0").fetchone() == (True,)

    assert_usable(clone)
    for said, other in ((source, "recette"), (clone, "ailleurs")):
        with pytest.raises(psycopg.OperationalError):
            connect_as_shown(said, dbname=other)
    assert (
        sql(arena, "SELECT count(*) FROM pg_auth_members WHERE member = 'recette'::regrole") == "0"
    )
    audit.assert_clean(arena)
    succeed(arena, "db.drop", "ailleurs", "--yes")
    assert "ailleurs" not in state(arena)[1]
    assert_usable(clone)
    succeed(arena, "db.drop", "recette", "--yes")


def test_a_clone_that_was_killed_with_its_name_is_finished(arena):
    """Once the clone is finished, the same command is refused because the name is taken."""
    before = state(arena)
    succeed(arena, "db.add", "modele")
    cluster, leader = Cluster.load(arena.home), Patroni(arena).require_leader()
    source, target = Source.node(cluster.topology, leader, "modele"), Database("copie", "copie")
    command = '["clone", "modele"]'
    copying.copy(cluster, source, target, lambda _: None, apart_from=["modele"], command=command)
    assert in_progress(arena) == {"load": "invoke db.clone modele copie"}

    with connect_as_shown(succeed(arena, "db.clone", "modele", "copie")) as db:
        db.execute("CREATE TABLE public.t ()")
    assert in_progress(arena) == {}
    assert "déjà déclarée" in refused(arena, "db.clone", "modele", "copie")
    for name in ("copie", "modele"):
        assert "Rôles qui partent" in succeed(arena, "db.drop", name, "--yes")
    assert state(arena) == before


def test_nothing_is_dropped_by_mistake(arena):
    """An undeclared database can still be dropped, and so can one that has vanished."""
    succeed(arena, "db.add", "gardee")

    assert "Rien" in refused(arena, "db.drop", "gardee", stdin="oui\n")
    for name in (arena.settings.app_database, "postgres", "template1", "inconnue"):
        refused(arena, "db.drop", name, "--yes")
    sql(arena, "CREATE DATABASE avant; GRANT CREATE ON DATABASE avant TO gardee;")
    assert "gardés" in succeed(arena, "db.drop", "avant", "--yes")
    sql(arena, "DROP DATABASE gardee WITH (FORCE);")
    succeed(arena, "db.drop", "gardee", "--yes")
    assert not {"avant", "gardee"} & set().union(*state(arena))


def test_a_drop_that_was_killed_is_finished(arena):
    """Its roles are dropped, although nothing declares them any more."""
    before = state(arena)
    succeed(arena, "db.add", "coupee")
    succeed(arena, "db.password", "coupee", "--second")
    cluster, leader = Cluster.load(arena.home), Patroni(arena).require_leader()
    dropping.begin(cluster.topology, leader, dropping.plan_drop(cluster.topology, leader, "coupee"))
    declared.ensure(catalog_edit.remove(cluster, "coupee").topology, leader)
    sql(arena, "DROP DATABASE coupee WITH (FORCE);")

    succeed(arena, "db.drop", "coupee", "--yes")
    assert state(arena) == before
