"""Deliver configuration files and certificates to each container's own volume, as a tar archive.

The archive carries modes and owners, so nothing depends on the operator's account. No secret passes
through the environment, an image or a command line.
"""

from __future__ import annotations

import hashlib
import io
import tarfile
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

from citadelle import pki
from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import WRITE_ANY, Confined, Tmpfs, Volume, labels, owned
from citadelle.deploy import disk_checks, reloadable, render, site_authorities
from citadelle.model.catalog import secret_settings
from citadelle.model.cluster import Cluster
from citadelle.model.env import private_files
from citadelle.model.network import ldap_auth
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology, kept_logs
from citadelle.model.topology.certificate_specs import TRUSTED, certificates
from citadelle.model.topology.disk_layout import devices, owner
from citadelle.model.topology.inventory import LocatedName, Machine
from citadelle.model.topology.roles import Container, Role, files_uid
from citadelle.pki.site import folder

# HAProxy takes certificate and key in one file.
PEM_ROLES = (Role.GATEWAY, Role.HAPROXY)
MODE = 0o400
# Roles that call servers outside the cluster, and the variable that names those servers' authority.
OUTSIDE_CA = {Role.LOG: "SYSLOG_CA", Role.ALERTS: "ALERT_CA", Role.S3: "BACKUP_S3_CA"}
# The container label that holds the digest of the files that it read at startup.
LABEL = "config"

SCRIPT = shell.load(__file__, "delivery.sh")
LISTING = "cd /volumes && find . -type f -printf '%C@  %p\\n' -exec sha256sum {} +"
SHA256_DIGITS = 64


class Delivered(NamedTuple):
    """A file in a volume; ``ctime`` is its delivery time, by the clock of that machine."""

    sha256: str
    ctime: float


def files(cluster: Cluster, container: Container) -> dict[str, bytes]:
    """Return everything the container reads, by path below ``/etc/citadelle``."""
    texts = render.files(cluster.topology, container, pki.fingerprint(cluster.home))
    texts = {**texts, **render.stanza_files(cluster.topology, container)}
    found = {path: text.encode() for path, text in texts.items()}
    for plane in TRUSTED[container.role]:
        found[f"tls/ca-{plane}.crt"] = folder.trusted_by(cluster.home, plane, container.role)
    if container.role is Role.WATCH:
        rules = render.template("watch/certificats.yml.j2", ends=pki.expiry_timestamps(cluster))
        found["certificats.yml"] = rules.encode()
    if container.role is Role.MIRROR:
        found |= _mirror_files(cluster.home)
    if container.role is Role.PG:
        found |= ldap_files(cluster)
    # A restored copy must answer as the cluster does.
    if container.role in (Role.PG, Role.COPY):
        found |= _secret_settings_file(cluster.settings)
    # Mail and webhooks use this file name too, since by default all trust the plane `syslog`.
    named = OUTSIDE_CA.get(container.role)
    if named and (path := getattr(cluster.settings, named.lower())):
        plane = "s3" if container.role is Role.S3 else "syslog"
        found[f"tls/ca-{plane}.crt"] = _external_ca(cluster.home, named, path)
    for certificate in certificates(cluster.topology):
        if certificate.container == container.name:
            crt, key_file = folder.delivered(cluster.home, certificate)
            key, target = private_files.read(cluster.home, key_file), f"tls/{certificate.file}"
            if container.role in PEM_ROLES:
                found[f"{target}.pem"] = crt + key
            else:
                found |= {f"{target}.crt": crt, f"{target}.key": key}
    return found


def _mirror_files(home: Home) -> dict[str, bytes]:
    """Return the rclone files that the operator wrote for the backup mirror."""
    paths = (path for path in home.mirror.glob("*") if path.is_file())
    found = {path.name: private_files.read(home, path) for path in paths}
    if "rclone.conf" not in found:
        where = (home.mirror / "rclone.conf").relative_to(home.path)
        raise CitadelleError(
            f"BACKUP_COPY_ADDRESS est défini, {where} est absent : docs/sauvegardes.md en donne un."
        )
    return found


def ldap_files(cluster: Cluster) -> dict[str, bytes]:
    """Return the files that PostgreSQL needs to reach the LDAP directory, if there is one."""
    if not (s := cluster.settings).ldap_address:
        return {}
    found = {
        ldap_auth.CONFIGURATION: render.ldap_configuration(cluster.topology).encode(),
        ldap_auth.AUTHORITY: _external_ca(cluster.home, "LDAP_CA", s.ldap_ca),
    }
    if s.ldap_bind_password:
        found[ldap_auth.SECRET] = s.ldap_bind_password.reveal().encode()
    return found


def _secret_settings_file(settings: Settings) -> dict[str, bytes]:
    """Return the file of the secret settings, if there are any."""
    catalog = settings.catalog
    secrets = list(catalog.session_secrets())
    # The monitoring and the DBAs enter every database, even without a profile there.
    profiles = {
        name: catalog.profiles(catalog.roles_by_name[name]) for name in catalog.dba_accounts
    }
    profiles[settings.monitoring_user] = {}
    withheld = [
        secret._replace(account=account, value="")
        for secret in secrets
        for account, databases in profiles.items()
        if secret.database and secret.database not in databases
    ]
    content = secret_settings.delivered([*withheld, *secrets])
    return {secret_settings.DELIVERED_FILE: content} if content else {}


def _external_ca(home: Home, variable: str, path: str) -> bytes:
    """Read the CA certificate of external servers, a file that the operator supplies."""
    try:
        return site_authorities.read(home.path / path)
    except OSError as error:
        reason = f"illisible ({error.strerror})"
        raise CitadelleError(f".env : {variable} = {path} : {reason}.") from None
    except CitadelleError as error:
        reason = str(error).removesuffix(".")
        raise CitadelleError(f".env : {variable} = {path} : {reason}.") from None


def digest(content: dict[str, bytes]) -> str:
    """Return the SHA-256 (hexadecimal) of a container's files, names included."""
    total = hashlib.sha256()
    for path in sorted(content):
        for part in (path.encode(), content[path]):
            total.update(len(part).to_bytes(8, "big") + part)
    return total.hexdigest()


def startup_digest(role: Role, content: Mapping[str, bytes]) -> str:
    """Return the digest of the parts of its files that a consumer reads only at startup."""
    parts = {path: reloadable.at_start(role, path, data) for path, data in content.items()}
    return digest({path: part for path, part in parts.items() if part})


def digests(cluster: Cluster) -> dict[str, str]:
    """Return the startup digest of each consumer, by container name."""
    return {c.name: startup_digest(c.role, files(cluster, c)) for c in cluster.topology.consumers}


def tar(
    cluster: Cluster, consumers: Sequence[Container], only: Callable[[str], bool] | None = None
) -> bytes:
    """Return one archive, a directory per container, with final owners and modes."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for container in consumers:
            owner = files_uid(container.role)
            content = files(cluster, container)
            for directory in (container.name, f"{container.name}/tls"):
                archive.addfile(_member(directory, owner, tarfile.DIRTYPE, 0o500))
            for path in sorted(filter(only, content)):
                data = content[path]
                member = _member(f"{container.name}/{path}", owner, tarfile.REGTYPE, MODE)
                member.size = len(data)
                archive.addfile(member, io.BytesIO(data))
    return buffer.getvalue()


def _member(path: str, owner: int, kind: bytes, mode: int) -> tarfile.TarInfo:
    member = tarfile.TarInfo(path)
    member.type, member.mode = kind, mode
    # PgBouncer detects a changed auth file by its mtime: the inode and size may be the same.
    member.mtime = int(time.time())
    member.uid = member.gid = owner
    return member


def volumes(topology: Topology) -> tuple[str, ...]:
    """Return the names of the cluster's volumes, without the cluster prefix."""
    return (
        *(f"conf-{container.name}" for container in topology.consumers),
        *(f"data-{node}" for node in (*topology.etcd, *topology.pg, *topology.watch)),
        *(f"silences-{node}" for node in topology.watch),
        *(f"log-{node}" for node in topology.pg),
        *kept_logs.volumes(topology),
        *(name for name in devices(topology) if name.startswith(("wal", "gauge"))),
        *(
            f"{part}-{node}"
            for node in topology.backup
            for part in ("archive", "backup", "drill", "copies")
        ),
    )


def volume(topology: Topology, name: str) -> LocatedName:
    """Return the engine's name for one of those volumes, tied to its node's machine."""
    return topology.there(f"{topology.settings.cluster_name}_{name}", name.partition("-")[2])


def create_volumes(cluster: Cluster, machines: Sequence[Machine] = ()) -> None:
    """Create the missing volumes, with the cluster's labels; an existing one is left alone."""
    known = {(name, engine.where(name)) for name in owned(cluster, "volume", machines)}
    bound = devices(cluster.topology)
    wanted = [volume(cluster.topology, v) for v in volumes(cluster.topology) if v not in bound]

    def create(machine: Machine) -> None:
        disk_checks.create(cluster, machine, [name for name, there in known if there == machine])
        for name in wanted:
            if name.machine == machine and (name, machine) not in known:
                engine.volumes.create(
                    name, labels(cluster), owner=owner(name.removeprefix(f"{cluster.name}_"))
                )

    engine.each(machines or cluster.topology.reachable, create)


def deliver(
    cluster: Cluster,
    image: str,
    consumers: Sequence[Container],
    only: Callable[[str], bool] | None = None,
) -> list[str]:
    """Fill the consumers' volumes, with ``only`` some paths if given; return those that changed."""
    consumers = [one for one in consumers if cluster.topology.is_present(one.name)]
    machines = [*dict.fromkeys(cluster.topology.machine(c.node) for c in consumers)]
    create_volumes(cluster, machines)

    def fill(machine: Machine) -> list[str]:
        own = [c for c in consumers if cluster.topology.machine(c.node) == machine]
        mounts = [Volume(f"{cluster.name}_conf-{c.name}", f"/volumes/{c.name}") for c in own]
        writer = Confined(
            LocatedName(image, machine), user=0, rights=WRITE_ANY, mounts=[Tmpfs("/new"), *mounts]
        )
        partly = ("sh", "partly") if only else ()
        return writer.run("sh", "-c", SCRIPT, *partly, stdin=tar(cluster, own, only)).split()

    return [name for changed in engine.each(machines, fill).values() for name in changed]


def listing(
    cluster: Cluster, found: Mapping[str, engine.Container], only: Collection[str] = ()
) -> dict[str, dict[str, Delivered]]:
    """Return the files in the consumers' volumes, on the machines of the ``found`` containers."""
    topology = cluster.topology
    # Any image can list files, and one that is in use is sure to be present.
    tools = {
        topology.container(name).machine: found[name].image_id
        for name in (*topology.haproxy, *topology.pause_containers)  # HAProxy has no pod
        if name in found
    }
    return _listing(cluster, tools, only)


def listing_anywhere(cluster: Cluster) -> dict[str, dict[str, Delivered]]:
    """Do as `listing` on each machine that has a pod's image, even without any container."""
    tools = {
        machine: identifier
        for machine in cluster.topology.reachable
        for identifier in engine.images.identifiers(f"{cluster.name}/pod", machine).values()
    }
    return _listing(cluster, tools, ())


def _listing(
    cluster: Cluster, tools: Mapping[Machine, str], only: Collection[str]
) -> dict[str, dict[str, Delivered]]:
    topology = cluster.topology

    def read(machine: Machine) -> list[str]:
        known = owned(cluster, "volume", [machine])
        own = [c.name for c in topology.consumers if topology.machine(c.node) == machine]
        volumes_ = {name: f"{cluster.name}_conf-{name}" for name in own if name in (only or own)}
        mounts = [
            Volume(v, f"/volumes/{name}", read_only=True)
            for name, v in volumes_.items()
            if v in known
        ]
        image = LocatedName(tools[machine], machine)
        lister = Confined(image, user=0, rights=["DAC_OVERRIDE"], mounts=mounts)
        return lister.run("sh", "-c", LISTING).splitlines() if mounts else []

    rows = [line.partition("  ./") for lines in engine.each(tools, read).values() for line in lines]
    hashes = {path: value for value, _, path in rows if len(value) == SHA256_DIGITS}
    content: dict[str, dict[str, Delivered]] = {}
    for value, _, path in rows:
        if path in hashes and len(value) != SHA256_DIGITS:
            name, _, inner = path.partition("/")
            content.setdefault(name, {})[inner] = Delivered(hashes[path], float(value))
    return content


def pending(cluster: Cluster) -> list[str]:
    """Return the containers that are absent or were not created with the current files."""
    found = engine.containers.find(*owned(cluster, "container"))
    current = {cluster.topology.short(one.name): one.labels.get(LABEL) for one in found}
    wanted = digests(cluster)
    names = cluster.topology.present(cluster.topology.container_names)
    return [name for name in names if current.get(name) != wanted[name]]
