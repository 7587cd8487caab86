"""A judged fact about the cluster: code decides on its code, severity and subject."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import Enum, IntEnum, auto

from citadelle.shared.thresholds import Threshold


class Severity(IntEnum):
    """How much a finding matters, the worst first."""

    # The cluster itself has failed, which blocks planned operations.
    FAILURE = auto()
    # `status` exits 1, but the cluster can still be maintained.
    UNHEALTHY = auto()
    URGENT = auto()
    WARNING = auto()
    # Only `doctor` shows it.
    NOTICE = auto()

    @property
    def urgency(self) -> str:
        """The word that docs/scripts.md documents."""
        return {Severity.WARNING: "soon", Severity.NOTICE: "later"}.get(self, "now")


class Code(Enum):
    """What was found, with its usual severity."""

    SILENT_MACHINE = auto(), Severity.FAILURE
    MACHINE_NETWORK = auto(), Severity.FAILURE
    LOST_SITE = auto(), Severity.FAILURE
    VIRTUAL_ADDRESS = auto(), Severity.FAILURE
    CONTAINER_DOWN = auto(), Severity.FAILURE
    STARTUP_FAILURE = auto(), Severity.FAILURE
    MISSING_DISK = auto(), Severity.FAILURE
    POOLER_CLOSED = auto(), Severity.FAILURE
    POOLER_REFUSES_LOGIN = auto(), Severity.FAILURE
    ETCD_MEMBER = auto(), Severity.FAILURE
    ETCD_ALARM = auto(), Severity.FAILURE
    ETCD_LEADER = auto(), Severity.FAILURE
    ETCD_LOST = auto(), Severity.FAILURE
    PATRONI_PAUSED = auto(), Severity.FAILURE
    NO_PRIMARY = auto(), Severity.FAILURE
    NO_STANDBY = auto(), Severity.FAILURE
    COMMITS_BLOCKED = auto(), Severity.FAILURE
    UNFIT_STANDBY = auto(), Severity.FAILURE
    NOT_REPLICATING = auto(), Severity.FAILURE
    QUARANTINE = auto(), Severity.FAILURE
    STALLED = auto(), Severity.FAILURE
    DAMAGED = auto(), Severity.FAILURE
    REPAIR_BLOCKED = auto(), Severity.FAILURE
    UNREADABLE_FILE = auto(), Severity.FAILURE

    CLOSED_DATABASE = auto(), Severity.UNHEALTHY
    CLOSED_ENTRY = auto(), Severity.UNHEALTHY
    STALLED_IMPORT = auto(), Severity.UNHEALTHY
    # A full disk must not block the operations that replace it.
    FULL_DISK = auto(), Severity.UNHEALTHY

    LOST_OBJECT = auto(), Severity.URGENT
    STOPPED_ARCHIVING = auto(), Severity.URGENT
    IDLE_TRANSACTIONS = auto(), Severity.URGENT
    NO_REPLICA_IDENTITY = auto(), Severity.URGENT

    ABSENT_NODES = auto(), Severity.WARNING
    PLACEMENT = auto(), Severity.WARNING
    UNFINISHED_OPERATION = auto(), Severity.WARNING
    PENDING_CHANGES = auto(), Severity.WARNING
    DRIFT = auto(), Severity.WARNING
    DRIFT_COUNT = auto(), Severity.WARNING
    SINGLE_COPY = auto(), Severity.WARNING
    SELF_REPAIR = auto(), Severity.WARNING
    BLOCKED_REPLAY = auto(), Severity.WARNING
    INCIDENT = auto(), Severity.WARNING
    DISK_SPACE = auto(), Severity.WARNING
    FILLING_DISK = auto(), Severity.WARNING
    BACKUPS = auto(), Severity.WARNING
    RESTORE_DRILL = auto(), Severity.WARNING
    DUMP_ARCHIVES = auto(), Severity.WARNING
    BACKUP_COPIES = auto(), Severity.WARNING
    VAULT = auto(), Severity.WARNING
    CERTIFICATES = auto(), Severity.WARNING
    EXPIRING_ROLE = auto(), Severity.WARNING
    UNEXAMINED = auto(), Severity.WARNING
    LEFTOVER_DATA = auto(), Severity.WARNING
    CONNECTIONS = auto(), Severity.WARNING
    WAITING_CLIENTS = auto(), Severity.WARNING
    SESSION_NEEDS = auto(), Severity.WARNING
    SERIALIZABLE = auto(), Severity.WARNING
    LOCK_QUEUE = auto(), Severity.WARNING
    LONG_TRANSACTION = auto(), Severity.WARNING
    PREPARED = auto(), Severity.WARNING
    WRAPAROUND = auto(), Severity.WARNING
    NOTIFY_QUEUE = auto(), Severity.WARNING
    SLOT = auto(), Severity.WARNING
    DEAD_ROWS = auto(), Severity.WARNING
    INVALID_INDEX = auto(), Severity.WARNING
    PENDING_DETACH = auto(), Severity.WARNING
    LATE_SEQUENCE = auto(), Severity.WARNING
    EXHAUSTED_SEQUENCE = auto(), Severity.WARNING

    UNDECLARED_DATABASE = auto(), Severity.NOTICE
    FREQUENT_LOGINS = auto(), Severity.NOTICE
    TUNNELLED = auto(), Severity.NOTICE
    UNANALYZED = auto(), Severity.NOTICE
    BLOAT = auto(), Severity.NOTICE
    OUTDATED_EXTENSION = auto(), Severity.NOTICE
    TEMPORARY_FILES = auto(), Severity.NOTICE
    CACHE_MISSES = auto(), Severity.NOTICE

    def __init__(self, _number: int, severity: Severity) -> None:
        self.severity = severity


@dataclass(frozen=True)
class Finding:
    """One finding. Its text, reason and remedy are in French, and no decision depends on them."""

    code: Code
    text: str
    # The node, container, database or slot concerned; empty for a machine or the whole cluster.
    subject: str = ""
    # Why it matters, which only `doctor` prints.
    reason: str = ""
    remedy: str = ""
    # The machine at fault, if the fault is its own.
    machine: str = ""
    # The severity of this case, if it is not always its code's.
    graded: Severity | None = None

    @property
    def severity(self) -> Severity:
        """How much it matters."""
        return self.graded or self.code.severity

    @property
    def key(self) -> tuple[Code, str, str]:
        """What stays the same between two observations of one fact, unlike its text."""
        return self.code, self.subject, self.machine

    def concerns(self, names: Collection[str]) -> bool:
        """Tell whether the subject is one of these containers, or belongs to one of these nodes."""
        node = self.subject.partition("-")[0]
        return self.subject in names or node in names

    def __str__(self) -> str:
        if not self.remedy:
            return self.text
        separator = " " if self.text.endswith(".") else " : "
        return f"{self.text}{separator}{self.remedy}"


def grade(value: float, threshold: Threshold) -> Severity | None:
    """Return the worst severity whose level a measure has passed, if any."""
    levels = {
        Severity.URGENT: threshold.urgent,
        Severity.WARNING: threshold.warning,
        Severity.NOTICE: threshold.notice,
    }
    for severity, level in levels.items():
        is_passed = value < level if threshold.is_minimum else value > level
        if is_passed:
            return severity
    return None


def coded(code: Code, texts: Iterable[str | None]) -> list[Finding]:
    """Return a finding for each of these sentences, which hold their own remedy."""
    return [Finding(code, text) for text in texts if text]


def joined(findings: Iterable[Finding]) -> str:
    """Return several findings on one line."""
    return "; ".join(map(str, findings))
