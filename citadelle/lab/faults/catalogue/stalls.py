"""Faults that stall the primary while Patroni looks healthy, or that block replay on a standby."""

from __future__ import annotations

from functools import partial

from citadelle.base.waiting import wait_until
from citadelle.clients import engine, postgres
from citadelle.lab.faults import containers, processes, proofs
from citadelle.lab.faults.fault import (
    FAILOVER_HOLD_SECONDS,
    REBUILD_SECONDS,
    Check,
    Fault,
    FaultContext,
)
from citadelle.shared.data_paths import PGDATA

STALL_GAP_SECONDS, HOLD_SECONDS, READY_SECONDS = 20.0, 25.0, 60.0
# While a file lease is held on the next segments (fcntl(2)), PostgreSQL blocks when it opens one,
# holding the lock that every commit needs. The kernel breaks it after 45 s (lease-break-time).
LEASE = """
import fcntl, os, signal, sys, time
signal.signal(signal.SIGIO, signal.SIG_IGN)
for path in sys.argv[1:]:
    made = os.open(path, os.O_WRONLY | os.O_CREAT, 0o640)
    os.posix_fallocate(made, 0, 16 << 20)
    os.close(made)
    try:
        fcntl.fcntl(os.open(path, os.O_RDONLY), fcntl.F_SETLEASE, fcntl.F_RDLCK)
    except BlockingIOError:
        pass
if not os.fork():
    os.closerange(0, 3)
    time.sleep(600)
"""
LEASE_HOLDER = ("/usr/bin/python3", "-X", "lease", "-c")
LEASE_PATTERN = f"^{' '.join(LEASE_HOLDER)}"
NEXT = "SELECT pg_walfile_name(pg_current_wal_lsn() + (n << 24)) FROM generate_series(1, 4) n"
TABLE = "public.citadelle_report"
READ = f"BEGIN; LOCK {TABLE} IN ACCESS SHARE MODE; SELECT pg_sleep(240)"
LOCKS = "SELECT granted FROM pg_locks WHERE relation = to_regclass('public.citadelle_report')"
DATABASE = "citadelle_dropped"
COPY = "COPY (SELECT generate_series(1, 100000000)) TO STDOUT"
WAITS = "SELECT wait_event FROM pg_stat_activity"


def _in_background(context: FaultContext, node: str, sql: str) -> None:
    argv = (*postgres.psql_argv(context.cluster.topology), f"--command={sql}")
    engine.spawn(context.container(node), *argv)


def _block_wal(context: FaultContext) -> None:
    context.touched.add(context.primary)
    names = postgres.run_sql(context.cluster.topology, context.primary, NEXT).split()
    paths = (f"{PGDATA}/pg_wal/{name}" for name in names)
    engine.execute(context.container(context.primary), *LEASE_HOLDER, LEASE, *paths)
    _in_background(context, context.primary, "SELECT pg_switch_wal()")


def _wal_blocked(context: FaultContext) -> list[Check]:
    """Require a lease that the kernel shows as breaking, which means that a writer waits for it."""
    node = context.primary
    read_locks = ("sh", "-c", 'cat "/proc/$1"/fdinfo/*', "sh")

    def missing() -> str | None:
        locks = processes.each(context.container(node), LEASE_PATTERN, *read_locks, needed=False)
        return None if "BREAKING" in locks else f"aucune écriture du WAL n'attend sur {node}"

    return [Check(missing, during=True)]


def _freeze_postmaster(context: FaultContext) -> None:
    context.touched.add(context.primary)
    script = processes.POSTMASTER.replace("KILL", "STOP")
    engine.execute(context.container(context.primary), "sh", "-c", script)


def _freeze_gateway(context: FaultContext) -> None:
    containers.pause(context, f"{context.primary}-gw")


def unblock(context: FaultContext) -> None:
    """Release the file leases, and resume PostgreSQL."""
    for container in map(context.container, sorted(context.touched)):
        processes.each(container, LEASE_PATTERN, "kill", needed=False)
        processes.each(container, processes.POSTGRES, "kill", "-CONT", needed=False)


def _await_on_standby(context: FaultContext, sql: str, wanted: str) -> None:
    def missing() -> str | None:
        answer = postgres.run_sql(context.cluster.topology, context.standby, sql)
        return None if wanted in answer else sql

    wait_until(missing, "Rejeu retenu par un lecteur", READY_SECONDS)


def hold_replay(context: FaultContext) -> None:
    """Have a query on the synchronous standby keep a lock that replay waits for."""
    topology = context.cluster.topology
    postgres.run_sql(topology, context.primary, f"CREATE TABLE IF NOT EXISTS {TABLE} ()")
    _await_on_standby(context, f"SELECT to_regclass('{TABLE}') IS NOT NULL", "t")
    _in_background(context, context.standby, READ)
    _await_on_standby(context, LOCKS, "t")
    postgres.run_sql(topology, context.primary, f"DROP TABLE {TABLE}")
    _await_on_standby(context, LOCKS, "f")


def stall_copy(context: FaultContext) -> None:
    """Have a COPY client of the synchronous standby stop reading, then drop another database."""
    topology = context.cluster.topology
    on_primary = partial(
        postgres.run_sql, topology, context.primary, seconds=postgres.CHECKPOINT_SECONDS
    )
    drop = f"DROP DATABASE IF EXISTS {DATABASE};"
    on_primary(f"{drop} CREATE DATABASE {DATABASE} TEMPLATE template0 ALLOW_CONNECTIONS false;")
    psql = (*postgres.psql_argv(topology), f"--command={COPY}")
    engine.spawn(context.container(context.standby), "sh", "-c", '"$@" | sleep 240', "sh", *psql)
    _await_on_standby(context, WAITS, "ClientWrite")
    on_primary(drop)
    _await_on_standby(context, WAITS, "ProcSignalBarrier")


def _kill_behind_reader(context: FaultContext) -> None:
    hold_replay(context)
    containers.kill(context, *containers.pod(context.primary))


def _kill_behind_copy(context: FaultContext) -> None:
    stall_copy(context)
    containers.kill(context, *containers.pod(context.primary))


STALLS = (
    (
        "wal-bloque",
        "WAL du primaire bloqué",
        "Toute écriture du WAL attend.",
        _block_wal,
        unblock,
        _wal_blocked,
    ),
    (
        "postmaster-fige",
        "Processus père de PostgreSQL figé",
        "SIGSTOP : les sessions ouvertes continuent, aucune ne s'ouvre plus.",
        _freeze_postmaster,
        unblock,
        proofs.stopped(proofs.primary, processes.POSTGRES, "PostgreSQL"),
    ),
    (
        "passerelle-figee",
        "Passerelle du primaire figée",
        "Aucun client direct ne passe, et Patroni renouvelle son bail.",
        _freeze_gateway,
        containers.revive,
        proofs.paused(proofs.primary_gateway),
    ),
)
FAULTS = (
    *(
        Fault(
            name,
            title,
            what,
            inject,
            restore,
            proof=proof,
            expectation="Son moniteur le dit bloqué ; le réplica synchrone lui succède.",
            hold_seconds=HOLD_SECONDS,
            deadline_seconds=REBUILD_SECONDS,
            max_gap_seconds=STALL_GAP_SECONDS,
            promotes=True,
            succeeded=True,
        )
        for name, title, what, inject, restore, proof in STALLS
    ),
    Fault(
        name="rapport-bloquant",
        title="Pod du primaire tué pendant qu'un rapport retient le rejeu",
        what="Un lecteur du réplica synchrone garde un verrou que le rejeu attend.",
        inject=_kill_behind_reader,
        restore=containers.revive,
        proof=proofs.ended(proofs.primary_pod),
        expectation="Le rapport est arrêté ; la promotion ne l'attend pas.",
        hold_seconds=FAILOVER_HOLD_SECONDS,
        deadline_seconds=REBUILD_SECONDS,
        max_gap_seconds=3,
        promotes=True,
        succeeded=True,
    ),
    Fault(
        name="lecteur-fige",
        title="Pod du primaire tué pendant qu'un client figé retient le rejeu",
        what="Un client du réplica synchrone ne lit plus son COPY ; une autre base est supprimée.",
        inject=_kill_behind_copy,
        restore=containers.revive,
        proof=proofs.ended(proofs.primary_pod),
        expectation="Sa session est terminée ; la promotion ne l'attend pas.",
        hold_seconds=FAILOVER_HOLD_SECONDS,
        deadline_seconds=REBUILD_SECONDS,
        max_gap_seconds=10,
        promotes=True,
        succeeded=True,
    ),
)
