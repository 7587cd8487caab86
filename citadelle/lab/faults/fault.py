"""The definition of a fault, and the context in which it is injected and undone."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from citadelle.base.errors import CitadelleError
from citadelle.clients.etcd import Etcd
from citadelle.clients.oneoff import namespace
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.model.network import timeouts
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology

# After a fault, how long a cluster that is not healthy may go without progress.
HEALTH_SECONDS = 90.0
# The same when a node copies all its data again, or every component restarts in turn.
REBUILD_SECONDS = 240.0
# This is longer than a fast failover, so that the standby serves while the fault lasts, and shorter
# than the lease, so that the old primary resumes with its lease still running.
FAILOVER_HOLD_SECONDS = 8.0
# The write gap targets for a primary that refuses connections, and for a silent one.
KILLED_GAP_SECONDS = 2.5
SILENT_GAP_SECONDS = 4.0
# The second target allows for this much silence; `Fault.delay` adds the rest.
SHORTEST_SILENCE_SECONDS = 2
# The write gap target when a standby or a load balancer freezes.
FROZEN_GAP_SECONDS = 5.0


def unreachable_delay(s: Settings) -> float:
    """Return the extra wait for a primary whose machine does not answer."""
    silence = max(s.silent_machine_seconds, s.succession_seconds)
    return max(silence - SHORTEST_SILENCE_SECONDS, 0)


def overload_delay(s: Settings) -> float:
    """Return the extra wait for a silent primary whose machine accepts connections."""
    return timeouts.overload_seconds(s) - SHORTEST_SILENCE_SECONDS


class FaultContext:
    """The cluster as a fault finds it; each role is looked up once and then cached.

    A fault records a change here before making it, so that its restore knows what to undo.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.touched: set[str] = set()  # containers
        self.frozen: set[str] = set()  # containers with processes stopped by a signal
        self.cut: set[str] = set()  # nodes whose packets are dropped or delayed
        self.limited: set[str] = set()  # nodes whose PostgreSQL cannot extend a file
        self.wiped: set[str] = set()  # etcd members without data
        # By node, the packets that the kernel counted for the fault's rules until their removal.
        self.packets: dict[str, int] = {}
        self.stalled: set[str] = set()  # nodes whose postmaster the kernel showed briefly stopped
        self.endings: list[Callable[[], None]] = []  # these end the fault's background work
        self.notes: list[str] = []  # French, for the report
        self.missed: list[str] = []  # French: the targets that the fault checks itself, if missed
        # The announced window (seconds since 1970) in which acknowledged writes may be lost.
        self.foretold: tuple[float, float] | None = None
        self.mark: Callable[[str], None] = lambda _text: None  # on the loads' timelines

    def container(self, name: str) -> str:
        """Return the Docker name of one of the topology's containers."""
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
        """The primary that the fault struck; empty if the fault never read ``primary``."""
        return str(vars(self).get("primary", ""))

    @cached_property
    def standby(self) -> str:
        """The synchronous standby when this was first asked."""
        members = Patroni(self.cluster).members()
        name = next((m.name for m in members if m.is_sync_standby), None)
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
class Check:
    """One sign that a fault took effect; ``missing`` says in French what is not seen yet.

    With ``during``, it is awaited just after the injection; otherwise, once the cluster has
    recovered. ``seconds`` replaces the usual time limit.
    """

    missing: Callable[[], str | None]
    during: bool = False
    seconds: float | None = None


# It is called before the injection, so that its checks can compare with the earlier state.
Proof = Callable[[FaultContext], Sequence[Check]]


@dataclass(frozen=True)
class Fault:
    """One fault: how to inject and undo it, and what is expected of the cluster.

    ``restore`` is idempotent, and may run after an ``inject`` that did not finish. The fault lasts
    ``hold_seconds``, plus a whole lease when the failover waits for it (``leased``). The deadline
    counts from the last progress towards full health. ``max_gap_seconds`` bounds the longest write
    gap of pooled clients and ``max_pooled_errors`` their errors; None sets no target. Pooled
    clients must see no error from each mark in ``quiet`` to the next mark.

    ``proof`` reads from the struck component that the fault happened, however short it was. A
    fault whose effect is not seen is not survived.

    Other fields say how the cluster must respond, and are None where either result is fine.
    ``promotes`` says whether a new timeline starts, ``succeeded`` whether a standby takes the
    leader lock by fast failover (docs/failover.md), and ``min_gap_seconds`` is the shortest
    expected write gap. With ``watched``, the probes must have reached the old primary during the
    fault; otherwise it is unknown whether it accepted writes. ``delay`` gives the seconds that the
    settings add to the failover, and so to the fault's duration and to its target. ``require``
    raises CitadelleError if the fault cannot be played on this cluster. Without ``has_targets``,
    what the fault adds to `FaultContext.missed` is only noted.
    """

    name: str
    title: str
    what: str
    inject: Callable[[FaultContext], None]
    restore: Callable[[FaultContext], None]
    expectation: str
    proof: Proof = field(kw_only=True)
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
    delay: Callable[[Settings], float] | None = None
    require: Callable[[FaultContext], None] | None = None
    has_targets: bool = True

    def hold(self, topology: Topology) -> float:
        """Return how long the fault lasts on this cluster, in seconds."""
        if self._leased(topology):
            return self.hold_seconds + topology.settings.patroni_ttl
        return self.hold_seconds + (self.delay(topology.settings) if self.delay else 0)

    def held(self, seconds: float | None, topology: Topology) -> Fault:
        """Return the fault with the expectations that apply when it lasts ``seconds``.

        None means its own duration. A fault that is undone early may go unnoticed by the cluster,
        so no response is expected to it.
        """
        found = self
        if self.succeeded and self._leased(topology):
            found = replace(self, succeeded=False, max_gap_seconds=None)
        elif self.delay and self.max_gap_seconds:
            target = self.max_gap_seconds + self.delay(topology.settings)
            found = replace(self, max_gap_seconds=target)
        if seconds is None or seconds >= self.hold(topology):
            return found
        found = replace(found, promotes=None, succeeded=None, min_gap_seconds=None)
        return replace(found, watched=False, has_targets=False)

    def _leased(self, topology: Topology) -> bool:
        """Return whether the failover waits for the lease, as it does without fast failover."""
        return self.leased or bool(self.succeeded and not topology.settings.succession_seconds)
