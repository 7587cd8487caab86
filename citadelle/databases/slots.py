"""Manage logical failover slots, which standbys synchronize (PostgreSQL manual, 47.2.3)."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import warn
from citadelle.base.waiting import wait_until
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.model.catalog import Slot
from citadelle.model.parsing.quoting import literal
from citadelle.model.topology import Topology

# A copy is ready once the slot has passed the transactions that were open when it was made.
READY_SECONDS = 120
SYNCHRONOUS = "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync';"
USABLE = """
SELECT slot_name FROM pg_replication_slots
WHERE failover AND NOT temporary AND invalidation_reason IS NULL
"""
# The reload wakes the standby's worker, which sleeps up to 30 s between two copies.
WAKE = "SELECT WHERE NOT pg_reload_conf();"
COPIED = f"{WAKE} {USABLE} AND synced;"
# Lets a slot advance when the cluster is idle.
SNAPSHOT = "SELECT WHERE pg_log_standby_snapshot() IS NULL;"
VALIDITY = """
SELECT slot_name, invalidation_reason IS NULL FROM pg_replication_slots WHERE slot_type = 'logical';
"""
DESCRIBED = """
SELECT format('Slot %s (base %s) : %s', slot_name, database, CASE
  WHEN invalidation_reason = 'wal_level_insufficient' THEN 'perdu (promotion forcée)'
  WHEN invalidation_reason IS NOT NULL THEN 'perdu (' || invalidation_reason || ')'
  ELSE CASE WHEN active THEN 'lu' ELSE 'sans consommateur' END || ', '
    || pg_size_pretty(pg_current_wal_lsn() - confirmed_flush_lsn) || ' de retard' END)
FROM pg_replication_slots WHERE slot_name = {};
"""


def create(topology: Topology, leader: str, database: str, slot: Slot, *, unread: bool) -> None:
    """Create a slot unless it exists, and wait until the synchronous standbys have their copy.

    An ``unread`` slot may be advanced meanwhile, because no consumer depends on its position.
    """
    inside = partial(run_sql, topology, leader, database=database, seconds=CHECKPOINT_SECONDS)
    name = literal(slot.name)
    inside(
        f"SELECT pg_create_logical_replication_slot({name}, {literal(slot.plugin)}, "  # noqa: S608  # literals
        f"failover => true) WHERE {name} NOT IN (SELECT slot_name FROM pg_replication_slots);"
    )
    advance = "SELECT pg_replication_slot_advance(slot_name, pg_current_wal_flush_lsn()) "
    advance += f"FROM pg_replication_slots WHERE slot_name = {name} AND NOT active;"

    def missing() -> str | None:
        nodes = run_sql(topology, leader, SYNCHRONOUS).split()
        if late := [node for node in nodes if _unsynced(topology, node, [slot.name])]:
            inside(SNAPSHOT + (advance if unread else ""))
        return f"pas encore sur {', '.join(late)}" if late else None

    advice = "Une transaction longue le retient : relancez après sa fin, son consommateur lancé."
    wait_until(missing, f"Copie du slot {slot.name}", READY_SECONDS, advice)


def await_copies(topology: Topology, leader: str, candidate: str) -> None:
    """Wait until a standby has all the primary's slots; raise CitadelleError on timeout."""
    if not topology.settings.catalog.slots:
        return
    names = run_sql(topology, leader, f"{USABLE};").split()

    def missing() -> str | None:
        if late := _unsynced(topology, candidate, names):
            with ignoring(CitadelleError):  # this only speeds up the copy
                run_sql(topology, leader, SNAPSHOT)
        return f"il lui manque {', '.join(late)}" if late else None

    advice = (
        "Rien n'a été changé. Un slot n'est copié qu'en avançant : relancez son consommateur, ou "
        "renoncez-y (« invoke db.slot NOM --drop »)."
    )
    wait_until(missing, f"Slots logiques sur {candidate}", READY_SECONDS, advice)


def _unsynced(topology: Topology, node: str, names: Iterable[str]) -> list[str]:
    copied = run_sql(topology, node, COPIED).split()
    return [name for name in names if name not in copied]


def drop(topology: Topology, leader: str, name: str) -> None:
    """Drop a slot if it exists; raise CitadelleError while a consumer reads it."""
    found = f"FROM pg_replication_slots WHERE slot_type = 'logical' AND slot_name = {literal(name)}"
    if run_sql(topology, leader, f"SELECT active {found};").strip() == "t":
        raise CitadelleError(f"Un consommateur lit le slot {name} : arrêtez-le d'abord.")
    run_sql(topology, leader, f"SELECT pg_drop_replication_slot(slot_name) {found};")

    def kept() -> str | None:
        """Name a node that still has the slot: it could not restart with a lower wal_level."""
        for node in topology.pg:
            with ignoring(CitadelleError):  # a node that is down is skipped
                if run_sql(topology, node, f"{WAKE} SELECT slot_name {found};").strip():
                    return f"encore sur {node}"
        return None

    wait_until(kept, f"Copies du slot {name}", READY_SECONDS)


def describe(topology: Topology, leader: str, name: str) -> str:
    """Return, in French, a slot's state, its lag and the standbys that have a copy."""
    if not (output := run_sql(topology, leader, DESCRIBED.format(literal(name))).strip()):
        return f"Le slot {name} n'existe plus."
    copies = []
    for node in (node for node in topology.pg if node != leader):
        with ignoring(CitadelleError):  # a node that is down has no usable copy
            copies += [] if _unsynced(topology, node, [name]) else [node]
    return f"{output} ; copié sur : {', '.join(copies) or 'aucun réplica'}."


def announce_invalidation(topology: Topology) -> None:
    """Say that a forced promotion invalidates the logical slots, if any is declared."""
    if names := ", ".join(slot.name for slot in topology.settings.catalog.slots):
        warn(
            f"Les slots logiques seront invalidés ({names}), car leurs consommateurs ont pu "
            "recevoir des transactions abandonnées."
        )


def check_invalidated(topology: Topology, leader: str) -> None:
    """After a forced promotion, name the lost slots; raise CitadelleError if one is still valid."""
    rows = [line.split("|") for line in run_sql(topology, leader, VALIDITY).splitlines()]
    if valid := ", ".join(name for name, is_valid in rows if is_valid == "t"):
        raise CitadelleError(
            f"{leader} est le primaire, mais n'a pas invalidé ces slots, dont les consommateurs "
            f"manqueraient des lignes : {valid}. Arrêtez-les, puis « invoke db.slot NOM --drop »."
        )
    if names := ", ".join(name for name, _ in rows):
        warn(
            f"Slots logiques invalidés : {names}. Pour chacun, lancez « invoke db.slot NOM --drop "
            "», puis « invoke up », et refaites la copie initiale de son consommateur."
        )
