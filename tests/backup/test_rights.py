"""Test what an attacker gains from the repository's disk, the repository or a PostgreSQL pod."""

from __future__ import annotations

import pytest

from citadelle.backup import backups
from citadelle.base.errors import CitadelleError
from citadelle.clients import connect, engine, pgbackrest
from citadelle.model.cluster import Cluster

CANARY = "dossier-tres-secret-du-canari"
PGBACKREST = ("pgbackrest", "--config=/etc/citadelle/pgbackrest.conf")
STANZA = "--stanza=main"
# The pod uses its own access to the archives to try to delete a backup.
SPOIL = (*PGBACKREST, STANZA, "repo-rm")


def test_stolen_repository_shows_nothing(arena: Cluster) -> None:
    """Neither the backups nor the archives have a readable word of the data."""
    with connect.connection(arena, "rw") as connection:
        connection.execute("CREATE TABLE IF NOT EXISTS canari (texte text)")
        connection.execute("INSERT INTO canari VALUES (%s)", [CANARY])
    backups.flush(arena)
    backups.take(arena, "incr", lambda _: None)
    search = 'grep -rlaF "$1" "$2" | wc -l'
    container = pgbackrest.jobs_container(arena.topology)
    primary = arena.topology.container(arena.pg[0])

    def found(where: str, place: str) -> int:
        return int(engine.execute(where, "sh", "-c", search, "sh", CANARY, place))

    assert found(container, "/var/lib/pgbackrest") == 0
    assert found(primary, "/var/lib/citadelle/pgdata/pg_wal") > 0


def test_stolen_pod_erases_no_backup(arena: Cluster) -> None:
    """It sends archives to the very server that keeps the backups, and cannot change them."""
    pod = arena.topology.container(arena.pg[0])

    with pytest.raises(CitadelleError, match="Read-only file system"):
        engine.execute(pod, *SPOIL, "backup/main/backup.info")

    assert pgbackrest.state(arena.topology)["backups"]


def test_stolen_pod_silences_no_state(arena: Cluster) -> None:
    """A pod can send an invalid timeline history, which must not hide the repository's state."""
    receiver = arena.topology.container(arena.topology.backup[0])
    rubbish = "archive/main/17-1/000000FF.history"
    engine.execute(receiver, "tee", f"/var/lib/pgbackrest/{rubbish}", stdin=b"rien")
    try:
        assert pgbackrest.state(arena.topology)["backups"]
    finally:
        pgbackrest.run(arena.topology, "repo-rm", rubbish)


@pytest.mark.parametrize("node", ["pg1", "pg3"])
def test_stolen_repository_writes_no_data(arena: Cluster, node: str) -> None:
    """The agent sees a PostgreSQL's data, and cannot write them."""
    agent = arena.topology.container(f"{node}-agent")
    place = "/var/lib/citadelle/pgdata"

    assert "PG_VERSION" in engine.execute(agent, "ls", place)
    with pytest.raises(CitadelleError, match="Read-only file system"):
        engine.execute(agent, "touch", f"{place}/intrus")


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT * FROM pg_authid",
        "COPY (SELECT 1) TO PROGRAM 'id'",
        "SELECT pg_read_file('PG_VERSION')",
    ],
)
def test_stolen_repository_is_no_superuser(arena: Cluster, sql: str) -> None:
    """Its role has only the rights that a backup needs."""
    agent = arena.topology.container("pg1-agent")
    port = f"--port={arena.settings.pg_port}"
    argv = ("psql", port, "--username=citadelle_backup", "--dbname=postgres", f"--command={sql}")

    with pytest.raises(CitadelleError, match="permission denied"):
        engine.execute(agent, *argv)
