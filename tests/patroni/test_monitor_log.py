"""Test that docker/extension/probe.c keeps only the monitor's logins out of the log."""

from datetime import UTC, datetime

import psycopg
from monitor.node import NAME

from citadelle.clients import connect, engine
from tests.probes import application, logs


def test_name_alone_hides_no_login(cluster, leader):
    """The monitor's application name hides the superuser's socket login, but no remote one."""
    s, topology, start = cluster.settings, cluster.topology, datetime.now(UTC)
    way = f"host=/run/postgresql port={s.pg_port} user={s.postgres_user} dbname=postgres"
    engine.execute(topology.container(leader), "psql", f"{way} application_name={NAME}", "-c", "")
    remote = connect.parameters(cluster, "rw") | application.monitoring(cluster)
    psycopg.connect(**remote, application_name=NAME).close()

    own = logs.wait(topology, [leader], start, "connection authorized", NAME, s.monitoring_user)
    said = logs.since(topology, leader, start)
    assert [line for line in said if "connection authorized" in line and NAME in line] == [own]
