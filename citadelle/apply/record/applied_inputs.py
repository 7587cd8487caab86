"""List the inputs that this workstation's files give to a cluster, and compare two such lists."""

from __future__ import annotations

import hashlib
import hmac
import json
from collections.abc import Mapping
from datetime import UTC, datetime

from citadelle import pki
from citadelle.apply.record import catalog_inputs
from citadelle.apply.record.change import Change
from citadelle.base.workspace import ROOT
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from citadelle.model.env import env_file, migration
from citadelle.model.parsing.variables import Secret
from citadelle.model.settings import FIELDS
from citadelle.pki.site import folder

CERTIFICATES = "certificats"
# The prefix of the keyed digest that is stored in place of a secret.
HIDDEN = "secret:"
# Variables that are not recorded: each workstation has its own, and the URL may hold a password.
LOCAL = ("DEBIAN_MIRROR",)


def inputs(cluster: Cluster) -> dict[str, str]:
    """Return, by name, every input that this workstation applies to the cluster."""
    settings, inventory = cluster.settings, cluster.topology.inventory
    typed = env_file.with_defaults(migration.read(cluster.home).values)
    found = {}
    for name in FIELDS.keys() - LOCAL:
        value = getattr(settings, name.lower())
        if isinstance(value, Secret):
            found[name] = _hidden(value, settings.backup_key)
        else:
            found[name] = typed.get(name, "")
    for node in inventory.nodes:
        machine = inventory.machine(node.name).address
        priority = f"priorité {node.priority}" if node.name in cluster.pg else ""
        found[node.name] = ", ".join(filter(None, (node.datacenter, node.rack, machine, priority)))
        found |= {f"{node.name}, disque {key}": path for key, path in node.disks}
    found |= catalog_inputs.inputs(settings.declared)
    names = ("ca", folder.WANTED, folder.SERVED, folder.ANCHORS)
    paths = (path for name in names for path in sorted(cluster.home.pki.glob(f"*/{name}.crt")))
    authorities = (path.read_bytes() for path in paths)
    first_end = datetime.fromtimestamp(min(pki.expiry_timestamps(cluster).values()), UTC)
    templates = (path.read_bytes() for path in sorted((ROOT / "config").rglob("*.j2")))
    return found | {
        "datacenters": ", ".join(inventory.datacenters),
        "autorités": _digest(b"".join(authorities)),
        CERTIFICATES: f"jusqu'au {first_end:%Y-%m-%d %H:%M:%S} UTC",
        "version de Citadelle": _digest(
            b"".join(templates) + images.tag(cluster.topology, "").encode()
        ),
    }


def _hidden(value: Secret, key: Secret) -> str:
    return HIDDEN + hmac.digest(key.reveal().encode(), value.reveal().encode(), "sha256").hex()[:16]


def rekeyed(cluster: Cluster, before: Mapping[str, str]) -> dict[str, str]:
    """Return earlier inputs in which a new backup key does not make every secret look changed."""
    s, found = cluster.settings, dict(before)
    for name in FIELDS:
        value = getattr(s, name.lower())
        keys = s.backup_keys.values() if isinstance(value, Secret) else ()
        if any(before.get(name) == _hidden(value, key) for key in keys):
            found[name] = _hidden(value, s.backup_key)
    return found


def changes(before: Mapping[str, str], after: Mapping[str, str]) -> list[Change]:
    """Return the inputs that differ, with the values of secrets hidden."""
    differences = []
    for name in sorted(before.keys() | after.keys()):
        old = before.get(name, "")
        new = after.get(name, "")
        if old == new:
            continue
        if old.startswith(HIDDEN) or new.startswith(HIDDEN):
            differences.append(Change(name, "(secret)", "(autre secret)"))
        else:
            differences.append(Change(name, old, new))
    return differences


def identity(found: Mapping[str, str]) -> str:
    """Return the digest by which a workstation remembers these inputs."""
    return _digest(json.dumps(found, sort_keys=True).encode())


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]
