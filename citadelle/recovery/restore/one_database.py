"""Restore one database to a point in time while the others keep serving.

A copy of the cluster is restored aside, and the database is loaded from it into the primary under a
staging name. One transaction then swaps the names, and the replaced database is kept, closed to
connections. The copy is removed last, because its volume records the progress.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime

from citadelle.backup import repository
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import Steps, console, plain
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import comparison, declared, extensions
from citadelle.databases.dump import transfer
from citadelle.databases.source import Source
from citadelle.databases.state import DATABASE
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import literal
from citadelle.recovery.restore import side_copy
from citadelle.recovery.restore import swap as swap_
from citadelle.recovery.restore.copies import STATE_FOLDER, Copy, Request
from citadelle.recovery.restore.swap import Swap
from citadelle.recovery.restore.target import Plan

# No hba rule names the staging database, and it only ever holds data that the repository has.
STAGING = "citadelle_restore"
# These files hold the OID of the fully loaded staging database, and its pg_cron jobs.
STAGING_OID, JOBS = f"{STATE_FOLDER}/carried", f"{STATE_FOLDER}/cron"
WRITE = 'cat > "$1.new"; sync "$1.new"; mv "$1.new" "$1"'
HAS_CRON = "SELECT true FROM pg_extension WHERE extname = 'pg_cron';"
READ_JOBS = "SELECT coalesce(jsonb_agg(j), '[]') FROM cron.job j;"
WRITE_JOBS = """
INSERT INTO cron.job SELECT * FROM jsonb_populate_recordset(NULL::cron.job, {})
ON CONFLICT DO NOTHING;
SELECT setval('cron.jobid_seq', max(jobid)) FROM cron.job;
"""
# Takes the displayed target time and the logical slots that will be left behind; it may raise.
Confirm = Callable[[str, list[str]], None]


def swap_of(cluster: Cluster, name: str) -> Swap:
    """Return the `Swap` of a declared database, on the current primary."""
    leader = Patroni(cluster).require_leader()
    return Swap(cluster.topology, leader, cluster.settings.catalog.database(name))


def run(cluster: Cluster, request: Request, confirm: Confirm, steps: Steps) -> None:
    """Restore ``request.base``, or finish an interrupted run; the caller then drops the copy.

    Raises:
        CitadelleError: with the cause. Until the swap, the database serves unchanged.
    """
    copy = replace(side_copy.copy_of(cluster), exported=bool(request.export))
    swap = swap_of(cluster, request.base)
    oid = int(_read(copy, STAGING_OID) or 0) if copy.request() == request.identity else 0
    if oid != swap_.read_properties(swap.ask, request.base).get("oid"):
        _require_restorable(swap)
        slots = swap.current().get("slots", [])

        def agreed(plan: Plan) -> None:
            moment = datetime.fromtimestamp(plan["moment"], UTC)
            confirm(repository.format_time(moment, cluster.settings), slots)

        side_copy.restore(cluster, request, steps, agreed)
        side_copy.require_database(cluster, request, request.base)
        # Hours may have passed, and the primary may have changed.
        if oid != swap_.read_properties(swap_of(cluster, request.base).ask, STAGING).get("oid"):
            oid = _load_staging(copy, request.base, steps)
        with steps.step("Sessions coupées, noms échangés"):
            swap_of(cluster, request.base).run(
                STAGING, swap_.read_properties(copy.sql, request.base)
            )
    else:
        then = repository.format_time(
            datetime.fromtimestamp(copy.plan()["moment"], UTC), cluster.settings
        )
        message = (
            f"« {request.base} » est déjà revenue au {then}, par une commande interrompue. "
            "Celle-ci ne fait que la finir : relancez-la ensuite pour une nouvelle restauration."
        )
        console.print(f"[yellow]⚠[/] {plain(message)}", soft_wrap=True)
    with steps.step("Réglages de databases.yml, lecteurs des réplicas"):
        swap = swap_of(cluster, request.base)
        swap.reconcile(oid)
        _restore_cron_jobs(swap, _read(copy, JOBS))


def _require_restorable(swap: Swap) -> None:
    name, found = swap.database.name, declared.observe(swap.topology, swap.leader)
    if (DATABASE, name) not in found.applied:
        raise CitadelleError(f"« {name} » n'est pas encore en service : d'abord « invoke up ».")
    if "timescaledb" in (one.name for one in swap.database.extensions):
        raise CitadelleError(
            f"« {name} » a TimescaleDB, dont les tables ne se rechargent que sous un "
            "superutilisateur : lisez-la par --aside, ou restaurez tout le cluster."
        )


def _load_staging(copy: Copy, name: str, steps: Steps) -> int:
    """Load the database from the copy into `STAGING` on the primary, and return its OID."""
    cluster, s = copy.cluster, copy.cluster.settings
    drop_staging(cluster)
    # pg_cron can only be created in the database that its setting names, so it waits for the swap.
    if copy.sql(HAS_CRON, name).strip():
        _write(copy, JOBS, copy.sql(READ_JOBS, name))
        copy.sql("DROP EXTENSION pg_cron;", name)
    source = Source(copy.name, name, s.postgres_user, port=s.pg_port)
    with steps.step("Base recopiée dans le cluster, et vérifiée") as report:
        done = transfer.copy(
            cluster, source, replace(s.catalog.database(name), name=STAGING), report
        )
    counts = f"{quantity(done.relations, 'relation')}, {quantity(done.rows, 'ligne')}."
    console.print(plain(" ".join((counts, *done.notes))))
    console.print(plain(comparison.verdict(done.differences or ())), soft_wrap=True)
    oid = int(swap_.read_properties(swap_of(cluster, name).ask, STAGING)["oid"])
    _write(copy, STAGING_OID, str(oid))
    return oid


def _restore_cron_jobs(swap: Swap, jobs: str) -> None:
    """Recreate the pg_cron jobs that the restored database had."""
    if not json.loads(jobs or "[]"):
        return
    name = swap.database.name
    if "pg_cron" in extensions.installed(swap.topology, swap.leader, name):
        swap.ask(WRITE_JOBS.format(literal(jobs)), name)
    else:
        console.print("[yellow]⚠[/] pg_cron n'y est plus déclarée : ses tâches ne reviennent pas.")


def revert(cluster: Cluster, kept: str, confirm: Callable[[str, list[str]], None]) -> Swap:
    """Swap a kept database back in, keeping the current one; ``confirm`` gets the live name.

    Raises:
        CitadelleError: if ``kept`` is not a kept state of a declared database.
    """
    name = next((name for name in cluster.settings.databases if swap_.is_kept(kept, name)), "")
    if not name:
        raise CitadelleError(
            f"« {kept} » n'est pas l'état gardé d'une base : voir « invoke doctor »."
        )
    swap = swap_of(cluster, name)
    if not (then := swap_.read_properties(swap.ask, kept)):
        # An earlier run of this command may have been interrupted after its swap.
        if current := swap_.read_properties(swap.ask, name):
            swap.reconcile(current["oid"])
        left = ", ".join(swap.kept()) or "aucun"
        raise CitadelleError(f"« {kept} » n'existe pas, ou sert déjà. États gardés : {left}.")
    confirm(name, swap.current().get("slots", []))
    swap.run(kept, then | {"limit": -1})
    swap.reconcile(then["oid"])
    return swap


def drop_staging(cluster: Cluster) -> None:
    """Drop the staging database of an unfinished restore, if there is a primary."""
    if leader := Patroni(cluster).leader():
        sql = f"DROP DATABASE IF EXISTS {STAGING} WITH (FORCE);"
        run_sql(cluster.topology, leader, sql, seconds=CHECKPOINT_SECONDS)


def _read(copy: Copy, file: str) -> str:
    return copy.run("sh", "-c", f"[ ! -e {file} ] || cat {file}").strip()


def _write(copy: Copy, file: str, text: str) -> None:
    engine.execute(copy.name, "sh", "-euc", WRITE, "sh", file, stdin=text.encode())
