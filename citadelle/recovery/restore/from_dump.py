"""Put a dump in place of a declared database, for `db.load --replace`.

The dump is loaded under a temporary name, and one transaction swaps the names. That transaction
also records the former database as one to discard, so that the next run finishes after a kill.
"""

from __future__ import annotations

import shlex
from dataclasses import replace

from citadelle.base.errors import CitadelleError
from citadelle.databases import declared, kept_databases, state
from citadelle.databases.dump import loading, site_access
from citadelle.databases.dump.chunks import Report
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.load_job import LoadJob
from citadelle.databases.dump.load_outcome import Outcome
from citadelle.databases.dump.reader import DumpFile
from citadelle.databases.state import DATABASE
from citadelle.model.catalog import FILE, Database
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import identifier
from citadelle.recovery.restore import one_database
from citadelle.recovery.restore.one_database import HAS_CRON, READ_JOBS, Swap
from citadelle.shared.dumps import LOADER

SUBSCRIPTIONS = """
SELECT string_agg(subname, ', ') FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
WHERE datname = current_database();
"""


def checked_swap(cluster: Cluster, name: str) -> Swap:
    """Return the swap of a database; raise CitadelleError if it cannot be replaced."""
    if name not in cluster.settings.databases:
        raise CitadelleError(
            f"--replace remplace une base déclarée ({', '.join(cluster.settings.databases)}) : "
            f"créez d'abord celle-ci par « invoke db.add {shlex.quote(name)} »."
        )
    swap = one_database.swap_of(cluster, name)
    found = declared.observe(swap.topology, swap.leader)
    _require_applied(swap, found)
    if not found.databases.get(name, {}).get("open"):
        raise CitadelleError(
            f"« {name} » a disparu, ou refuse toute connexion : « invoke status » dit quoi faire."
        )
    _require_no_replication(swap)
    return swap


def _require_applied(swap: Swap, found: state.State) -> None:
    name = swap.database.name
    # The OID is left out: an interrupted replacement has changed nothing else.
    applied = found.applied.get((DATABASE, name), {})
    if applied != state.spec(swap.topology, swap.database, applied.get("oid")):
        raise CitadelleError(
            f"Des changements de « {name} » attendent : « invoke plan » les montre, « invoke up » "
            "les applique."
        )


def _require_no_replication(swap: Swap) -> None:
    name = swap.database.name
    if slots := swap.current()["slots"]:
        raise CitadelleError(
            f"Les slots logiques de « {name} » ({', '.join(slots)}) ne suivraient pas la nouvelle "
            "base : supprimez-les par « invoke db.slot NOM --drop ». « invoke up » les refera."
        )
    if names := swap.ask(SUBSCRIPTIONS, name).strip():
        raise CitadelleError(
            f"« {name} » a des abonnements ({names}) : supprimez-les par DROP SUBSCRIPTION."
        )


def require_same_schemas(target: Database, survey: Survey) -> None:
    """Raise CitadelleError for an extension that the dump and databases.yml place differently."""
    for one in target.extensions:
        if one.schema and (there := survey.extensions.get(one.name)) and there != one.schema:
            raise CitadelleError(
                f"Le dump a l'extension {one.name} dans le schéma {there}, et {FILE} la veut dans "
                f"{one.schema} : ôtez ce schéma de sa déclaration, puis lancez « invoke up »."
            )


def load(dump: DumpFile, stamp: str, job: LoadJob, report: Report) -> Outcome:
    """Load a dump, and swap if it still has this ``stamp``; the caller then runs `finish`."""
    swap = Swap(job.topology, job.leader, job.target)
    with loading.staged(job, report) as outcome:
        if dump.stamp != stamp:
            raise CitadelleError(
                f"{dump.path} a changé pendant son chargement. Rien n'est remplacé : relancez "
                "quand sa copie est finie."
            )
        _require_applied(swap, declared.observe(job.topology, job.leader))
        report("droits de ce site")
        profiles = swap.prepare(LOADER, swap.current(), declared.observe(job.topology, job.leader))
        notes = [*outcome.notes, *site_access.copy_grants(job, profiles)]
        site_access.copy_mappings(job)
        _require_no_replication(swap)
        report("échange des noms")
        swap.run(LOADER, {}, discard=True)
    return replace(outcome, notes=notes)


def finish(swap: Swap) -> None:
    """After a swap, apply databases.yml, move the site's pg_cron jobs and drop the former state."""
    name = swap.database.name
    for former in kept_databases.to_discard(swap.topology, swap.leader, name):
        swap.reconcile(one_database.read_properties(swap.ask, name)["oid"])
        # An interrupted DROP DATABASE leaves a database that nobody can enter.
        readable = declared.observe(swap.topology, swap.leader).databases[former]["open"]
        if readable and swap.ask(HAS_CRON, former).strip():
            one_database.restore_cron_jobs(swap, swap.ask(READ_JOBS, former))
        swap.ask(f"DROP DATABASE {identifier(former)} WITH (FORCE);\n{kept_databases.FORGET_GONE}")
