"""Keep Patroni's dynamic configuration, which is stored in etcd, in line with .env."""

from __future__ import annotations

import yaml

from citadelle.apply.plan import diff
from citadelle.base.progress import warn
from citadelle.clients.patroni import Patroni
from citadelle.deploy import render
from citadelle.model.cluster import Cluster


def suspend_strict(cluster: Cluster) -> None:
    """Let a primary without replicas commit, until it has one (docker/monitor/strict.py)."""
    if cluster.settings.synchronous_strict == "oui":
        Patroni(cluster).ensure_configuration({"synchronous_mode_strict": False})
        warn("Le primaire acquitte seul ses commits, jusqu'à ce qu'un réplica soit synchrone.")


def leave_strict_if_chosen(cluster: Cluster) -> None:
    """Apply SYNCHRONOUS_STRICT=non before any SQL, whose commit could wait for a standby."""
    if cluster.settings.synchronous_strict == "non":
        Patroni(cluster).ensure_configuration({"synchronous_mode_strict": False})


def ensure_dynamic_configuration(cluster: Cluster) -> None:
    """Bring Patroni's dynamic configuration, which is stored in etcd, in line with .env."""
    wanted = yaml.safe_load(render.dynamic_configuration(cluster.topology))
    patroni = Patroni(cluster)
    patroni.ensure_configuration(
        diff.applicable_configuration(cluster.topology, wanted, patroni.members())
    )
