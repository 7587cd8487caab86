"""Say which kind of operation blocks which step."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, StrEnum


class Kind(StrEnum):
    """The kinds of operations; ``status --json`` shows these values."""

    TAKEOVER = "takeover"
    UPGRADE = "upgrade"
    ROTATION = "rotation"
    REPLACEMENT = "replacement"
    MAINTENANCE = "maintenance"
    RESTORE = "restore"
    LOAD = "load"
    SWAP = "swap"


class Step(Enum):
    """The steps that an operation in progress may block; a refusal begins with the value."""

    CREATE = "Créer"
    START = "Démarrer"
    START_POSTGRES = "Démarrer PostgreSQL"
    STOP = "Arrêter"
    RESTART_NODE = "Redémarrer {node}"
    APPLY = "Changer le cluster"
    ADD_NODE = "Ajouter un nœud"
    REMOVE_NODE = "Retirer {node}"
    REBUILD_NODE = "Refaire {node}"
    COPY_REPLICA = "Recopier {node}"
    RESET_ETCD = "Refaire etcd"
    DRAIN_MACHINE = "Vider une machine"
    RESUME_MACHINE = "Relancer une machine"
    ROTATE = "Remplacer des secrets"
    UPGRADE = "Changer de version"
    RESTORE = "Restaurer"
    REPLACE_RESTORE = "Recommencer la restauration"
    INJECT_FAULTS = "Provoquer des pannes"
    UNDO_FAULTS = "Tout remettre en état"
    CHANGE_LOAD_DATABASES = "Changer les bases de la charge mixte"


# Which operations block each step, in the order in which they are checked.
# - After a takeover, starting a container could revive the lost site; during an upgrade, the data
#   files are between two versions. Both block nearly everything.
# - A maintenance blocks what would start a drained node.
# - A restore blocks what would serve or copy half-restored data.
# - A rotation and a replacement block nothing: the next plan replaces every container instead
#   (`needs_full_replacement`). A load and a swap concern a single database, and block nothing.
BLOCKED_BY: Mapping[Step, tuple[Kind, ...]] = {
    Step.CREATE: (Kind.TAKEOVER, Kind.UPGRADE),
    Step.START: (Kind.TAKEOVER, Kind.UPGRADE),
    Step.START_POSTGRES: (Kind.RESTORE,),
    Step.STOP: (Kind.TAKEOVER, Kind.UPGRADE),
    Step.RESTART_NODE: (Kind.TAKEOVER, Kind.UPGRADE, Kind.MAINTENANCE),
    Step.APPLY: (Kind.TAKEOVER, Kind.UPGRADE),
    Step.ADD_NODE: (Kind.TAKEOVER, Kind.UPGRADE),
    Step.REMOVE_NODE: (Kind.TAKEOVER, Kind.UPGRADE),
    Step.REBUILD_NODE: (Kind.TAKEOVER, Kind.UPGRADE, Kind.MAINTENANCE),
    Step.COPY_REPLICA: (Kind.RESTORE,),
    Step.RESET_ETCD: (Kind.TAKEOVER, Kind.UPGRADE),
    Step.DRAIN_MACHINE: (Kind.TAKEOVER, Kind.UPGRADE),
    Step.RESUME_MACHINE: (Kind.TAKEOVER, Kind.UPGRADE),
    Step.ROTATE: (Kind.TAKEOVER, Kind.UPGRADE, Kind.MAINTENANCE),
    Step.UPGRADE: (Kind.TAKEOVER,),
    Step.RESTORE: (Kind.TAKEOVER, Kind.UPGRADE, Kind.MAINTENANCE),
    Step.REPLACE_RESTORE: (Kind.RESTORE,),
    Step.INJECT_FAULTS: (Kind.TAKEOVER, Kind.UPGRADE),
    Step.UNDO_FAULTS: (Kind.TAKEOVER, Kind.UPGRADE),
    Step.CHANGE_LOAD_DATABASES: (Kind.TAKEOVER, Kind.UPGRADE),
}
# A takeover does not block these steps on the surviving nodes, while the lost site is absent.
WITHOUT_LOST_SITE = (
    Step.START,
    Step.APPLY,
    Step.RESTORE,
    Step.RESTART_NODE,
    Step.ADD_NODE,
    Step.REBUILD_NODE,
)
