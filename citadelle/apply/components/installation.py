"""Give the machines their images, and validate and deliver the files that a start needs."""

from __future__ import annotations

from citadelle.apply.components import etcd_version, lifecycle, network_changes, reload
from citadelle.apply.record import conflicts
from citadelle.backup import keys
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.deploy import compose, delivery, images, validate
from citadelle.deploy.images import image_build
from citadelle.machines import data_volumes, dns, engine_trial, preflight
from citadelle.model.cluster import Cluster
from citadelle.model.settings import MAJOR
from citadelle.model.topology.roles import Role


def install(cluster: Cluster, steps: Steps, *, may_stop: bool = False) -> None:
    """Update the images and the delivered files, except PostgreSQL's (see `install_postgres`).

    A configuration that HAProxy rejects is never delivered, because a container that restarts by
    itself would read it. build/compose.env is written as soon as etcd knows its new peer port.
    """
    with steps.step("Vérifications"):
        preflight.check(cluster)
        conflicts.refuse_older(cluster)
    engine_trial.check(cluster, steps)
    ensure_images(cluster, steps)
    keys.refuse_dropped(cluster, images.name(cluster.topology, "pod"))
    dns.check(cluster)
    if MAJOR not in compose.read_env(cluster.home.compose_env):
        # This workstation has no record of the version, so the data are asked.
        data_volumes.refuse_other_major(cluster)
    if pending := delivery.pending(cluster):
        with steps.step("Configurations validées par HAProxy"):
            validate.proxies(cluster, pending)
    old = network_changes.with_old_etcd_ports(cluster)
    if old is not None and engine.names(
        "volume", machines=cluster.topology.reachable, cluster=cluster.name
    ):
        with steps.step("etcd : nouveau port des membres"):
            network_changes.update_peer_urls(old, cluster)
    if may_stop:
        network_changes.stop_if_incompatible(cluster, steps)
    compose.write(cluster)
    with steps.step("Livraison des fichiers"):
        others = [c for c in cluster.topology.consumers if c.role is not Role.PG]
        delivery.deliver(cluster, images.name(cluster.topology, "pod"), others)
        # The packet filters must admit the joining nodes before any later check can pass.
        reload.load_filters(
            cluster, lifecycle.running(cluster) & {*cluster.topology.pause_containers}
        )


def ensure_images(cluster: Cluster, steps: Steps) -> None:
    """Give every machine its images; raise CitadelleError if etcd cannot move to its new one."""
    build_images(cluster, steps)
    image_build.send(cluster, steps)
    etcd_version.check_image(cluster)


def build_images(cluster: Cluster, steps: Steps) -> None:
    """Take the missing images from the running cluster or from a bundle, or build them."""
    image_build.fetch_running(cluster, steps)
    etcd_version.check_bundle(cluster)
    image_build.build(cluster, steps)


def install_postgres(cluster: Cluster, steps: Steps, *, whole: bool = True) -> None:
    """Validate and deliver PostgreSQL's files; Patroni's validation needs a ``whole`` etcd."""
    with steps.step("Configurations validées par Patroni, et livrées"):
        if whole and (pending := {*delivery.pending(cluster)} & {*cluster.pg}):
            validate.patroni(cluster, pending)
        else:
            validate.settings(cluster)
        nodes = [c for c in cluster.topology.consumers if c.role is Role.PG]
        delivery.deliver(cluster, images.name(cluster.topology, "pod"), nodes)
