"""What a fault is, and the cluster as a fault finds it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cached_property

from citadelle.base.errors import CitadelleError
from citadelle.clients import namespace
from citadelle.clients.etcd import Etcd
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

# After a fault, how long a cluster that is not healthy may go without progress.
HEALTH_SECONDS = 90.0
# The same when a node copies all its data again, or every component restarts in turn.
REBUILD_SECONDS = 240.0
# Beyond the succession, so that the standby is seen to serve while the fault still lasts; below the
# lease, so that the old primary wakes up with a lease that is still its own.
SUCCESSION_SECONDS = 8.0
# Targets: of a primary that refuses connections, and of one that says nothing.
KILLED_GAP_SECONDS = 2.5
SILENT_GAP_SECONDS = 4.0


class FaultContext:
    """The cluster as a fault finds it: who was what is asked once, and remembered.

    What a fault changes is recorded here first, so that a restore knows where to look.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.touched: set[str] = set()  # containers
        self.frozen: set[str] = set()  # containers with processes stopped by a signal
        self.cut: set[str] = set()  # nodes whose packets are dropped or delayed
        self.limited: set[str] = set()  # nodes whose PostgreSQL cannot extend a file
        self.wiped: set[str] = set()  # etcd members without data
        self.endings: list[Callable[[], None]] = []  # of what goes on beside the load
        self.notes: list[str] = []  # French, for the report
        # Between which moments (seconds since 1970) acknowledged writes may be lost, if foretold.
        self.foretold: tuple[float, float] | None = None
        self.mark: Callable[[str], None] = lambda _text: None  # on the loads' time lines

    def container(self, name: str) -> str:
        """Return the engine's name of one of the topology's containers."""
        return self.cluster.topology.container(name)

    @cached_property
    def image(self) -> str:
        """The image of the pods' networks (nft, tc), by the digest that runs now."""
        return namespace.image(self.cluster.topology)

    @cached_property
    def primary(self) -> str:
        """The node that was the primary when this was first asked."""
        return _known(Patroni(self.cluster).leader(), "primaire")

    @property
    def old_primary(self) -> str:
        """The primary that the fault struck; empty when it never asked who that was."""
        return str(vars(self).get("primary", ""))

    @cached_property
    def standby(self) -> str:
        """The synchronous standby when this was first asked."""
        members = Patroni(self.cluster).members()
        name = next((m.name for m in members if m.role == "sync_standby"), None)
        return _known(name, "réplica synchrone")

    @cached_property
    def etcd_leader(self) -> str:
        """The etcd member that led when this was first asked."""
        members = Etcd(self.cluster).members()
        return _known(next((m.name for m in members if m.leader), None), "leader etcd")

    @property
    def etcd_followers(self) -> tuple[str, ...]:
        """The etcd members that did not lead, one at least."""
        found = tuple(node for node in self.cluster.etcd if node != self.etcd_leader)
        if not found:
            raise CitadelleError("Un seul membre d'etcd : cette panne en demande trois.")
        return found


def _known(name: str | None, what: str) -> str:
    if name is None:
        raise CitadelleError(f"Pas de {what} : voir « invoke status ».")
    return name


@dataclass(frozen=True)
class Fault:
    """One fault: how to provoke and undo it, what is expected of the cluster.

    ``restore`` is idempotent and may run without ``inject`` having run to its end. The fault is
    held ``hold_seconds``, and a whole lease more where it decides (``leased``). The deadline runs
    from the last progress towards full health. ``max_gap_seconds`` bounds the longest time without
    a write acknowledged to pooled clients, ``max_pooled_errors`` the errors that they see; both
    come from the targets of issues 4 and 14 and are None where they set none. They see no error at
    all after the marks in ``quiet``, until the next mark.

    What must be seen, else nothing was survived: ``promotes`` tells whether a primary begins a
    timeline, ``succeeded`` whether a standby takes the lock of a silent one (docs/succession.md),
    ``min_gap_seconds`` for how long at least pooled clients write nothing. None where either may
    happen. ``watched``: the old primary stays within the watcher's reach, who must have asked it
    while the fault lasted: else nobody knows whether it took writes.
    """

    name: str
    title: str
    what: str
    inject: Callable[[FaultContext], None]
    restore: Callable[[FaultContext], None]
    expectation: str
    hold_seconds: float = 0.0
    deadline_seconds: float = HEALTH_SECONDS
    max_gap_seconds: float | None = None
    max_pooled_errors: int | None = None
    loses_nothing: bool = True
    quiet: tuple[str, ...] = ()
    promotes: bool | None = None
    succeeded: bool | None = None
    leased: bool = False
    min_gap_seconds: float | None = None
    watched: bool = False

    def hold(self, topology: Topology) -> float:
        """Return how long the fault lasts on this cluster, in seconds."""
        return self.hold_seconds + (topology.settings.patroni_ttl if self._leased(topology) else 0)

    def held(self, seconds: float | None, topology: Topology) -> Fault:
        """Return the same fault as it is judged when held that long (None: its own duration).

        Undone before its time, it promises nothing: nobody may have noticed it yet.
        """
        found = self
        if self.succeeded and self._leased(topology):
            found = replace(self, succeeded=False, max_gap_seconds=None)
        if seconds is None or seconds >= self.hold(topology):
            return found
        return replace(found, promotes=None, succeeded=None, min_gap_seconds=None, watched=False)

    def _leased(self, topology: Topology) -> bool:
        """Tell whether the end of the lease is waited for; always, if .env wants no succession."""
        return self.leased or bool(self.succeeded and not topology.settings.succession_seconds)
