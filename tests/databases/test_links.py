"""Test postgres_fdw, and logical slots across a switchover and a failover."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from citadelle.apply.components import dynamic_config, readiness
from citadelle.audit.controls import replication, roles
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni
from citadelle.model.parsing.quoting import literal
from tests.current import _former
from tests.operator import invoke

SECONDS = 180
FILE = """
databases:
  registre:
    slots:
      abonne: {{role: cdc, all_tables: oui}}
      texte: {{role: cdc, plugin: test_decoding}}
    servers:
      ancien: {{address: {address}, port: {port}, database: {database}}}
"""
TABLE = "CREATE TABLE ledger (n int PRIMARY KEY);"
# pg_recvlogical reconnects by itself.
RECEIVE = 'exec pg_recvlogical --dbname="$(cat /tmp/way)" --slot=texte --start --file=/tmp/changes'


@pytest.fixture(scope="module")
def other(site):
    """Yield an external PostgreSQL, used both as a subscriber and as a foreign server."""
    with _former.running(site.cluster) as found:
        site.apply(FILE.format(address=found.address, port=_former.PORT, database=_former.DATABASE))
        yield found
    for name in ("abonne", "texte"):
        site.task("db.slot", name, "--drop")


def until(condition, what):
    """Wait until a condition is true."""
    wait_until(lambda: None if condition() else "non", what, SECONDS)


def test_foreign_server(site, other):
    """The owner can read through the server, but cannot point it at another address."""
    other.sql("CREATE TABLE lits AS SELECT 7 AS n;")
    other.sql("CREATE ROLE citadelle LOGIN PASSWORD 'essai'; GRANT SELECT ON lits TO citadelle;")
    site.run(
        "registre",
        "registre",
        "CREATE USER MAPPING FOR CURRENT_USER SERVER ancien OPTIONS (user 'citadelle', "
        "password 'essai'); CREATE FOREIGN TABLE lits (n int) SERVER ancien",
    )

    assert site.run("registre", "registre", "TABLE lits", "pooled") == [(7,)]
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        site.run("registre", "registre", "ALTER SERVER ancien OPTIONS (SET hostaddr '127.0.0.1')")


@contextmanager
def writing(site):
    """Yield the rows whose commit was acknowledged, which grow while the block lasts."""
    place, stop, written = site.parameters("registre", "registre", "pooled"), threading.Event(), []

    def write():
        number = 0
        while not stop.wait(0.1):
            with suppress(psycopg.Error), psycopg.connect(**place, autocommit=True) as session:
                while not stop.wait(0.01):
                    session.execute("INSERT INTO ledger VALUES (%s)", [number := number + 1])
                    written.append(number)

    with ThreadPoolExecutor(1) as pool:
        task = pool.submit(write)
        try:
            yield written
        finally:
            stop.set()
        task.result()


def consume(site, other):
    """Start a subscriber and pg_recvlogical, both through port 5000."""
    box = site.cluster.topology.container("former")
    place = site.parameters("registre", "cdc")
    authority = (site.home.pki / "server" / "ca.crt").read_bytes()
    way = make_conninfo(**place | {"sslrootcert": "/tmp/ca.crt"})
    engine.execute(box, "sh", "-c", "cat > /tmp/ca.crt", stdin=authority)
    engine.execute(box, "sh", "-c", "cat > /tmp/way", stdin=way.encode())
    engine.cli.docker("exec", "--detach", box, "sh", "-c", RECEIVE)
    other.sql(
        f"{TABLE} CREATE SUBSCRIPTION abonne CONNECTION {literal(way)} PUBLICATION abonne "
        "WITH (create_slot = false);"
    )

    def received():
        lines = engine.execute(box, "cat", "/tmp/changes").splitlines()
        return {int(line.rpartition(":")[2]) for line in lines if "INSERT: n[" in line}

    return received, lambda: {int(n) for n in other.sql("TABLE ledger;").split()}


def test_consumers_miss_no_row(site, other):
    """They also receive no row that the new primary lacks."""
    site.run("registre", "registre", TABLE)
    consumers = consume(site, other)

    def followed(written):
        count = len(written) + 50
        until(lambda: len(written) > count, "Écritures")
        for rows in consumers:
            until(lambda rows=rows: written[count] in rows(), "Consommateur")

    with writing(site) as written:
        followed(written)
        site.task("switchover")
        followed(written)
        for name in ("abonne", "texte"):
            until(lambda n=name: site.task("db.slot", n).count("pg") == 2, "Copies du slot")
        # The primary has commits that its standby lacks: a consumer must not have them either.
        lost = site.leader
        box = site.cluster.topology.container(lost)
        physical = "SELECT active_pid FROM pg_replication_slots WHERE slot_type = 'physical';"
        engine.execute(box, "sh", "-c", f"kill -STOP {' '.join(site.sql(physical).split())}")
        site.sql(
            "SET synchronous_commit = local; "
            "INSERT INTO public.ledger SELECT -n FROM generate_series(1, 20000) AS n;",
            "registre",
        )
        engine.cli.docker("kill", box)
        until(lambda: Patroni(site.cluster).leader() not in (None, lost), "Autre primaire")
        followed(written)
        engine.cli.docker("start", box)
    readiness.wait_healthy(site.cluster, SECONDS)

    there = {n for (n,) in site.run("registre", "registre", "TABLE ledger")}
    assert {*written} <= there
    for rows in consumers:
        until(lambda rows=rows: max(there) in rows(), "Dernière ligne")
        assert rows() == there
    controls = (*roles.CONTROLS, *replication.CONTROLS)
    assert [found for one in controls if not (found := one.check(site.cluster)).ok] == []
    assert json.loads(site.task("plan", "--json"))["actions"] == []


def test_forced_failover_invalidates_the_slots(site, other):
    """The subscriber has a row that the promoted node lacks, and would skip its first commits."""
    topology, lost = site.cluster.topology, site.leader
    replicas = [topology.container(node) for node in site.cluster.pg if node != lost]
    for name in ("abonne", "texte"):
        until(lambda n=name: site.task("db.slot", n).count("pg") == 2, "Copies du slot")
    engine.cli.docker("kill", *replicas)
    until(lambda: Patroni(site.cluster).commits_blocked(lost), "Commits en attente")
    dynamic_config.suspend_strict(site.cluster)
    site.run("registre", "registre", "INSERT INTO ledger VALUES (0)")
    until(lambda: other.sql("SELECT 1 FROM ledger WHERE n = 0;").strip(), "Consommateur en avance")
    engine.cli.docker("kill", topology.container(lost))
    engine.cli.docker("start", *replicas)
    until(lambda: invoke(site.home, "failover", "--plan").returncode == 0, "Fin du bail")

    sentence = site.task("failover", "--plan").split('"')[1]
    said = site.task("failover", "--without-archive", "--confirm", sentence)

    assert "Slots logiques invalidés" in said
    assert "perdu (promotion forcée)" in site.task("db.slot", "abonne")
    site.task("node.rebuild", lost, "--yes")
    other.sql(
        "ALTER SUBSCRIPTION abonne DISABLE; ALTER SUBSCRIPTION abonne SET (slot_name = NONE);"
    )
    other.sql("DROP SUBSCRIPTION abonne;")
    for name in ("abonne", "texte"):
        site.task("db.slot", name, "--drop")
    site.task("up")
    other.sql("DROP TABLE ledger;")
    consume(site, other)
    until(lambda: " lu, " in site.task("db.slot", "abonne"), "Nouveau consommateur")


def test_slot_that_is_gone_is_reported_and_not_made_anew(site, other):
    """A new slot would hide the changes that its consumer has missed."""
    assert "arrêtez-le" in site.task("db.slot", "abonne", "--drop", code=2)
    other.sql("DROP SUBSCRIPTION abonne;")

    assert "Le slot abonne est perdu" in site.task("up")
    assert "n'existe plus" in site.task("db.slot", "abonne")


@pytest.mark.usefixtures("other")
def test_last_line_is_not_removed_while_a_slot_is_there(site):
    """PostgreSQL would not start again."""
    text = site.home.databases.read_text(encoding="utf-8")
    site.write("databases: {registre: }")
    try:
        assert "invoke db.slot NOM --drop" in site.task("up", code=2)
    finally:
        site.write(text)
