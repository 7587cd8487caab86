"""Compare db.load and db.clone with plain psql and pg_restore, on seeded schemas."""
# the names are the test's own

import difflib
import re

import pytest

from citadelle.clients import engine
from citadelle.databases.dump.source import Source
from citadelle.model.parsing.quoting import identifier
from tests.current import _former
from tests.databases import _schemas

pytestmark = pytest.mark.disruptive

# Both servers write their values in the same way, whatever the settings of each database.
OPTIONS = "-ctimezone=UTC -clc_monetary=C -cdatestyle=iso"
VIEWS = r"""
SET timezone = 'UTC'; SET lc_monetary = 'C';
SELECT format('SELECT %L, v FROM %I.%I v ORDER BY id', matviewname, schemaname, matviewname)
FROM pg_matviews ORDER BY schemaname::text COLLATE "C", matviewname::text COLLATE "C" \gexec
SELECT lower(split_part(one, '=', 1)), substr(one, strpos(one, '='))
FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) AS one
WHERE datname = current_database() ORDER BY lower(one) COLLATE "C";
"""
FORMATS = (["-Fc"], ["--create", "--clean"], ["--create", "--inserts", "--quote-all-identifiers"])


@pytest.fixture(scope="module")
def former(site):
    """A plain server."""
    with _former.running(site.cluster) as found:
        yield found


def lines(dump, views, owner):
    """Return a database's schema, privileges, rows and settings, with a neutral owner."""
    text = re.sub(r"(?m)^(--|\\(un)?restrict |ALTER SCHEMA public OWNER).*\n", "", dump.decode())
    return [line for line in f"{text}\n{views}".replace(owner, "OWNER").split("\n") if line]


def on_plain(former, name, owner):
    """Return the lines of a database of the plain server."""
    dump = former.dump("pg_dump", f"--dbname=dbname={name} options='{OPTIONS}'")
    return lines(dump, former.sql(VIEWS, name), owner)


def in_cluster(site, name, owner):
    """Return the lines of a database of the cluster."""
    source = Source.node(site.cluster.topology, site.leader, name)
    *place, _ = source.argv("pg_dump")
    line = (*place, f"--dbname=dbname={name} options='{OPTIONS}'")
    dump = engine.execute(source.container, *line).encode()
    return lines(dump, site.sql(VIEWS, name), owner)


def assert_same(expected, found):
    """Fail with the lines that differ."""
    assert [*difflib.unified_diff(expected, found, n=1, lineterm="")] == []


def create(former, name, seed):
    """Create an empty database with the seed's roles; return the SQL that gives it its settings."""
    roles = "".join(f"CREATE ROLE {identifier(role)};" for role in (name, *_schemas.roles(seed)))
    former.sql(f"{roles} CREATE DATABASE {name} OWNER {name} TEMPLATE template0 ENCODING UTF8;")
    pairs = _schemas.settings(seed).items()
    return "".join(f"ALTER DATABASE {name} SET {key} = {value};\n" for key, value in pairs)


@pytest.mark.parametrize(
    "seed", [1, 2, 3, *(pytest.param(n, marks=pytest.mark.variant) for n in range(4, 16))]
)
def test_a_dump_and_its_clone_equal_a_plain_restore(site, former, tmp_path, seed):
    """The only differences that they announce are the owner and the materialized views."""
    name, loaded, clone = f"origine{seed}", f"chargee{seed}", f"clonee{seed}"
    former.sql(create(former, name, seed))
    former.sql(f"SET ROLE {name};\n{_schemas.script(seed)}", name)
    (path := tmp_path / "x").write_bytes(former.dump("pg_dump", *FORMATS[seed % 3], name))
    former.dump("pg_dump", "-Fc", "--file=/tmp/x", name)
    former.dump("pg_restore", "--clean", "--create", "--dbname=postgres", "/tmp/x")
    expected = on_plain(former, name, name)

    said = site.task("db.load", str(path), "--base", loaded, "--owner", name)
    assert_same(expected, in_cluster(site, loaded, name))
    assert " : 0 différence" in said

    said = site.task("db.clone", loaded, clone)
    assert_same(expected, in_cluster(site, clone, clone))
    recomputed = "MATERIALIZED VIEW" in "".join(expected)
    assert f" : {1 + recomputed} différence" in said
    assert ("Vues matérialisées recalculées" in said) == recomputed


@pytest.mark.parametrize(
    "seed", [21, *(pytest.param(n, marks=pytest.mark.variant) for n in range(22, 28))]
)
@pytest.mark.parametrize("reconnects", [False, True])
def test_a_script_equals_its_run_by_psql(site, former, tmp_path, seed, reconnects):
    r"""Its database's settings apply only after a \connect."""
    name, seed = f"script{seed}{'c' * reconnects}", seed + 100 * reconnects
    settings = create(former, name, seed) + f"\\connect {name}\n" * reconnects
    former.sql(f"{settings}SET ROLE {name};\n{_schemas.script(seed)}", name)
    (path := tmp_path / "x.sql").write_text(settings + _schemas.script(seed))

    site.task("db.load", str(path), "--script", "--base", name)

    assert_same(on_plain(former, name, name), in_cluster(site, name, name))
