"""Refresh a pre-production twice from a production's backups, which one cluster plays in turn."""

import re
import secrets

import psycopg
import pyrage
import pytest

from citadelle.clients import connect, engine
from citadelle.clients.oneoff.confined import owned
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts
from citadelle.databases.dump.source import Source
from citadelle.recovery.restore import copies, dump_copy, side_copy
from tests.backup._repository import now, refused, take
from tests.busy._operations import succeed
from tests.multidc._sites import with_env
from tests.operator import started

pytestmark = pytest.mark.slow

IDENTITY, PASSWORD = pyrage.x25519.Identity.generate(), secrets.token_hex(16)
CONTENTS = """
ALTER ROLE soins IN DATABASE soins SET app.jwt_secret = 'Zorglub';
SET ROLE soins; SET search_path = public;
CREATE TABLE patients (id serial PRIMARY KEY, nom varchar(12) UNIQUE, dossier jsonb, scan oid);
CREATE TABLE sejours (patient bigint REFERENCES patients, lit int);
INSERT INTO patients (nom, dossier, scan) SELECT 'Zorglub ' || n,
  jsonb_build_object('nom', 'Zorglub', 'lit', n), lo_from_bytea(0, 'Zorglub')
FROM generate_series(1, 50) AS n;
INSERT INTO sejours SELECT id, (dossier->'lit')::int FROM patients;
CREATE MATERIALIZED VIEW noms AS SELECT nom FROM patients;
"""
RECORD_RULE = "dossier: {sql: \"dossier - 'nom'\"}"
JOINED = """SELECT id, nom FROM patients JOIN noms USING (nom)
JOIN sejours ON patient = id AND lit = (dossier->'lit')::int ORDER BY lit"""


def primary(cluster, database):
    return Source.node(cluster.topology, Patroni(cluster).require_leader(), database)


def assert_no_name(sql):
    assert '{"lit": 7}' in sql
    assert "Zorglub" not in sql
    assert b"Zorglub".hex() not in sql


def write_dumps(production, folder):
    """Write the dumps of two instants, after a killed command and beside an operator's copy."""
    source, mask = primary(production, "soins"), folder / "soins.masque.yml"
    source.ask(CONTENTS)
    take(production, "incr")
    source.ask("DELETE FROM public.sejours WHERE lit > 40;")
    instant = now(production)
    source.ask("DELETE FROM public.sejours WHERE lit > 30;")
    dump = ("db.dump", "soins", f"--recipient={IDENTITY.to_public()}", f"--mask={mask}")
    first, second = folder / "1.dump.age", folder / "2.dump.age"

    succeed(production, "db.mask", "soins", f"--to={folder}")
    assert "public.patients.nom" in refused(production, *dump, f"--to={first}")
    decided = mask.read_text().replace("dossier: todo", RECORD_RULE)
    mask.write_text(re.sub("(lit|scan): todo", r"\1: keep", decided))
    succeed(production, "db.mask", "soins", f"--to={mask}", "--persons=patients")
    succeed(production, "db.mask", "soins", f"--to={mask}", "--accept=*")
    succeed(production, "db.mask", "soins", f"--to={mask}", "--check")
    leaking = folder / "fuite.yml"
    leaking.write_text(mask.read_text().replace(RECORD_RULE, "dossier: keep"))
    said = refused(production, *dump[:-1], f"--mask={leaking}", f"--to={first}")
    assert "public.patients.dossier est gardée" in said
    assert not [*folder.glob("*.age*")]
    succeed(production, "restore", "--aside", "--to=dernier")
    with started(production.home, *dump, f"--to={first}") as killed:
        killed.until(copies.RESTORED)
    succeed(production, *dump, f"--to={first}", f"--at={instant}")
    succeed(production, *dump, f"--to={second}")

    assert dump_copy.copy_of(production).volume not in owned(production, "volume")
    named = "SELECT count(*) FROM public.patients WHERE nom ~ 'Zorglub';"
    assert source.ask(named) == side_copy.copy_of(production).sql(named, "soins").strip() == "50"
    for path in (first, second):
        clear = pyrage.decrypt(path.read_bytes(), [IDENTITY])
        assert_no_name(engine.execute(source.container, "pg_restore", "-Cf-", stdin=clear))
    return first, second


@pytest.fixture
def dumps(arena, tmp_path):
    succeed(arena, "db.add", "soins")
    try:
        return write_dumps(arena, tmp_path)
    finally:
        side_copy.drop(arena)
        succeed(arena, "db.drop", "soins", "--yes")


@pytest.fixture
def preproduction(arena, dumps):
    """The cluster as a pre-production, once the production's database and role are gone."""
    succeed(arena, "db.add", "recette")
    try:
        with with_env(arena, LOAD_MASKED_ONLY="oui") as cluster:
            yield cluster
    finally:
        succeed(arena, "db.drop", "recette", "--yes")


def test_a_second_refresh_replaces_the_first_and_neither_has_a_name(preproduction, dumps, tmp_path):
    cluster, identity, seen = preproduction, tmp_path / "recette.key", []
    identity.touch(0o600)
    identity.write_text(f"{IDENTITY}\n")
    owner = cluster.settings.databases["recette"]
    accounts.set_password(cluster.topology, Patroni(cluster).require_leader(), owner, PASSWORD)
    account = {"dbname": "recette", "user": owner, "password": PASSWORD}
    options = ("--base=recette", "--replace", "--yes", f"--identity={identity}")

    (clear := tmp_path / "clair.sql").write_text("SELECT 1;\n")
    assert "LOAD_MASKED_ONLY" in refused(cluster, "db.load", str(clear), *options)
    for path in dumps:
        succeed(cluster, "db.load", str(path), *options)

        assert_no_name(b"".join(primary(cluster, "recette").dump("--create")).decode())
        with psycopg.connect(**connect.parameters(cluster, "rw") | account, autocommit=True) as app:
            seen.append(app.execute(JOINED).fetchall())
            app.execute("CREATE TABLE essai (); INSERT INTO patients (nom) VALUES ('essai')")
            with pytest.raises(psycopg.errors.ForeignKeyViolation):
                app.execute("INSERT INTO sejours VALUES (-1, 0)")

    assert len(seen[0]) == 40
    assert seen[1] == seen[0][:30]
