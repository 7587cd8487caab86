"""Test that a restore to too early an instant takes no access from the restore that follows."""

from datetime import UTC, datetime

import pytest

from tests import arena
from tests.life._site import Site

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

FIRST = "CREATE ROLE equipe; CREATE ROLE ancien; CREATE ROLE parti LOGIN PASSWORD 'parti';"
BETWEEN = """
CREATE ROLE nouveau LOGIN PASSWORD 'premier' IN ROLE equipe;
ALTER ROLE ancien LOGIN CREATEDB PASSWORD 'ancien';
GRANT equipe, pg_monitor, pg_read_all_data TO ancien;
CREATE DATABASE essais;
"""
LAST = "ALTER ROLE nouveau PASSWORD 'second'; REVOKE pg_read_all_data FROM ancien;"
ACCESS = """
SELECT rolname, rolcanlogin, rolcreatedb, md5(rolpassword),
  ARRAY(SELECT roleid::regrole::text FROM pg_auth_members WHERE member = a.oid ORDER BY 1)
FROM pg_authid a WHERE rolname IN ('ancien', 'nouveau', 'equipe') ORDER BY 1;
SELECT datconnlimit FROM pg_database WHERE datname = 'essais';
"""


def test_second_restore_gives_the_access_that_it_would_give_alone(tmp_path):
    with arena.raised("life", APP_LOCALE="fr-FR") as cluster:
        site, moments = Site(cluster, tmp_path), []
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
        assert "« ancien » : n'a plus CREATEDB, LOGIN, equipe, pg_monitor" in first
        assert "« ancien » : ne retrouve pas pg_read_all_data" in second
        assert site.json("plan")[1]["actions"] == []
