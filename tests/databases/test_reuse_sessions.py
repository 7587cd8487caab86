"""Test a session entry that reuses its connections, beside one that does not."""

import psycopg
import pytest

FILE = "databases:\n  neuve: {owner: tous}\n  reprise: {owner: tous, reuse_sessions: oui}\n"
STATE = """SELECT pg_backend_pid(), current_setting('work_mem'), to_regclass('pg_temp.mine'),
  current_setting('lock_timeout'), current_setting('search_path')"""
CLIENTS = 12


@pytest.fixture(scope="module")
def both(site):
    """Return the site once both databases are declared."""
    site.apply(FILE)
    return site


def visits(site, database):
    """Return what each client finds, when the one before it has left all kinds of state."""
    point = site.cluster.topology.endpoint("pooled", site.cluster.pgbouncer[0])
    place = site.parameters(database, "tous")
    place |= {"host": point.host, "port": point.port, "dbname": f"{database}_session"}
    found = []
    for number in range(CLIENTS):
        given = {"options": "-c lock_timeout=7s -c search_path=mine"} if number % 2 else {}
        with psycopg.connect(**place | given, autocommit=True) as client:
            client.execute("RESET ALL")
            found.append(client.execute(STATE).fetchone())
            client.execute("SET work_mem = '77MB'; CREATE TEMPORARY TABLE mine ()")
    return found


def test_only_the_chosen_database_reuses_its_backends_and_no_state_comes_with_them(both):
    """Every other client gives startup parameters, to which RESET returns."""
    fresh, reused = visits(both, "neuve"), visits(both, "reprise")

    assert len({row[0] for row in fresh}) == CLIENTS
    # The next client may arrive while the last one's backend is still being reset.
    assert len({row[0] for row in reused}) <= CLIENTS // 2
    assert [row[1:] for row in reused] == [row[1:] for row in fresh]
    assert fresh[1][2:] == (None, "7s", "mine")
