"""Test restores across changes of access that the model of a site's life leaves out."""

import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from types import SimpleNamespace

import psycopg
import pytest

from citadelle.clients import engine, postgres
from citadelle.machines.data_volumes import run_on_node
from citadelle.shared.data_paths import DATA
from tests import arena
from tests.life._site import Site

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

READER = {"databases": {"dpi": "read-only"}}
THEN = {
    "databases": {
        "dpi": {},
        "labo": {"owner": "ancien"},
        "paie": {"extensions": ["pg_trgm"]},
        "Vieille-Base": {"owner": "vieux"},
    },
    "roles": {
        "+cadres": {"groups": ["soignants"]},
        "+soignants": READER,
        "marie": {"databases": {"dpi": "read-write"}},
        "paul": READER,
        "stagiaire": READER,
    },
}
TODAY = {
    "databases": {
        "dpi": {},
        "labo": {"owner": "nouveau"},
        "paie": {"extensions": [{"pg_trgm": "recherche"}]},
    },
    "roles": {
        "+soignants": {"groups": ["cadres"]},
        "+cadres": READER,
        "marie": READER,
        "paul": READER,
        "stagiaire": READER | {"expires": "2020-01-31"},
    },
}
BY_HAND_THEN = """
CREATE ROLE "l'intrus" LOGIN PASSWORD 'Un.mot.de.passe.0123456789';
ALTER ROLE marie CREATEROLE;
GRANT pg_read_all_data TO marie;
"""
BY_HAND_SINCE = """
DROP ROLE "l'intrus";
ALTER ROLE marie NOCREATEROLE;
REVOKE pg_read_all_data FROM marie;
REVOKE soignants FROM cadres;
ALTER ROLE paul NOLOGIN;
"""
# This is how an extension looks once its package has left the image.
WITHOUT_LIBRARY = """
CREATE EXTENSION cube SCHEMA public;
UPDATE pg_proc SET probin = '$libdir/absente' WHERE probin = '$libdir/cube';
"""
DROPPED_ROLES = ("ancien", "vieux", "l'intrus")
# These three changes are made by hand, before two restores in a row.
FIRST = "CREATE ROLE equipe; CREATE ROLE revenu; CREATE ROLE parti LOGIN PASSWORD 'parti';"
BETWEEN = """
CREATE ROLE arrive LOGIN PASSWORD 'premier' IN ROLE equipe;
ALTER ROLE revenu LOGIN CREATEDB PASSWORD 'revenu';
GRANT equipe, pg_monitor, pg_read_all_data TO revenu;
CREATE DATABASE essais;
"""
LAST = "ALTER ROLE arrive PASSWORD 'second'; REVOKE pg_read_all_data FROM revenu;"
ACCESS = """
SELECT rolname, rolcanlogin, rolcreatedb, md5(rolpassword),
  ARRAY(SELECT roleid::regrole::text FROM pg_auth_members WHERE member = a.oid ORDER BY 1)
FROM pg_authid a WHERE rolname IN ('revenu', 'arrive', 'equipe') ORDER BY 1;
SELECT datconnlimit FROM pg_database WHERE datname = 'essais';
"""


def declare(site, wanted):
    with site.editing("databases.yml") as contents:
        contents.update(wanted)
    return site.run("up", "--yes")


def password(site, *arguments):
    return re.findall(r"seule fois : (\S+)", site.run("db.password", *arguments))[0]


def roles(site):
    """Return the statements of the stock pg_dumpall about the roles that exist today."""
    topology = site.cluster.topology
    options = [one for one in postgres.psql_argv(topology) if re.match("--(host|port|user)", one)]
    dump = engine.execute(topology.container(site.leader), "pg_dumpall", "--roles-only", *options)
    lines = re.findall(r"(?m)^(?:CREATE|ALTER|GRANT|COMMENT) .*", dump)
    return {line for line in lines if not any(name in line for name in DROPPED_ROLES)}


@contextmanager
def trying(reader, logins):
    """Try these logins again and again, and yield the list of those that got in."""
    admitted, done = [], threading.Event()

    def attempt(service, account, secret):
        while not done.wait(0.5):
            with suppress(psycopg.OperationalError):
                if link := reader.connect(service, "dpi", account, secret):
                    admitted.append((service, account))
                    link.close()

    with ThreadPoolExecutor(2 * len(logins)) as pool:
        tries = [pool.submit(attempt, way, *one) for way in ("rw", "pooled") for one in logins]
        try:
            yield admitted
        finally:
            done.set()
    for one in tries:
        one.result()


@pytest.fixture(scope="module")
def restored(tmp_path_factory):
    with arena.raised("life", APP_LOCALE="fr-FR") as cluster:
        site = Site(cluster, tmp_path_factory.mktemp("access"))
        declare(site, THEN)
        old = {name: password(site, name) for name in ("dpi", "paul", "stagiaire", "vieux")}
        reader = site.reader()
        reader.sql(BY_HAND_THEN)
        reader.sql(WITHOUT_LIBRARY, "dpi")
        for name, owner in (("dpi", "dpi"), ("Vieille-Base", "vieux")):
            reader.sql(f"SET ROLE {owner}; CREATE TABLE public.steps AS SELECT 1;", name)
        moment = datetime.now(UTC).isoformat(" ")
        for name in ("labo", "paie", "Vieille-Base"):
            site.run("db.drop", name, "--yes")
        reader.sql(BY_HAND_SINCE)
        declare(site, TODAY)
        for arguments in (["dpi"], ["dpi", "--second"], ["labo"]):
            password(site, *arguments)
        read_only = password(site, "dpi", "--reader")
        before = roles(site)
        with site.editing("databases.yml") as contents:
            contents["roles"]["paul"] = READER | {"settings": {"work_mem": "beaucoup"}}
        plan = site.leaves_unchanged(0, "restore", "--to", moment, "--plan")
        with trying(reader, [*old.items()][:3]) as admitted:
            said = site.run("restore", "--to", moment, "--confirm", site.name)
        print(plan, said)
        yield SimpleNamespace(
            site=site,
            old=old,
            read_only=read_only,
            before=before,
            plan=plan,
            said=said,
            admitted=admitted,
        )


def test_no_replaced_locked_or_expired_login_got_in_at_any_time(restored):
    assert restored.admitted == []


def test_roles_are_those_of_just_before_the_restore(restored):
    assert roles(restored.site) == restored.before


def test_roles_dropped_since_have_neither_login_nor_password(restored):
    query = "SELECT rolname FROM pg_authid WHERE NOT rolcanlogin AND rolpassword IS NULL;"

    assert {*DROPPED_ROLES} <= {*restored.site.reader().sql(query).split()}


def test_read_only_account_made_since_reads_the_restored_rows(restored):
    with restored.site.reader().connect("rw", "dpi", "dpi_lecture", restored.read_only) as link:
        assert link.execute("TABLE steps").fetchall() == [(1,)]


def test_plan_and_report_name_what_differs(restored):
    assert "« labo », « paie » : supprimée puis recréée depuis" in restored.plan
    assert "« Vieille-Base » : retirée depuis" in restored.plan
    assert "« labo » : les données sont celles de cet instant, avec owner: ancien" in restored.said
    assert "pg_trgm est, et reste, dans le schéma public" in restored.said
    assert 'parameter "work_mem": "beaucoup"' in restored.said
    for text in (restored.said, str(restored.site.json("doctor"))):
        assert "« dpi », l'extension cube est inutilisable" in text


def test_restore_has_its_replicas_and_its_backup_despite_the_disagreements(restored):
    status = restored.site.json("status")[1]
    [problem] = status["problems"]

    assert "« labo » refuse son compte nouveau" in problem
    assert restored.site.json("backup.list")[1]["backups"][-1]["kind"] == "diff"


def test_no_verifier_is_left_on_the_workstation_or_beside_the_data(restored):
    site = restored.site
    files = (path for path in site.home.path.rglob("*") if path.is_file())

    assert [path for path in files if b"SCRAM-SHA-256$" in path.read_bytes()] == []
    assert "SCRAM-SHA-256$" not in restored.said
    assert "acces" not in run_on_node(site.cluster, "pg1", f"ls {DATA}")


def test_declaring_the_databases_as_they_were_reopens_them_without_the_old_password(restored):
    site = restored.site
    declare(site, TODAY | {"databases": THEN["databases"]})
    reader, plan = site.reader(), site.json("plan")[1]

    assert (plan["actions"], plan["lost"], site.json("status")[0]) == ([], [], 0)
    assert reader.connect("rw", "Vieille-Base", "vieux", restored.old["vieux"]) is None
    with reader.connect("rw", "Vieille-Base", "vieux", password(site, "vieux")) as link:
        assert link.execute("TABLE steps").fetchall() == [(1,)]


def test_second_restore_gives_the_access_that_it_would_give_alone(restored):
    """The first one goes back too far."""
    site, moments = restored.site, []
    site.run("restore.forget", "--yes")
    for statements in (FIRST, BETWEEN, LAST):
        site.reader().sql(statements)
        moments.append(datetime.now(UTC).isoformat(" "))
    expected = site.reader().sql(ACCESS)

    first = site.run("restore", "--to", moments[0], "--confirm", site.name)
    site.reader().sql("ALTER ROLE parti NOLOGIN;")
    site.run("restore.forget", "--yes")
    second = site.run("restore", "--to", moments[1], "--confirm", site.name)

    assert site.reader().sql(ACCESS) == expected
    assert "parti" not in site.reader().sql("SELECT rolname FROM pg_roles WHERE rolcanlogin;")
    assert "« revenu » : n'a plus CREATEDB, LOGIN, equipe, pg_monitor" in first
    assert "« revenu » : ne retrouve pas pg_read_all_data" in second
    assert site.json("plan")[1]["actions"] == []
