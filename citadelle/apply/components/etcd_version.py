"""Refuse an etcd image that would skip a minor version, or go back to an earlier one.

The reference is etcd's *cluster version*, which rises only once every member runs the next minor
version. An interrupted update can therefore be resumed or undone.
"""

from __future__ import annotations

import re

from citadelle.apply.components.etcd_member import DATA
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.clients.etcd import Etcd
from citadelle.clients.oneoff import volume_files
from citadelle.clients.oneoff.confined import Confined
from citadelle.deploy import containers, images
from citadelle.deploy.images import freshness
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import UID, Role

# The first two numbers of a version; empty if it is unknown.
Series = tuple[int, ...]
# A new quorum has this version until all its members have told theirs (MinClusterVersion).
UNDECIDED = (3, 0)
# bbolt stores a value right after its key. Freed pages may still hold earlier, lower versions.
STORED = rf"grep -aos 'clusterVersion[0-9]\.[0-9]\+\.0' /volume/{DATA}/member/snap/db || true"


def check_package(cluster: Cluster, version: str) -> None:
    """Refuse a Debian version of etcd before it is built: built images become pending changes."""
    _require_step(_running(cluster), freshness.upstream_version(version)[:2])


def check_bundle(cluster: Cluster) -> None:
    """Refuse a bundle's etcd before its images are adopted, while another can still replace it."""
    verified = images.verified_ids()
    image = images.ready(cluster.topology).get("etcd") if verified else None
    if image and (current := _running(cluster)):
        if image in verified:
            image = images.require_verified(image, verified)
        _require_step(current, _of_image(image))


def check_image(cluster: Cluster) -> None:
    """Refuse the image that the members are about to get, whether they run or are stopped."""
    if current := _running(cluster) or _stored(cluster):
        _require_step(current, _of_image(images.name(cluster.topology, "etcd")))


def _of_image(image: str) -> Series:
    return freshness.upstream_version(Confined(image).run("etcd", "--version"))[:2]


def _running(cluster: Cluster) -> Series:
    """Return the cluster version that the running members report."""
    found = containers.observe(cluster)[0]
    members = [node for node in cluster.etcd if node in found and found[node].running]
    return _highest(" ".join(Etcd(cluster).cluster_version(node) for node in members))


def _stored(cluster: Cluster) -> Series:
    """Return the cluster version in the members' data; a new or reset quorum has none."""
    text = ""
    for node in preflight.nodes_with_data(cluster) & {*cluster.etcd}:
        image = cluster.topology.there(images.name(cluster.topology, "pod"), node)
        with ignoring(CitadelleError):  # a member without its disk must not keep the others down
            text += volume_files.run(
                cluster, f"data-{node}", STORED, user=UID[Role.ETCD], image=image
            )
    return _highest(text)


def _highest(text: str) -> Series:
    found = {(int(major), int(minor)) for major, minor in re.findall(r"(\d+)\.(\d+)\.\d+", text)}
    return max(found - {UNDECIDED}, default=())


def _require_step(current: Series, new: Series) -> None:
    if not current or new in (current, following := (current[0], current[1] + 1)):
        return
    old, step, wanted = (".".join(map(str, one)) for one in (current, following, new))
    if new < current:
        rule, way = "ne revient pas à une version mineure antérieure", f"{old} ou {step}"
    else:
        rule, way = "ne saute pas de version mineure", step
    raise CitadelleError(
        f"Le cluster a etcd {old}, et les nouvelles images auraient etcd {wanted} : etcd {rule}. "
        f"Aucun nœud n'a été touché. Prenez d'abord un bundle ou un miroir qui a etcd {way}, "
        "comme une copie datée de Debian testing (DEBIAN_TESTING_MIRROR), puis "
        "relancez la commande. À défaut, refaites etcd à neuf, avec une coupure : suivez "
        "« Changer de version d'etcd » dans docs/mises-a-jour.md."
    )
