"""Make the conditions of `doctor` on a cluster, and see that the printed commands remove them."""

import json
import re
import shlex
from contextlib import ExitStack, closing, contextmanager

import psycopg
import pytest

from citadelle.clients import connect, engine
from citadelle.databases import kept_databases
from citadelle.machines import data_volumes
from citadelle.model.cluster import Cluster
from citadelle.model.network import pools
from citadelle.observe import (
    doctor_connections,
    doctor_databases,
    doctor_facts,
    doctor_schema,
    doctor_sequences,
    pooling,
)
from citadelle.observe.operations.restore_state import FORMER
from citadelle.shared.repository_layout import PGBACKREST
from tests.databases._server import until
from tests.operator import change_env, invoke

pytestmark = pytest.mark.disruptive


def advised(site, rule):
    return [*rule(doctor_facts.read(Cluster.load(site.home), site.leader))]


def cure(site, rule, answer=""):
    """Run the last command of a rule's only advice, and check that the rule is then silent."""
    [advice] = advised(site, rule)
    command = re.findall("« ((?:invoke|docker) .*?) »", advice.remedy or advice.text)[-1]
    program, *words = shlex.split(command)
    if program == "docker":
        engine.cli.docker(*words)
    else:
        site.task(*words, stdin=f"{answer}\n")
    assert advised(site, rule) == []


def test_half_dropped_database_stops_no_command_and_is_dropped(site):
    site.sql(
        "CREATE DATABASE reste; UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'reste';"
    )

    assert "invoke db.drop reste" in str(json.loads(invoke(site.home, "doctor", "--json").stdout))
    for task in ("db.rights", "up"):
        assert "invoke db.drop reste" in site.task(task)
    cure(site, doctor_databases.half_dropped, "reste")


def test_database_kept_by_a_restore_is_dropped(site):
    oid = site.sql("CREATE DATABASE avant; SELECT oid FROM pg_database WHERE datname = 'avant';")
    record = kept_databases.record_sql(int(oid), "avant", site.cluster.settings.app_database)
    site.sql(f"BEGIN; {record} COMMIT;")

    cure(site, doctor_databases.undeclared, "avant")


def test_data_put_aside_are_deleted(site):
    data_volumes.run_on_node(site.cluster, site.leader, f"mkdir {FORMER}")

    cure(site, doctor_databases.put_aside, site.cluster.name)


def test_archiving_is_started_again(site):
    engine.execute(site.cluster.topology.container(site.leader), *PGBACKREST, "stop")

    cure(site, doctor_databases.stopped_archiving)


def test_drift_is_undone(site):
    site.sql(f"ALTER ROLE {site.cluster.settings.app_user} CREATEDB;")

    cure(site, doctor_databases.drift)


def test_extension_is_updated(site):
    base = site.cluster.settings.app_database
    site.sql("CREATE EXTENSION seg SCHEMA public VERSION '1.3';", base)
    try:
        cure(site, doctor_schema.extensions)
    finally:
        site.sql("DROP EXTENSION seg;", base)


def test_psql_takes_the_commands_of_the_owner_and_of_the_superuser(site):
    with connect.connection(site.cluster, "rw") as owner:
        owner.execute("""CREATE SEQUENCE "l'été" MAXVALUE 9; SELECT setval('"l''été"', 8)""")
        owner.execute("ALTER ROLE CURRENT_USER SET default_transaction_isolation = serializable")
        try:
            cure(site, doctor_connections.serializable)
            cure(site, doctor_sequences.exhausted_sequences)
        finally:
            owner.execute('DROP SEQUENCE "l\'été"')


def test_sessions_are_reused(site, monkeypatch):
    monkeypatch.setattr(pooling, "LOGINS_PER_SECOND", 0)

    def after_a_login():
        site.run("web", "web", "SELECT 1", "pooled_session")
        return [
            one
            for one in advised(site, doctor_connections.frequent_logins)
            if "Base web " in one.text
        ]

    site.apply("databases:\n  web: {}\n")
    [advice] = after_a_login()
    line = re.search("« (.*) »", advice.remedy)[1]
    site.apply(f"databases:\n  web: {{{line}}}\n")

    assert after_a_login() == []


def test_vanished_database_is_given_up(site):
    if "web" not in site.cluster.settings.databases:
        site.apply("databases:\n  web: {}\n")
    site.sql("DROP DATABASE web WITH (FORCE);")

    cure(site, doctor_databases.lost, "web")


@contextmanager
def clients(site, service, number, query=b""):
    """Keep clients connected to one pooler."""
    pooler = site.cluster.topology.endpoint("pooled", "pgbouncer1")
    way = connect.parameters(site.cluster, service) | {"host": pooler.host, "port": pooler.port}
    with ExitStack() as stack:
        opened = [stack.enter_context(closing(psycopg.connect(**way))) for _ in range(number)]
        for client in opened if query else ():
            client.pgconn.send_query(query)
        yield


@contextmanager
def applied(site, name, value):
    """Apply a variable of .env; the `up` that ends the module applies its former value again."""
    before = site.home.env_file.read_text()
    change_env(site.home, **{name: str(value)})
    try:
        site.task("up")
        yield
    finally:
        site.home.env_file.write_text(before)


def test_larger_pool_serves_the_waiting_clients(site):
    """The new size includes the connections that the pool leaves to the session entries."""
    settings = site.cluster.settings
    number = settings.pgbouncer_pool_size + 1
    with clients(site, "pooled", number, b"SELECT pg_sleep(600)"):
        until(lambda: advised(site, doctor_connections.pools))
        assert "PGBOUNCER_POOL_SIZE" in advised(site, doctor_connections.pools)[0].remedy
        assert "pg_sleep" in site.task("top")

    with (
        applied(site, "PGBOUNCER_POOL_SIZE", number + settings.pgbouncer_sessions),
        clients(site, "pooled", number, b"SELECT pg_sleep(600)"),
    ):
        sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep';"
        until(lambda: int(site.sql(sleeping)) >= number)
        assert advised(site, doctor_connections.pools) == []


def test_advised_number_of_connections_serves_the_session_clients(site):
    number = pools.session_capacity(site.cluster.topology).ceiling
    with clients(site, "pooled_session", number):
        [advice] = advised(site, doctor_connections.session_shortage)
    name, value = advice.remedy.split()[0].split("=")

    with applied(site, name, value), clients(site, "pooled_session", number):
        assert advised(site, doctor_connections.session_shortage) == []
