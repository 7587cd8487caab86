"""Test that each container receives only its own files, private to its account."""

from __future__ import annotations

import io
import re
import tarfile

import pytest

from citadelle.clients.oneoff import prune_guard
from citadelle.deploy import delivery
from citadelle.model.cluster import Cluster
from citadelle.model.topology.certificate_specs import TRUSTED
from citadelle.model.topology.roles import UID, Container, Role
from tests.laboratory import READERS
from tests.unit import factory
from tests.unit.pki_home import ALL

CONTENT = {"a": b"1", "b": b"2"}
every_reader = pytest.mark.parametrize("reader", READERS, ids=lambda c: c.name)


@pytest.fixture(scope="module")
def members(certified_cluster: Cluster) -> list[tarfile.TarInfo]:
    """Return the members of the delivered archive."""
    with tarfile.open(fileobj=io.BytesIO(delivery.tar(certified_cluster, READERS))) as archive:
        return archive.getmembers()


def members_of(members: list[tarfile.TarInfo], reader: Container) -> list[tarfile.TarInfo]:
    """Return the members that go to one container."""
    return [m for m in members if m.name.split("/")[0] == reader.name]


def test_digest_is_stable() -> None:
    """The order of the files does not matter: an unchanged container is left alone."""
    assert delivery.digest(CONTENT) == delivery.digest(dict(reversed(CONTENT.items())))


@pytest.mark.parametrize(
    "other",
    [
        {"a": b"1", "b": b"3"},
        {"a": b"1", "c": b"2"},
        {"a": b"1"},
        {"a": b"1", "b": b"2", "c": b""},
        {"a": b"", "1b": b"2"},
        {"a": b"1b2"},
    ],
)
def test_digest_changes_with_anything(other: dict[str, bytes]) -> None:
    """Any changed byte, name or file must replace the container that reads it."""
    assert delivery.digest(other) != delivery.digest(CONTENT)


def test_pg_hba_alone_replaces_no_container(certified_cluster: Cluster) -> None:
    """A running PostgreSQL can reload this file."""
    line = "hostssl app rapports 192.0.2.0/24 scram-sha-256"
    other = factory.cluster(certified_cluster.home, PG_HBA_EXTRA=line)

    assert delivery.digests(other) == delivery.digests(certified_cluster)
    assert delivery.tar(other, READERS) != delivery.tar(certified_cluster, READERS)


def test_pooler_restarts_for_another_user_but_not_for_another_password(certified_cluster):
    """After RELOAD, PgBouncer keeps a user who has left userlist.txt."""

    def restarted(**variables):
        after = delivery.digests(factory.cluster(certified_cluster.home, **variables))
        changed = dict(after.items() - delivery.digests(certified_cluster).items())
        return changed.keys() & {*certified_cluster.topology.pgbouncer}

    assert restarted(PGBOUNCER_STATS_USER="lecteur") == {"pgbouncer1", "pgbouncer2"}
    assert restarted(PGBOUNCER_STATS_PASSWORD="un-autre-mot-de-passe-assez-long") == set()


@every_reader
def test_files_are_read_only_by_their_account(
    members: list[tarfile.TarInfo], reader: Container
) -> None:
    """They hold keys and passwords, which even their owner must not change."""
    modes = {(m.isdir(), m.mode) for m in members_of(members, reader)}

    assert modes == {(True, 0o500), (False, 0o400)}


@every_reader
def test_files_belong_to_the_role_s_account(
    members: list[tarfile.TarInfo], reader: Container
) -> None:
    """Root owns the files of containers that start as root, such as a gateway."""
    owner = 0 if reader.role in (Role.GATEWAY, Role.HOLDER, Role.GUARD) else UID[reader.role]

    assert {(m.uid, m.gid) for m in members_of(members, reader)} == {(owner, owner)}


def test_archive_is_for_readers_only(members: list[tarfile.TarInfo]) -> None:
    """No path may lead out of a container's directory."""
    assert {m.name.split("/")[0] for m in members} == {c.name for c in READERS}
    assert [m.name for m in members if ".." in m.name or m.name.startswith("/")] == []


def test_no_authority_s_key_is_delivered(certified_cluster: Cluster) -> None:
    """Whoever held such a key could issue any certificate of its plane."""
    archive = delivery.tar(certified_cluster, READERS)

    assert [
        p for p in certified_cluster.home.pki.glob("*/ca.key") if p.read_bytes() in archive
    ] == []


@every_reader
def test_container_gets_its_own_certificates_only(
    certified_cluster: Cluster, reader: Container
) -> None:
    """It also gets its peers' authorities. HAProxy takes certificate and key in one file."""
    pem = reader.role in (Role.GATEWAY, Role.HAPROXY)
    expected = {f"tls/ca-{plane}.crt" for plane in TRUSTED[reader.role]}
    for certificate in ALL:
        if certificate.container == reader.name:
            suffixes = ("pem",) if pem else ("crt", "key")
            expected |= {f"tls/{certificate.file}.{suffix}" for suffix in suffixes}
    found = delivery.files(certified_cluster, reader)

    assert {path for path in found if path.startswith("tls/")} == expected


def test_pem_is_certificate_then_key(certified_cluster: Cluster) -> None:
    """HAProxy expects this order."""
    tunnel = certified_cluster.home.pki / "tunnel"
    reader = next(c for c in READERS if c.name == "haproxy1")
    expected = b"".join((tunnel / f"haproxy1.{end}").read_bytes() for end in ("crt", "key"))

    assert delivery.files(certified_cluster, reader)["tls/tunnel-client.pem"] == expected


def test_selinux_label_is_not_delivered() -> None:
    """``cp -a`` left a volume at the writer's s0:c686,c814, for a pod at s0:c218,c1000."""
    copies = re.findall(r"\bcp((?: -\S+)*)", delivery.SCRIPT)

    assert copies == [" -dR --preserve=mode,ownership,timestamps"]


def test_only_volumes_that_up_fills_again_are_left_to_a_prune() -> None:
    kinds = {name.partition("-")[0] for name in delivery.volumes(factory.CLUSTER.topology)}

    assert kinds - set(prune_guard.PROTECTED_PREFIXES) == {"conf"}
