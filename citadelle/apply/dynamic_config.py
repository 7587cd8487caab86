"""Keep Patroni's dynamic configuration, which is stored in etcd, in line with .env."""

from __future__ import annotations

import yaml

from citadelle.base.progress import console
from citadelle.clients.patroni import Patroni
from citadelle.deploy import render
from citadelle.model.cluster import Cluster


def suspend_strict(cluster: Cluster) -> None:
    """Let a primary without replicas commit, until `ensure_dynamic_configuration` runs."""
    if cluster.settings.synchronous_strict == "oui":
        Patroni(cluster).ensure_configuration({"synchronous_mode_strict": False})
        console.print("[yellow]⚠[/] SYNCHRONOUS_STRICT suspendu : le primaire est seul.")


def resume_strict(cluster: Cluster) -> None:
    """Undo `suspend_strict`, once a replica streams."""
    if cluster.settings.synchronous_strict == "oui":
        Patroni(cluster).ensure_configuration({"synchronous_mode_strict": True})


def ensure_dynamic_configuration(cluster: Cluster) -> None:
    """Bring Patroni's dynamic configuration, which is stored in etcd, in line with .env."""
    wanted = yaml.safe_load(render.dynamic_configuration(cluster.topology))
    patroni = Patroni(cluster)
    if wanted["synchronous_mode_strict"] and all(m.state != "streaming" for m in patroni.members()):
        # Leave it unchanged: turned on now, it would block every commit until a replica is cloned.
        del wanted["synchronous_mode_strict"]
    patroni.ensure_configuration(wanted)
