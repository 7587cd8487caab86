"""Test that a second repository restores everything after a total loss, the first one included."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from ipaddress import ip_network
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from citadelle.backup import backups, fetch
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, wait_until
from citadelle.clients import connect, engine
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from citadelle.recovery.restore import in_place
from citadelle.recovery.restore.copies import Request
from tests.backup._repository import PLACE, burn, copied, shell
from tests.confined import Confined, labels
from tests.operator import change_env, invoke

PORT = 2022
CONFIGURATION = """
[copie]
type = sftp
host = {address}
port = {port}
user = citadelle
key_file = /etc/citadelle/id_ed25519
known_hosts_file = /etc/citadelle/known_hosts
shell_type = none
"""
Key = Ed25519PrivateKey | ec.EllipticCurvePrivateKey
# A server has a host key of each kind, and any of them may be negotiated.
HOST_KEYS: dict[str, Callable[[], Key]] = {
    "ed25519": Ed25519PrivateKey.generate,
    "ecdsa": lambda: ec.generate_private_key(ec.SECP256R1()),
}


def _write(path: Path, key: Key) -> str:
    """Write an SSH key; return its public half, as `authorized_keys` has it."""
    shape = serialization.PrivateFormat.OpenSSH
    pem = key.private_bytes(serialization.Encoding.PEM, shape, serialization.NoEncryption())
    path.write_bytes(pem)
    path.chmod(0o600)
    public = serialization.PublicFormat.OpenSSH
    return key.public_key().public_bytes(serialization.Encoding.OpenSSH, public).decode()


@pytest.fixture(scope="module")
def sftp_root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the folder that the SFTP server serves."""
    return tmp_path_factory.mktemp("house")


@pytest.fixture(scope="module")
def mirrored(arena: Cluster, sftp_root: Path) -> Iterator[Cluster]:
    """Yield the cluster with a second repository on an SFTP server."""
    # This address of the host remains when the cluster's networks are removed.
    (bridge,) = engine.api.inspect("network", "bridge")
    address = str(ip_network(bridge["IPAM"]["Config"][0]["Subnet"])[1])
    way = arena.home.mirror
    way.mkdir()
    known = [_write(sftp_root / kind, new()) for kind, new in HOST_KEYS.items()]
    (way / "known_hosts").write_text("".join(f"[{address}]:{PORT} {key}\n" for key in known))
    (way / "rclone.conf").write_text(CONFIGURATION.format(address=address, port=PORT))
    allowed = _write(way / "id_ed25519", Ed25519PrivateKey.generate())
    (sftp_root / "authorized_keys").write_text(allowed)
    name = arena.topology.container("sftp")
    options = ["--detach", f"--name={name}", *labels(arena), f"--volume={sftp_root}:/house"]
    server = Confined(
        images.name(arena.topology, "mirror"), network="host", user=0, options=options
    )
    keys = [f"--key=/house/{kind}" for kind in HOST_KEYS]
    # Tests write in its folder too: it must not answer from its cache.
    keys += ["--authorized-keys=/house/authorized_keys", "--dir-cache-time=0s"]
    server.run("rclone", "serve", "sftp", "/house", f"--addr={address}:{PORT}", *keys)
    change_env(arena.home, BACKUP_COPY_ADDRESS=address, BACKUP_COPY_PORT=str(PORT))
    _up(arena)
    yield Cluster.load(arena.home)
    change_env(arena.home, BACKUP_COPY_ADDRESS="")
    _up(arena)
    engine.cli.docker("rm", "--force", name)
    for path in way.iterdir():
        path.unlink()
    way.rmdir()


def _up(cluster: Cluster) -> None:
    done = invoke(cluster.home, "up")
    assert done.returncode == 0, done.stdout + done.stderr


def test_first_repository_is_not_overwritten(mirrored: Cluster) -> None:
    """The first repository may be newer than the copy."""
    with pytest.raises(CitadelleError, match="garde déjà des sauvegardes"):
        fetch.run(mirrored, Steps())


def test_interrupted_upload_is_not_under_its_name(mirrored, sftp_root):
    name, size = "backup/main/backup.history/large", 400 * 2**20
    mirror = mirrored.topology.container(f"{mirrored.topology.backup[0]}-mirror")
    copied(mirrored, "sftp")
    shell(mirrored, f"truncate --size={size} {PLACE}/{name}")
    engine.cli.docker("restart", mirror)
    wait_until(lambda: None if [*sftp_root.glob(f"*/{name}")] else "rien", "Envoi", 60, poll=0.01)
    engine.cli.docker("stop", mirror)

    assert [path.stat().st_size for path in sftp_root.glob(f"*[0-9]/{name}")] in ([], [size])
    copied(mirrored, "sftp")
    assert [path.stat().st_size for path in sftp_root.glob(f"*/{name}")] == [size]
    shell(mirrored, f"rm {PLACE}/{name}")


def test_everything_burnt_and_the_repository_too(mirrored: Cluster, sftp_root: Path) -> None:
    """The restore needs only the SFTP copy, its access files, .env and the certificates.

    The backups are deleted first, and that deletion reaches the copy.
    """
    mark = str(datetime.now(UTC))
    with connect.connection(mirrored, "rw") as connection:
        connection.execute("CREATE TABLE burnt AS SELECT %s::text AS mark", (mark,))
    backups.flush(mirrored)
    copied(mirrored, "sftp")
    before = datetime.now(UTC)
    (folder,) = sftp_root.glob("2*[0-9]")
    (expired := sftp_root / f"{folder.name}.supprimes" / "20200101-000000").mkdir(parents=True)
    shell(mirrored, f"rm -r {PLACE}/backup/main/2* {PLACE}/archive/main/*-*/*/; sleep 1")
    copied(mirrored, "sftp")
    assert not [*folder.glob("backup/main/2*/backup.manifest")]
    assert not expired.exists()
    burn(mirrored)

    with pytest.raises(CitadelleError, match="--at MOMENT"):
        fetch.run(mirrored, Steps())
    fetch.run(mirrored, Steps(), at=before)
    in_place.run(mirrored, Request(), lambda _: None, Steps())

    with connect.connection(mirrored, "rw") as connection:
        assert connection.execute("SELECT mark FROM burnt").fetchone() == (mark,)
        connection.execute("DROP TABLE burnt")
    assert status.observe(mirrored).problems() == []
    in_place.forget_former(mirrored)
    # The original cluster may still run elsewhere, so the restored one uses another folder.
    copied(mirrored, "sftp")
    assert len([*sftp_root.glob("2*[0-9]")]) == len(("before", "after"))
