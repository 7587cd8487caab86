"""A fault of the cluster, as a value: code decides on its kind and subject, and prints its text."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import Enum, auto


class ProblemKind(Enum):
    """What is wrong."""

    SILENT_MACHINE = auto()
    MACHINE_NETWORK = auto()
    LOST_SITE = auto()
    VIRTUAL_ADDRESS = auto()

    CONTAINER_DOWN = auto()
    STARTUP_FAILURE = auto()
    MISSING_DISK = auto()

    POOLER_CLOSED = auto()
    POOLER_REFUSES_LOGIN = auto()

    ETCD_MEMBER = auto()
    ETCD_ALARM = auto()
    ETCD_LEADER = auto()
    ETCD_LOST = auto()

    PATRONI_PAUSED = auto()
    NO_PRIMARY = auto()
    NO_STANDBY = auto()
    COMMITS_BLOCKED = auto()
    UNFIT_STANDBY = auto()
    NOT_REPLICATING = auto()
    QUARANTINE = auto()
    STALLED = auto()
    DAMAGED = auto()


@dataclass(frozen=True)
class Problem:
    """One fault. Its text is in French, and no decision depends on it."""

    kind: ProblemKind
    text: str
    # The node or the container at fault; empty if the fault is a machine's or the whole cluster's.
    subject: str = ""
    # The machine at fault, if the fault is its own.
    machine: str = ""

    def concerns(self, names: Collection[str]) -> bool:
        """Tell whether the subject is one of these containers, or belongs to one of these nodes."""
        node = self.subject.partition("-")[0]
        return self.subject in names or node in names

    def __str__(self) -> str:
        return self.text


def joined(problems: Iterable[Problem]) -> str:
    """Return the texts of several problems on one line."""
    return "; ".join(problem.text for problem in problems)
