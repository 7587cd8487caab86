"""Test a repository with the wrong encryption key, as when .env is recreated after a disaster."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.backup import backups, repository
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import pgbackrest
from citadelle.deploy import delivery, images
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.variables import Secret
from citadelle.model.topology.roles import Role
from citadelle.recovery.restore import side_copy
from citadelle.recovery.restore.copies import Request


@pytest.fixture
def wrong_key(arena: Cluster) -> Iterator[Cluster]:
    """Yield the cluster while backups and restores use another key, but archiving does not."""
    topology = arena.topology
    readers = [reader for reader in topology.consumers if reader.role in (Role.JOBS, Role.COPY)]
    image = images.name(topology, "pod")
    other = arena.with_settings(backup_key=Secret("une-autre-que-celle-qui-a-chiffre"))
    delivery.deliver(other, image, readers)
    yield other
    delivery.deliver(arena, image, readers)


def test_wrong_key_is_named(wrong_key: Cluster) -> None:
    """Restores and backups both fail, and the restore's message says what to do."""
    with pytest.raises(CitadelleError, match=r"BACKUP_KEY de \.env : remettez"):
        side_copy.restore(wrong_key, Request(), Steps())
    with pytest.raises(CitadelleError, match="Sauvegarde impossible"):
        backups.take(wrong_key, "incr", lambda _: None)
    found = repository.observe(wrong_key.topology)
    (told,) = backups.warnings(wrong_key.topology, found)
    assert "backup1 ne dit pas" in told


def test_right_key_opens_it_again(arena: Cluster) -> None:
    assert pgbackrest.state(arena.topology)["backups"]
