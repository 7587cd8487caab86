"""Test rotating every internal password, then every certificate authority, under client load."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime
from types import ModuleType
from unittest.mock import Mock

import pytest

from citadelle import pki
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import planner
from citadelle.apply.procedures import rotation
from citadelle.apply.switchover import pause
from citadelle.clients import etcd_users
from citadelle.clients.etcd import Etcd, EtcdError
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts
from citadelle.lab.faults import run
from citadelle.lab.load.result import Result
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.variables import Secret
from citadelle.model.topology.certificate_specs import PLANES
from citadelle.observe import status
from citadelle.pki import ca_rotation, store
from citadelle.pki.ca_rotation import Stage
from tests.resilience._clients import served

# Clients keep a connection this long, and each roll waits for that at both poolers.
LIFETIME_SECONDS = 2
# The password rotation is interrupted just before each of these steps in turn.
CUTS: list[tuple[ModuleType, str]] = [
    (env, "change"),
    (etcd_users, "ensure_auth"),
    (rotation, "_reload_patroni"),
    (accounts, "ensure_roles"),
    (pause, "paused"),
    (rotation, "_reload_poolers"),
]


@dataclass(frozen=True)
class Rotated:
    """The secrets before the rotation, and what the clients saw during it."""

    start: datetime
    secrets: dict[str, Secret]
    authorities: dict[str, str]
    identity: str
    last_failover: dict[str, str] | None
    writers: Result
    readers: Result


@pytest.fixture(scope="module")
def rotated(arena: Cluster) -> Rotated:
    """Rotate the internal passwords with six interruptions, then rotate everything.

    This includes the authorities that are trusted outside the cluster, because these clients read
    the new file as soon as it exists.
    """
    secrets, authorities = arena.settings.secrets(), pki.authorities(arena.home)
    identity, start = pki.fingerprint(arena.home), datetime.now(UTC)
    last_failover = status.observe(arena).last_failover
    with pytest.MonkeyPatch.context() as whole, served(arena, LIFETIME_SECONDS) as seen:
        whole.setattr(rotation, "EXTERNAL_PLANES", {})
        whole.setattr(rotation, "INTERNAL_PLANES", tuple(PLANES))
        for module, step in CUTS:
            with pytest.MonkeyPatch.context() as cut:
                cut.setattr(module, step, Mock(side_effect=KeyboardInterrupt))
                with pytest.raises(KeyboardInterrupt):
                    rotation.rotate_passwords(arena, OperationContext(arena))
        rotation.rotate_everything(arena, OperationContext(arena))
    writers, readers = (load.result for load in seen)
    return Rotated(start, secrets, authorities, identity, last_failover, writers, readers)


def test_clients_saw_nothing(rotated: Rotated) -> None:
    """Pooled clients get no error, and no write is lost."""
    assert (rotated.writers.errors, rotated.readers.errors) == ((), ())
    assert (rotated.writers.verdict.lost, rotated.writers.verdict.phantom) == (0, 0)


def test_every_password_is_new(arena: Cluster, rotated: Rotated) -> None:
    """Patroni and etcd refuse their old passwords."""
    after = Cluster.load(arena.home).settings.secrets()

    assert {n for n in rotation.PASSWORDS if after[n] == rotated.secrets[n]} == set()
    assert not Patroni(arena).accepts_password(arena.pg[0])  # the old password
    with pytest.raises(EtcdError):
        Etcd(arena).login("root", rotated.secrets["ETCD_ROOT_PASSWORD"].reveal())


def test_every_authority_is_new(arena: Cluster, rotated: Rotated) -> None:
    """The old authorities are no longer trusted, and the cluster keeps its identity."""
    after = pki.authorities(arena.home)

    assert {ca_rotation.stage(arena.home, plane) for plane in PLANES} == {Stage.ALONE}
    assert [plane for plane, digest in after.items() if digest == rotated.authorities[plane]] == []
    assert [len(store.trusted(arena.home, plane)) for plane in PLANES] == [1] * len(PLANES)
    assert pki.fingerprint(arena.home) == rotated.identity


def test_nothing_is_left_to_do(arena: Cluster, rotated: Rotated) -> None:
    """Each node has restarted several times, but planned restarts raise no alert."""
    cluster = Cluster.load(arena.home)
    seen, alerts = status.observe(cluster), run.alerts(cluster, rotated.start)

    assert seen.problems() == []
    assert planner.make(cluster).actions == []
    # The failover of test_import.py keeps this alert for five minutes, and it fires again when
    # Prometheus restarts.
    assert alerts.keys() <= {"FailoverImprevu"}
    assert seen.last_failover == rotated.last_failover
