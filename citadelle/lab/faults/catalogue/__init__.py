"""Every fault in the order of the report, and the short set that every verification plays."""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.lab.faults import drills
from citadelle.lab.faults.catalogue import (
    etcd,
    network,
    planned,
    pressure,
    primary,
    proxies,
    stalls,
    storage,
    unsteady,
)
from citadelle.lab.faults.fault import Fault

FAULTS: tuple[Fault, ...] = (
    *planned.FAULTS,
    *primary.FAULTS,
    *primary.POD_FAULTS,
    *network.FAULTS,
    *etcd.FAULTS,
    *proxies.FAULTS,
    *storage.FAULTS,
    *stalls.FAULTS,
    *storage.REPLICA_FAULTS,
    *pressure.FAULTS,
    *unsteady.FAULTS,
    *drills.FAULTS,
)
# The last one needs dedicated disks, so `--all` and the soak leave it out.
KNOWN = (*FAULTS, storage.FULL_DATA)
# One fault of each kind, in less than ten minutes together. The frozen and the isolated pod are the
# dangerous ones, the last must cause no failover, and the others are the frequent ones. The lost
# quorum also covers a dead etcd member and a primary without etcd, which must demote itself. The
# killed pod covers a killed Patroni, which fails over in the same way.
SHORT = (
    "bascule-planifiee",
    "postgres-tue",
    "pod-gele",
    "pod-tue",
    "pod-arrete",
    "pod-isole",
    "etcd-quorum-perdu",
    "repartiteur-tue",
    "pgbouncer-tue",
    "passerelle-tuee",
    "primaire-saccade",
)


def named(*names: str) -> tuple[Fault, ...]:
    """Return the faults of these names, in the order of the report.

    Raises:
        CitadelleError: when a name is no fault's.
    """
    known = [fault.name for fault in KNOWN]
    if unknown := [name for name in names if name not in known]:
        raise CitadelleError(
            f"Panne inconnue : {', '.join(unknown)} (« invoke chaos.list » les montre)."
        )
    return tuple(fault for fault in KNOWN if fault.name in names)
