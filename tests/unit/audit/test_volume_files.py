"""Test the audit rules on the modes and owners of delivered files, and on where secrets go."""

from __future__ import annotations

import io
import tarfile
from dataclasses import replace

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from citadelle.audit.controls import secrets
from citadelle.audit.inspection import volume_files
from citadelle.audit.inspection.volume_files import Delivered, File
from citadelle.audit.reads import fresh
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy import delivery, secret_scan
from citadelle.model.cluster import Cluster
from citadelle.model.settings import FIELDS
from citadelle.model.topology.credentials import (
    CREDENTIALS,
    NO_USER,
    PASSWORD_LISTENERS,
    PATRONI_USER,
    held_by,
)
from citadelle.model.topology.roles import Container, Role
from tests.laboratory import READERS
from tests.unit import factory
from tests.unit.factory import CLUSTER

every_reader = pytest.mark.parametrize("reader", READERS, ids=lambda reader: reader.name)
CANARIES = secret_scan.of_settings(CLUSTER.settings)
PG1 = next(reader for reader in READERS if reader.name == "pg1")
FILE = File("patroni.yml", 0o400, 902, 902, directory=False, regular=True)
OWNERS = volume_files.key_owners(CLUSTER)


@pytest.fixture(scope="module")
def delivered_volumes(
    certified_cluster: Cluster, tmp_path_factory: pytest.TempPathFactory
) -> Delivered:
    """Return what the audit reads when each volume holds what `invoke up` delivers."""
    archive = tmp_path_factory.mktemp("volumes") / "volumes.tar"
    made = io.BytesIO(delivery.tar(certified_cluster, READERS))
    with tarfile.open(fileobj=made) as source, tarfile.open(archive, "w") as target:
        for member in source:
            content = source.extractfile(member)
            member.name = f"./conf-{member.name}"
            target.addfile(member, content)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(volume_files, "_reader", lambda *_: ["cat", str(archive)])
        return volume_files.delivered(fresh(certified_cluster))


def expected_paths(reader: Container, cluster: Cluster) -> set[str]:
    """Return the paths that a reader's volume must hold."""
    return {*delivery.files(cluster, reader)}


@every_reader
def test_delivered_files_are_in_order(
    delivered_volumes: Delivered, certified_cluster: Cluster, reader: Container
) -> None:
    assert (
        list(
            volume_files.metadata_faults(
                reader, delivered_volumes[reader.name], expected_paths(reader, certified_cluster)
            )
        )
        == []
    )


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"mode": 0o444}, "mode 0444 au lieu de 0400"),
        ({"mode": 0o640}, "mode 0640 au lieu de 0400"),
        ({"uid": 0}, "0:902 au lieu de 902:902"),
        ({"gid": 0}, "902:0 au lieu de 902:902"),
        ({"regular": False}, "ni fichier ni répertoire"),
        ({"path": "autre"}, "pg1:autre : en trop"),
        ({"path": "autre"}, "pg1:patroni.yml : manque"),
        ({"directory": True, "mode": 0o755}, "mode 0755 au lieu de 0500"),
    ],
)
def test_file_out_of_order_is_reported(change: dict[str, object], words: str) -> None:
    """A wrong mode or owner could let another account read a key."""
    changed = replace(FILE, **change)  # type: ignore[arg-type]  # the row's own types
    assert any(words in f for f in volume_files.metadata_faults(PG1, [changed], {"patroni.yml"}))


@every_reader
def test_secrets_are_delivered_to_their_holders(
    delivered_volumes: Delivered, reader: Container
) -> None:
    """Each role's rendered files hold exactly the secrets that the credentials table lists."""
    assert list(volume_files.secret_faults(reader, delivered_volumes[reader.name], CANARIES)) == []


def test_secret_at_the_wrong_place_is_reported(delivered_volumes: Delivered) -> None:
    """PostgreSQL needs only the verifier of an application's password."""
    value = CLUSTER.settings.app_password.reveal()
    extra = replace(FILE, path="oubli", content=value.encode())
    faults = list(volume_files.secret_faults(PG1, [*delivered_volumes["pg1"], extra], CANARIES))
    assert faults == ["APP_PASSWORD en clair dans pg1:oubli"]


@every_reader
def test_delivered_contents_are_the_repository_s(
    delivered_volumes: Delivered, certified_cluster: Cluster, reader: Container
) -> None:
    expected = delivery.files(certified_cluster, reader)
    assert list(volume_files.content_faults(reader, delivered_volumes[reader.name], expected)) == []


def content_faults(
    monkeypatch: pytest.MonkeyPatch, home: Home, volumes: Delivered, *pending: str
) -> list[str]:
    """Return SE-12's faults for these volumes; ``pending`` containers run with older files."""
    monkeypatch.setattr(volume_files, "delivered", lambda _: volumes)
    monkeypatch.setattr(delivery, "pending", lambda *_: list(pending))
    (control,) = [c for c in secrets.CONTROLS if c.identifier == "SE-12"]
    finding = control.check(factory.cluster(home))
    return [] if finding.ok else finding.seen.splitlines()


def test_delivered_volumes_pass(
    monkeypatch: pytest.MonkeyPatch, delivered_volumes: Delivered, certified_cluster: Cluster
) -> None:
    assert content_faults(monkeypatch, certified_cluster.home, delivered_volumes) == []


@pytest.mark.parametrize(
    ("name", "path"),
    [
        ("pgbouncer1", "pgbouncer_hba.conf"),
        ("pgbouncer2-net", "nftables.conf"),
        ("haproxy1", "haproxy.cfg"),
        ("pg3-gw", "haproxy.cfg"),
        ("pg2", "pg_hba.conf"),
        ("etcd3", "etcd.yml"),
        ("tools", "pgpass"),
        ("pg1", "tls/pg-server.crt"),
    ],
)
def test_file_changed_in_its_volume_is_seen(
    monkeypatch: pytest.MonkeyPatch,
    delivered_volumes: Delivered,
    certified_cluster: Cluster,
    name: str,
    path: str,
) -> None:
    """One edit could add a « trust » line, or a filter rule that accepts everything."""
    changed = [
        replace(f, content=b"x" + f.content) if f.path == path else f
        for f in delivered_volumes[name]
    ]
    volumes = {**delivered_volumes, name: tuple(changed)}

    assert content_faults(monkeypatch, certified_cluster.home, volumes) == [
        f"{name}:{path} : autre contenu que celui du dépôt et de .env"
    ]


def test_file_that_misses_is_seen(
    monkeypatch: pytest.MonkeyPatch, delivered_volumes: Delivered, certified_cluster: Cluster
) -> None:
    """A control that read nothing must not pass."""
    said = content_faults(
        monkeypatch, certified_cluster.home, {**delivered_volumes, "etcd1-net": ()}
    )

    assert said == ["etcd1-net:nftables.conf : manque"]


def test_container_made_for_other_files_is_seen(
    monkeypatch: pytest.MonkeyPatch, delivered_volumes: Delivered, certified_cluster: Cluster
) -> None:
    """PgBouncer and the packet filter read files at startup, so delivery is not enough."""
    said = content_faults(monkeypatch, certified_cluster.home, delivered_volumes, "pgbouncer2")

    assert said == ["pgbouncer2 : démarré avec d'autres fichiers (« invoke up »)"]


def test_absent_secret_is_reported(delivered_volumes: Delivered) -> None:
    """The credentials table would otherwise be wrong about who holds the secret."""
    kept = [file for file in delivered_volumes["pg1"] if file.path != "patroni.yml"]
    faults = list(volume_files.secret_faults(PG1, kept, CANARIES))
    assert "POSTGRES_PASSWORD absent des fichiers de pg1, qui devraient l'avoir" in faults


def test_keys_are_with_their_owners(
    delivered_volumes: Delivered, certified_cluster: Cluster
) -> None:
    assert (
        list(
            volume_files.key_faults(
                delivered_volumes, volume_files.keys_of(certified_cluster.home), OWNERS
            )
        )
        == []
    )


def extra_key_faults(delivered_volumes: Delivered, home: Home, pem: bytes) -> list[str]:
    """Return the faults reported when haproxy1's volume holds an extra key."""
    extra = replace(FILE, path="tls/oubli.key", content=b"\n" + pem)
    volumes = {**delivered_volumes, "haproxy1": (*delivered_volumes["haproxy1"], extra)}
    return list(volume_files.key_faults(volumes, volume_files.keys_of(home), OWNERS))


@pytest.mark.parametrize("key", ["server/ca", "tunnel/pg1", "rest/operator"])
def test_key_of_another_is_reported(
    delivered_volumes: Delivered, certified_cluster: Cluster, key: str
) -> None:
    """A CA's key lets its holder impersonate anyone, and a node's key that node."""
    pem = (certified_cluster.home.pki / f"{key}.key").read_bytes()
    assert extra_key_faults(delivered_volumes, certified_cluster.home, pem) == [
        f"clé {key} dans haproxy1:tls/oubli.key"
    ]


def test_unknown_key_is_reported(delivered_volumes: Delivered, certified_cluster: Cluster) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    assert extra_key_faults(delivered_volumes, certified_cluster.home, pem) == [
        "clé inconnue dans haproxy1:tls/oubli.key"
    ]


def test_broken_key_is_reported(delivered_volumes: Delivered, certified_cluster: Cluster) -> None:
    """A PEM block that cannot be parsed must not be skipped."""
    marker = b"PRIVATE" + b" KEY"  # split, so that secret scanners do not flag this file
    pem = b"-----BEGIN %b-----\nAAAA\n-----END %b-----\n" % (marker, marker)
    assert extra_key_faults(delivered_volumes, certified_cluster.home, pem) == [
        "clé inconnue dans haproxy1:tls/oubli.key"
    ]


def test_missing_key_is_reported(delivered_volumes: Delivered, certified_cluster: Cluster) -> None:
    """A volume without its keys was not read, or not delivered."""
    volumes = {**delivered_volumes, "etcd1": ()}
    faults = list(
        volume_files.key_faults(volumes, volume_files.keys_of(certified_cluster.home), OWNERS)
    )
    assert faults == [
        "clé dcs-client/etcd1 absente de etcd1",
        "clé dcs-peer/etcd1 absente de etcd1",
    ]


VOLUME = delivery.volume(CLUSTER.topology, "conf-pg1")


def test_reader_sees_volumes_and_nothing_else(
    monkeypatch: pytest.MonkeyPatch, certified_cluster: Cluster
) -> None:
    """The reader runs as root, so it gets no network and only read-only mounts."""
    monkeypatch.setattr(
        "citadelle.clients.engine.names", lambda *_argv, **_labels: ["citadelle_conf-pg1"]
    )
    monkeypatch.setattr(engine.cli, "command", lambda *argv: list(argv))
    argv = volume_files._reader(fresh(certified_cluster), [VOLUME], "tar", "-c")
    hard = {"--network=none", "--read-only", "--cap-drop=ALL", "--cap-add=DAC_READ_SEARCH"}
    mounts = [word for word in argv if word.startswith(("--mount", "--volume"))]
    assert (hard - {*argv}, [mount.endswith(":ro,nocopy") for mount in mounts]) == (set(), [True])


def test_missing_volume_is_not_made(
    monkeypatch: pytest.MonkeyPatch, certified_cluster: Cluster
) -> None:
    """`docker run` would create an empty volume, which would pass the audit."""
    monkeypatch.setattr("citadelle.clients.engine.names", lambda *_argv, **_labels: [])
    with pytest.raises(CitadelleError, match="Volumes absents : citadelle_conf-pg1"):
        volume_files._reader(fresh(certified_cluster), [VOLUME], "tar")


# --- The table of credentials -----------------------------------------------------------------


def test_every_secret_has_its_row() -> None:
    """A new secret without listeners and holders would be checked nowhere."""
    assert sorted(c.secret for c in CREDENTIALS) == sorted(CLUSTER.settings.secrets())


def test_users_are_variables_or_imposed_names() -> None:
    """The settings are the only source of configurable user names."""
    users = {name for name, field in FIELDS.items() if field.metadata["kind"] == "user"}
    assert {c.user for c in CREDENTIALS} == {*users, "root", PATRONI_USER, NO_USER}


def test_doors_are_known_and_all_used() -> None:
    """A listener that no secret opens, or that has no description, is a mistake."""
    assert {listener for c in CREDENTIALS for listener in c.listeners} == set(PASSWORD_LISTENERS)


@pytest.mark.parametrize("role", [Role.ETCD, Role.GATEWAY, Role.HAPROXY, Role.GUARD])
def test_these_roles_hold_no_password(role: Role) -> None:
    """They authenticate with certificates, and HAProxy holds only a password's hash."""
    assert held_by(Container("pg1", role, "pg1")) == frozenset()


def test_no_password_opens_both_postgresql_and_the_console() -> None:
    for credential in CREDENTIALS:
        if {"console", "statistics"} & {*credential.listeners}:
            assert len(credential.listeners) == 1, credential.secret
