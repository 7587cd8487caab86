"""Run a load, for `invoke stress` or around any block: ``with running(...) as load``."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from citadelle.base.errors import CitadelleError
from citadelle.base.pages import REPORTS
from citadelle.base.progress import console
from citadelle.clients import connect
from citadelle.lab.load.ledger import Ledger, Verdict, compare
from citadelle.lab.load.ledger_table import LedgerTable
from citadelle.lab.load.load import Load
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.mixed_databases import SIMPLE, Profile
from citadelle.lab.load.mixed_workload import running_if_mixed
from citadelle.lab.load.session import ConnectionSource, PerRequest, Pooled
from citadelle.lab.report import stress_report
from citadelle.model.cluster import Cluster


@contextmanager
def running(cluster: Cluster, plan: LoadPlan, *, erase: bool = True) -> Iterator[Load]:
    """Run the load during the block, then compare the ledger and set ``load.result``.

    The plan may end the run earlier; the end of the block always does. The ledger's files and rows
    are removed unless writes are lost or phantom. Without ``erase``, the rows stay until a later
    run deletes them as too old.

    Raises:
        CitadelleError: when the cluster takes no write at the start, or the plan's endpoint is
            closed to applications.
    """
    _refuse_closed(cluster, plan)
    primary = LedgerTable(cluster)
    primary.prepare()
    load = Load(plan, Ledger(cluster.home.build / "stress", plan.threads))
    source = _connection_source(cluster, load)
    try:
        load.start(source)
        yield load
    finally:
        try:
            load.end()
        finally:
            source.close()
        load.conclude(_verdict(primary, load, erase=erase))


def main(
    cluster: Cluster, plan: LoadPlan, reports: Path = REPORTS, profile: Profile = SIMPLE
) -> int:
    """Run the load with a progress line, write the report, and return the exit code.

    The code is 1 when writes are lost or phantom, a threshold is exceeded or no request succeeded.
    Ctrl-C ends the load but not the command, which still compares and reports.
    """
    console.print(stress_report.describe(plan))
    _refuse_closed(cluster, plan)
    with (
        profile as databases,
        running_if_mixed(databases) as workload,
        running(cluster, plan) as load,
    ):
        try:
            stress_report.show_progress(load)
        except KeyboardInterrupt:
            load.stop()
            console.print("Interrompu : voici les résultats jusqu'ici.")
        console.print("Comparaison des écritures acquittées au primaire…")
    result = replace(load.result, mixed=workload.report) if workload else load.result
    stress_report.show(result)
    stress_report.write(result, cluster.topology, reports)
    console.print(f"Rapport : {reports.name}/stress.html et stress.json")
    return 1 if result.problems() else 0


def _refuse_closed(cluster: Cluster, plan: LoadPlan) -> None:
    if cluster.settings.pooling == "strict" and plan.path != "pooled":
        raise CitadelleError("POOLING=strict : seul --path pooled est ouvert aux applications.")


def _connection_source(cluster: Cluster, load: Load) -> ConnectionSource:
    parameters = connect.application_parameters(cluster, load.plan.service)
    if not load.plan.kept:
        return PerRequest(parameters, load.expired)
    return Pooled(parameters, load.expired, load.plan, load.recorder.refused, load.pace.over)


def _verdict(primary: LedgerTable, load: Load, *, erase: bool) -> Verdict:
    """Compare the ledger, and clean up if it matches; an error becomes the verdict's problem."""
    verdict = Verdict()
    try:
        verdict = compare(load.ledger.entries(), primary.rows(load.run))
        if verdict.clean:
            if erase:
                primary.erase(load.run, load.ledger.sent())
            load.ledger.remove()
    except CitadelleError as error:
        return replace(verdict, problem=str(error))
    finally:
        primary.close()
    return verdict
