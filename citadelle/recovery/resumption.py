"""Bring the whole cluster back into service at the end of a recovery procedure.

No plan is made: its checks could refuse files that the operator can only correct once the cluster
serves, and the procedure has already decided that every container may be replaced.
"""

from __future__ import annotations

from citadelle.apply import startup
from citadelle.apply.components import etcd_member
from citadelle.apply.nodes import disk_moves
from citadelle.backup import backups
from citadelle.base.progress import Steps
from citadelle.model.cluster import Cluster


def resume_service(cluster: Cluster, steps: Steps) -> None:
    """Start every container as described, and take a backup if the repository has none.

    Raises:
        RefusedError: at the very end, if PostgreSQL has refused some declarations.
    """
    refusal = None
    try:
        startup.start(cluster, steps)
    except startup.RefusedAtStartError as error:
        refusal = error
    backups.ensure_first(cluster, steps)
    etcd_member.place_leader(cluster, steps)
    disk_moves.clean_up(cluster)
    if refusal:
        raise refusal
