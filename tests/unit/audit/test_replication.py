"""Test that the audit detects a replica with weakened authentication or verification."""

from __future__ import annotations

import pytest

from citadelle.audit.controls import replication
from tests.laboratory import PG
from tests.unit import factory

TOPOLOGY = factory.topology()
USER = TOPOLOGY.settings.replicator_user
LEADER, *REPLICAS = PG
# This is the connection string as pg_stat_wal_receiver shows it.
RECEIVER = (
    f"user={USER} passfile=/run/patroni/pgpass channel_binding=prefer host=pg1 port=5432 "
    "sslmode=verify-full sslcert=/etc/citadelle/tls/replicator.crt "
    "sslkey=/etc/citadelle/tls/replicator.key sslrootcert=/etc/citadelle/tls/ca-server.crt "
    "gssencmode=disable target_session_attrs=any"
)
PROVEN = f"t|TLSv1.3|/CN={USER}"
SENDERS = tuple(f"{node}|{PROVEN}" for node in REPLICAS)


def failing(
    monkeypatch: pytest.MonkeyPatch, changes: dict[tuple[str, str], tuple[str, ...]]
) -> set[str]:
    """Return the controls that fail when one query has another answer on one node."""
    answers = {
        (LEADER, replication.SYNCHRONOUS): (REPLICAS[0],),
        (LEADER, replication.SENDERS): SENDERS,
        **{(node, replication.RECEIVER): (RECEIVER,) for node in REPLICAS},
    } | changes
    monkeypatch.setattr(replication, "leader", lambda _: LEADER)
    monkeypatch.setattr(replication, "sql", lambda _, node, query: answers[node, query])
    cluster = factory.cluster()
    return {c.identifier for c in replication.CONTROLS if not c.check(cluster).ok}


def test_our_replication_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    assert failing(monkeypatch, {}) == set()


@pytest.mark.parametrize("rows", [(), ("",)])
def test_no_synchronous_replica_is_seen(
    monkeypatch: pytest.MonkeyPatch, rows: tuple[str, ...]
) -> None:
    """A commit would be on one node alone."""
    assert failing(monkeypatch, {(LEADER, replication.SYNCHRONOUS): rows}) == {"RE-01"}


@pytest.mark.parametrize("node", REPLICAS)
@pytest.mark.parametrize(
    ("old", "new"),
    [
        (f"user={USER}", "user=postgres"),
        # With these values, the replica would not verify the server's identity.
        ("sslmode=verify-full", "sslmode=require"),
        ("sslmode=verify-full ", ""),
        ("sslcert=/etc/citadelle/tls/replicator.crt", "sslcert=/tmp/autre.crt"),
        ("sslrootcert=/etc/citadelle/tls/ca-server.crt", "sslrootcert=system"),
        ("gssencmode=disable", "gssencmode=prefer"),
        (RECEIVER, ""),
    ],
)
def test_weak_replica_connection_settings_are_reported(
    monkeypatch: pytest.MonkeyPatch, node: str, old: str, new: str
) -> None:
    """The replica could stream from an impostor; one that is not streaming also fails."""
    assert old in RECEIVER
    words = RECEIVER.replace(old, new)

    assert failing(monkeypatch, {(node, replication.RECEIVER): (words,)}) == {"RE-02"}


@pytest.mark.parametrize(
    "rows",
    [
        (SENDERS[0], f"{REPLICAS[1]}|f||"),
        (SENDERS[0], f"{REPLICAS[1]}|t|TLSv1.2|/CN={USER}"),
        (SENDERS[0], f"{REPLICAS[1]}|t|TLSv1.3|"),
        (SENDERS[0], f"{REPLICAS[1]}|t|TLSv1.3|/CN=rewind"),
        (),
    ],
)
def test_replica_without_tls_1_3_and_certificate_is_reported(
    monkeypatch: pytest.MonkeyPatch, rows: tuple[str, ...]
) -> None:
    """The cases are no TLS, TLS 1.2, a missing or wrong certificate, and no replica at all."""
    assert failing(monkeypatch, {(LEADER, replication.SENDERS): rows}) == {"RE-03"}
