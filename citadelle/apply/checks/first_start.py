"""Refuse to create an empty cluster in the place of one whose data are lost.

It would have that cluster's name and keys, so applications would connect to it, and its backups
would go to the same copies. The folder's record of what was applied shows that there was a cluster:
`up` and `vault.import` write it, git shares it, and `destroy` removes it.
"""

from __future__ import annotations

from citadelle.backup import backups
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from citadelle.model.topology.disk_layout import node_of, paths


def begin(home: Home) -> None:
    """Note a first start, which writes that record before it has created any data."""
    if not home.applied.is_file():
        files.replace(home.first_start, b"")


def end(home: Home) -> None:
    """Note that the cluster has data."""
    home.first_start.unlink(missing_ok=True)


def check_volumes(cluster: Cluster) -> None:
    """Refuse, before anything starts, a former cluster of which no PostgreSQL volume is left."""
    topology = cluster.topology
    if not _had_cluster(cluster.home) or topology.lacks_postgresql:
        return
    # A dedicated disk may have kept the data of a volume that the engine has lost.
    if any(node_of(volume) in cluster.pg for volume in paths(topology)):
        return
    if preflight.nodes_with_data(cluster).isdisjoint(cluster.pg):
        raise _refusal(cluster)


def check_creation(cluster: Cluster) -> None:
    """Refuse to initialize PostgreSQL if the folder or the repository shows a former cluster."""
    if _had_cluster(cluster.home) or backups.exist(cluster.topology):
        raise _refusal(cluster)


def _had_cluster(home: Home) -> bool:
    return home.applied.is_file() and not home.first_start.exists()


def _refusal(cluster: Cluster) -> CitadelleError:
    lines = [
        f"Le cluster « {cluster.name} » a déjà existé, et aucun PostgreSQL de machines.yml n'a ses "
        "données : « invoke up » ne crée pas de cluster vide à sa place.",
        "S'il tourne sur d'autres serveurs, corrigez machines.yml.",
    ]
    if cluster.topology.backup:
        lines.append(
            "Pour le restaurer : « invoke backup.fetch » si son dépôt est perdu aussi, puis "
            "« invoke restore --to dernier » (docs/pra.md#perte-totale)."
        )
    lines.append(
        "Pour repartir de rien : « invoke destroy », qui supprime aussi les sauvegardes du dépôt, "
        "puis « invoke up »."
    )
    return CitadelleError("\n".join(lines))
