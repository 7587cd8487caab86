"""Test dumping and restoring a database from plain PostgreSQL to the cluster and back.

The two usual pg_dump formats must work with no extra option and no output on standard error.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterator

import pytest

from citadelle.model.cluster import Cluster
from tests.clients._plain import DUMPED, RESTORED, Plain
from tests.laboratory import HAPROXY

pytestmark = [
    pytest.mark.essential,
    pytest.mark.disposable(
        reason="They start a PostgreSQL beside the cluster, and lock its tables."
    ),
]

# The objects have their own schema, because the application's database may hold real data.
SCHEMA = f"throwaway_{uuid.uuid4().hex}"
OBJECTS = f"""
CREATE SCHEMA {SCHEMA};
SET search_path = {SCHEMA};
CREATE TABLE services (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, nom text NOT NULL);
INSERT INTO services (nom) SELECT 'Pédiatrie ' || n FROM generate_series(1, 1000) AS n;
CREATE TABLE sejours (service int REFERENCES services, entree date, CHECK (entree > '2000-01-01'));
INSERT INTO sejours SELECT id, '2024-02-29' FROM services;
CREATE INDEX ON sejours (entree) WHERE service > 10;
CREATE FUNCTION compte() RETURNS bigint LANGUAGE sql
    AS 'SELECT count(*) FROM {SCHEMA}.sejours';
CREATE VIEW occupation AS SELECT nom, entree FROM services JOIN sejours ON service = id;
CREATE MATERIALIZED VIEW mois AS SELECT entree, count(*) FROM occupation GROUP BY 1;
COMMENT ON TABLE services IS 'repris d''ailleurs';
"""  # noqa: S608  # a name of ours
ROWS = f"SELECT count(*), max(nom), {SCHEMA}.compte() FROM {SCHEMA}.occupation"  # noqa: S608  # a name of ours
EXPECTED = "1000|Pédiatrie 999|1000\n"


class Databases:
    """Connection strings for both servers, used from the stock server's container."""

    def __init__(self, cluster: Cluster, server: Plain) -> None:
        s, topology = cluster.settings, cluster.topology
        addresses = ",".join(str(topology.address(node, "front")) for node in HAPROXY)
        here = f"host={','.join(HAPROXY)} hostaddr={addresses} port={s.haproxy_rw_port}"
        tls = "sslmode=verify-full sslrootcert=/tmp/ca.crt"
        self.run = server.run
        self.plain = f"host=/tmp user={s.app_user} dbname="
        self.cluster = f"{here} {tls} user={s.app_user} dbname={s.app_database}"

    def sql(self, target: str, text: str) -> str:
        """Run SQL as the application."""
        options = "--no-psqlrc --quiet --tuples-only --no-align --set=ON_ERROR_STOP=1"
        return self.run(f"psql {options} '{target}'", text)


@pytest.fixture(scope="module")
def databases(cluster: Cluster, plain: Plain) -> Iterator[Databases]:
    """Fill the stock server's database, and drop the test schema from the cluster afterwards."""
    found = Databases(cluster, plain)
    found.sql(f"{found.plain}{DUMPED}", OBJECTS)
    try:
        yield found
    finally:
        found.sql(found.cluster, f"DROP SCHEMA IF EXISTS {SCHEMA} CASCADE")


@pytest.mark.parametrize("options", ["--format=custom", "--format=directory --jobs=2"])
def test_dump_restores_to_the_cluster_and_back(databases: Databases, options: str) -> None:
    """The dump is restored twice, so that ``--clean`` has something to replace."""
    jobs = " ".join(word for word in options.split() if "jobs" in word)
    moved = f"""
    rm -rf /tmp/aller /tmp/retour
    pg_dump {options} --file=/tmp/aller '{databases.plain}{DUMPED}'
    for _ in 1 2; do
        pg_restore --clean --if-exists {jobs} --dbname='{databases.cluster}' /tmp/aller
    done
    pg_dump {options} --schema={SCHEMA} --file=/tmp/retour '{databases.cluster}'
    pg_restore --clean --if-exists {jobs} --dbname='{databases.plain}{RESTORED}' /tmp/retour
    """
    assert databases.run(moved) == ""
    assert databases.sql(databases.cluster, ROWS) == EXPECTED
    assert databases.sql(f"{databases.plain}{RESTORED}", ROWS) == EXPECTED


def test_application_role_can_dump_the_schema_of_its_whole_database(databases: Databases) -> None:
    saved = f"pg_dump --schema-only --file=/tmp/definitions '{databases.cluster}'"
    assert databases.run(saved) == ""
