"""Inspect the containers' volumes: file modes, owners and contents, secrets and private keys.

A short-lived container without a network mounts the volumes read-only. It has none of the cluster's
labels, so that no other command takes it for a part of the cluster.
"""

from __future__ import annotations

import re
import tarfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    load_pem_private_key,
)

from citadelle.audit.reads import cached
from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import streams
from citadelle.clients.oneoff.confined import UNLISTED, Confined, Mount, Tmpfs, Volume, owned
from citadelle.deploy import delivery, images, secret_scan
from citadelle.model.cluster import Cluster
from citadelle.model.env import private_files
from citadelle.model.topology.certificate_specs import certificates
from citadelle.model.topology.credentials import EXTERNAL_SECRETS, held_by
from citadelle.model.topology.inventory import LocatedName
from citadelle.model.topology.roles import Container, files_uid
from citadelle.pki.site import folder

DIRECTORY_MODE = 0o500
PRIVATE_KEY = re.compile(
    rb"-----BEGIN ([A-Z ]*)PRIVATE KEY-----.+?-----END \1PRIVATE KEY-----\n?", re.DOTALL
)
# The canaries (the strings to search for) are also written to a tmpfs among the volumes: grep must
# find each one there, or it did not work. Its exit code is of no use (2 when a file vanishes), so
# unreadable files are listed afterwards. Outside etcd, files over 64 MiB are skipped: they are
# application tables, possibly terabytes, to which no component writes.
WITNESS = "temoin"
SEARCH = shell.load(__file__, "search_volumes.sh", witness=WITNESS)


@dataclass(frozen=True)
class File:
    """A delivered file or directory, by its path in the volume."""

    path: str
    mode: int
    uid: int
    gid: int
    directory: bool
    regular: bool
    content: bytes = b""


Delivered = dict[str, tuple[File, ...]]


@cached
def delivered(cluster: Cluster) -> Delivered:
    """Return the contents of each consumer's configuration volume, by container name."""
    names = [container.name for container in cluster.topology.consumers]
    found = []
    for volumes in _by_machine(cluster, [f"conf-{name}" for name in names]):
        argv = _reader(cluster, volumes, "tar", "-C", "/volumes", "-c", ".")
        with streams.command(argv) as stream, tarfile.open(fileobj=stream, mode="r|") as archive:
            found += [(member.name, _file(archive, member)) for member in archive]
    return {name: tuple(_below(f"./conf-{name}", found)) for name in names}


def _by_machine(cluster: Cluster, volumes: Sequence[str]) -> list[list[LocatedName]]:
    """Return the volumes' full names, grouped by machine."""
    full = [delivery.volume(cluster.topology, volume) for volume in volumes]
    return [
        [one for one in full if one.machine == m] for m in dict.fromkeys(v.machine for v in full)
    ]


def _file(archive: tarfile.TarFile, member: tarfile.TarInfo) -> File:
    source = archive.extractfile(member) if member.isfile() else None
    content = source.read() if source is not None else b""
    bits = (member.mode & 0o7777, member.uid, member.gid)
    return File(member.name, *bits, member.isdir(), member.isfile(), content)


def _below(top: str, found: Iterable[tuple[str, File]]) -> Iterator[File]:
    for path, file in found:
        if path == top or path.startswith(f"{top}/"):
            rest = path.removeprefix(top).removeprefix("/")
            yield File(rest, *(getattr(file, n) for n in File.__dataclass_fields__ if n != "path"))


@cached
def secrets_in_data(cluster: Cluster) -> tuple[secret_scan.Hit, ...]:
    """Return the secrets and keys found in the data of etcd and PostgreSQL.

    Raises:
        CitadelleError: when a file there cannot be read, a volume is empty, or grep fails.
    """
    volumes = [v for v in delivery.volumes(cluster.topology) if v.startswith(("data-", "wal-"))]
    found = (_hits(cluster, own) for own in _by_machine(cluster, volumes))
    return tuple(sorted(hit for hits in found for hit in hits))


def _hits(cluster: Cluster, volumes: Sequence[LocatedName]) -> set[secret_scan.Hit]:
    canaries = secret_scan.of_cluster(cluster)
    argv = _reader(cluster, volumes, "sh", "-c", SEARCH)
    hits = set()
    with streams.command(argv, stdin=b"\n".join(canaries)) as stream:
        for line in stream:
            path, _, text = line.rstrip(b"\n").partition(b"\0")
            place = path.decode(errors="replace").removeprefix("./")
            if not text:
                raise CitadelleError(f"Non lu dans les données : {place}")
            hits.add(secret_scan.Hit(canaries[text], place))
    found = {hit for hit in hits if hit.place.startswith(f"{WITNESS}/")}
    if {hit.name for hit in found} != set(canaries.values()):
        raise CitadelleError("La recherche dans les données n'a pas trouvé ses propres témoins.")
    return hits - found


def _reader(
    cluster: Cluster, volumes: Sequence[LocatedName], program: str, *arguments: str
) -> list[str]:
    """Return the command line of a confined container that can only read these volumes."""
    machine, start = volumes[0].machine, f"{cluster.name}_"
    # The engine would silently create a missing volume.
    if missing := {*volumes} - {*owned(cluster, "volume", [machine])}:
        raise CitadelleError(f"Volumes absents : {', '.join(sorted(missing))}.")
    mounts: list[Mount] = [Tmpfs(f"/volumes/{WITNESS}")]
    mounts += [
        Volume(v, f"/volumes/{v.removeprefix(start)}", read_only=True, nocopy=True) for v in volumes
    ]
    image, rights = LocatedName(images.name(cluster.topology, "pod"), machine), ["DAC_READ_SEARCH"]
    reader = Confined(
        image,
        user=0,
        rights=rights,
        mounts=mounts,
        workdir="/volumes",
        environment={"LC_ALL": "C"},
        labels=UNLISTED,
        logged=False,
    )
    return reader.stream_command(program, *arguments)


def metadata_faults(
    container: Container, files: Iterable[File], expected: set[str]
) -> Iterator[str]:
    """Yield each delivered file that has a wrong mode, owner or type, is unlisted or is missing."""
    owner = files_uid(container.role)
    paths = set()
    for file in files:
        where = f"{container.name}:{file.path or '.'}"
        wanted = DIRECTORY_MODE if file.directory else delivery.MODE
        if file.mode != wanted:
            yield f"{where} : mode {file.mode:04o} au lieu de {wanted:04o}"
        if (file.uid, file.gid) != (owner, owner):
            yield f"{where} : {file.uid}:{file.gid} au lieu de {owner}:{owner}"
        if not file.directory and not file.regular:
            yield f"{where} : ni fichier ni répertoire"
        if not file.directory:
            paths.add(file.path)
    for path in sorted(paths ^ expected):
        yield f"{container.name}:{path} : {'en trop' if path in paths else 'manque'}"


def content_faults(
    container: Container, files: Iterable[File], expected: Mapping[str, bytes]
) -> Iterator[str]:
    """Yield each delivered file that is missing, or differs from what would be delivered now."""
    found = {file.path: file.content for file in files if file.regular}
    for path, content in sorted(expected.items()):
        if path not in found:
            yield f"{container.name}:{path} : manque"
        elif found[path] != content:
            yield f"{container.name}:{path} : autre contenu que celui du dépôt et de .env"


def secret_faults(
    container: Container, files: Iterable[File], canaries: dict[bytes, str]
) -> Iterator[str]:
    """Yield each secret that a container's files hold but should not, or lack but should hold."""
    content = [(file.path, [file.content]) for file in files if file.regular]
    hits = secret_scan.search(content, canaries).hits
    allowed = held_by(container)
    for hit in hits:
        if hit.name.split()[0] not in allowed:
            yield f"{hit.name} en clair dans {container.name}:{hit.place}"
    # The secret of an external server is only delivered while .env has that server's address.
    for name in sorted(allowed - EXTERNAL_SECRETS.keys() - {hit.name for hit in hits}):
        yield f"{name} absent des fichiers de {container.name}, qui devraient l'avoir"


def public_key(pem: bytes) -> bytes:
    """Return the public key (DER) of a PEM private key; raise ValueError if it is invalid."""
    key = load_pem_private_key(pem, None)
    return key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def keys_of(home: Home) -> dict[bytes, str]:
    """Map the public key of each private key on the operator's disk to its ``plane/name``."""
    return {
        public_key(private_files.read(home, path)): f"{path.parent.name}/{path.stem}"
        for path in sorted(home.pki.glob("*/*.key"))
    }


def key_owners(cluster: Cluster) -> dict[str, str]:
    """Map each private key in service, as ``plane/name``, to the container that owns it."""
    found = {}
    for spec in certificates(cluster.topology):
        key = site.key if (site := folder.shown(cluster.home, spec)) else None
        found[f"{key.parent.name}/{key.stem}" if key else f"{spec.plane}/{spec.name}"] = (
            spec.container
        )
    return found


def key_faults(found: Delivered, keys: dict[bytes, str], owners: dict[str, str]) -> Iterator[str]:
    """Yield each private key that is outside its owner's volume, or missing from it."""
    held = set()
    for name, files in sorted(found.items()):
        for file in files:
            for match in PRIVATE_KEY.finditer(file.content):
                key = keys.get(_public(match.group()), "inconnue")
                held.add((key, name))
                if owners.get(key) != name:
                    yield f"clé {key} dans {name}:{file.path}"
    for key, owner in sorted(owners.items()):
        if (key, owner) not in held:
            yield f"clé {key} absente de {owner}"


def _public(pem: bytes) -> bytes:
    """Return the public key, or empty bytes if the PEM block is not a readable key."""
    try:
        return public_key(pem)
    except (ValueError, TypeError):
        return b""
