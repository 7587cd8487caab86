"""The tasks that change a running cluster: plan, up, switchover, roll and update."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.apply.switchover.defaults import DRAIN_SECONDS, WAIT_SECONDS
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.commands.options import IntOption
from citadelle.commands.shared import (
    UNLOGGED_HELP,
    YES,
    available_cluster,
    cluster_lock,
    confirm_on_terminal,
    confirm_outage,
    conversion_report,
    current_cluster,
    handle_errors,
    messages_to_stderr,
    remark_conversion,
    settle_records,
    write_json,
)

if TYPE_CHECKING:
    from citadelle.apply.plan.planner import Plan
    from citadelle.apply.switchover.drain import DrainTimeout
    from citadelle.model.cluster import Cluster

RESTARTS = "Chaque nœud qui redémarre coupera ses sessions, sauf celles du mode transaction."
DRAIN_HELP = {"drain": "Secondes laissées aux clients pour quitter un PgBouncer."}
WAIT_HELP = {
    "wait": f"Secondes d'attente des transactions longues, avant de renoncer ({WAIT_SECONDS}).",
    "terminate_after": "Arrêter les transactions longues après tant de secondes d'attente.",
}


def drain_timeout(wait: int, terminate_after: str) -> DrainTimeout:
    """Validate --wait and --terminate-after, and return them as a drain timeout."""
    from citadelle.apply.switchover.drain import DrainTimeout

    delay = IntOption(terminate_after) if terminate_after else None
    if wait < 0 or (delay or 0) < 0:
        raise CitadelleError("--wait et --terminate-after : un nombre de secondes, 0 ou plus.")
    return DrainTimeout(wait, delay)


@task(
    help={
        "json": "Écrire le plan en JSON (interface stable).",
        "history": "Montrer plutôt ce qui a été appliqué, par qui et quand.",
    }
)
def plan(_c: Context, json: bool = False, history: bool = False) -> None:
    """Dire ce que ferait « invoke up », et ce qui a été changé à la main."""
    from citadelle.model.env import migration
    from citadelle.observe import absence, drift
    from citadelle.pki.site import activation

    with handle_errors():
        cluster = available_cluster()
        if history:
            _history(cluster, as_json=json)
            return
        conversion = migration.pending(cluster.home)
        if conversion and not json:
            console.print(plain(conversion_report()), soft_wrap=True)
        with ThreadPoolExecutor(1) as pool:
            runtime = pool.submit(drift.of_running, cluster)
            # The servers work during these imports.
            from citadelle.apply import executor
            from citadelle.apply.plan import planner

            found = executor.prepare(cluster)
        actions, lost = found.actions, found.observed.lost
        changed = [*found.observed.drift, *runtime.result().drift]
        if json:
            outage = any(action.outage for action in actions)
            content = {"actions": [a.as_json() for a in actions], "outage": outage, "lost": lost}
            content["conversion"] = [vars(note) for note in conversion]
            write_json(content | {"drift": [one.as_json() for one in changed]})
            return
        later = [*activation.unfinished(cluster.home), *absence.notes(cluster.topology)]
        later += [str(state)] if (state := found.observed.health.maintenance) else []
        for line in (*lost, *later, *found.warnings):
            warn(line)
        drift.show(changed)
        if actions or conversion:
            planner.show(actions)
            console.print("« invoke up » applique ce plan.")
        elif not (lost or later or [*drift.warnings(changed)]):
            console.print("Rien à faire : le cluster est tel qu'il est décrit.")


def _history(cluster: Cluster, *, as_json: bool) -> None:
    from citadelle.apply.record import applied
    from citadelle.apply.record.change import Change

    entries = record.history if (record := applied.read(cluster)) else []
    if as_json:
        write_json({"history": entries})
        return
    for entry in entries:
        console.print(plain(f"{applied.date_of(entry)}, {entry['who']}"))
        for line in [str(Change(**one)) for one in entry["changes"]] or ["premier état connu"]:
            console.print(plain(f"  {line}"), soft_wrap=True)
    if not entries:
        console.print("Rien n'est encore inscrit : « invoke up » commence l'historique.")


def _without(cluster: Cluster, typed: str) -> Cluster:
    """Return the cluster in which the nodes of --without are absent."""
    from citadelle.apply.components import lifecycle
    from citadelle.clients.patroni import Patroni
    from citadelle.observe import absence

    nodes = typed.lower().replace(",", " ").split()
    for node in nodes:
        lifecycle.require_known(cluster.topology, node)
    if nodes and (leader := Patroni(cluster).leader()) in nodes:
        raise CitadelleError(f"--without : {leader} est le primaire (« invoke switchover »).")
    return absence.excluding(cluster, nodes)


def _outage(found: Plan) -> str:
    """Return the announcement of a plan's outage, if it has one."""
    outages = (one for one in found.actions if one.outage)
    texts = (one.effect if one.needs_consent else f"{one.target} : {one.reason}" for one in outages)
    causes = "; ".join(dict.fromkeys(texts))
    return f"Coupure du service à venir ({causes}). Les données restent." if causes else ""


def _approver(*, yes: bool) -> Callable[[Plan], None]:
    """Return the function that shows each plan of `up`, and has its cuts confirmed."""
    from citadelle.apply.plan import diff, planner
    from citadelle.apply.plan.actions import Kind

    restarts_accepted = yes
    losses_accepted: set[str] = set()

    def approve(found: Plan) -> None:
        nonlocal restarts_accepted
        if found.observed.containers:
            planner.show(found.actions)
        losses = diff.left_behind(found.desired, found.observed)
        if losses.keys() - losses_accepted:
            confirm_on_terminal(f"{'. '.join(losses.values())}.", yes=yes)
            losses_accepted.update(losses)
        if outage := _outage(found):
            is_degraded = bool(found.desired.topology.absence.names)
            lasts = any(action.needs_consent for action in found.actions)
            asks = sys.stdin.isatty() or is_degraded or lasts
            confirm_outage(outage, yes=yes or not asks)
            restarts_accepted = True
        elif found.of(Kind.RESTART, Kind.REPLACE, Kind.SWITCHOVER, Kind.RESTART_PRIMARY):
            confirm_on_terminal(RESTARTS, yes=restarts_accepted)
            restarts_accepted = True

    return approve


@task(
    help={
        "yes": "Accepter une coupure sans confirmation.",
        "force": "Appliquer ces fichiers même si un autre poste en a appliqué d'autres.",
        "revert_drift": "Annuler aussi ce qui a été changé à la main (« invoke plan » le montre).",
        "without": "Nœuds en panne à laisser tels quels, séparés par des virgules.",
        **DRAIN_HELP,
        **WAIT_HELP,
        **UNLOGGED_HELP,
    }
)
def up(
    _c: Context,
    yes: bool = False,
    force: bool = False,
    drain: int = IntOption(DRAIN_SECONDS),
    wait: int = IntOption(WAIT_SECONDS),
    terminate_after: str = "",
    revert_drift: bool = False,
    without: str = "",
    discard_unlogged: bool = False,
) -> None:
    """Amener le cluster à l'état décrit, prêt à servir.

    Par SQL ou rechargement quand c'est possible, sinon nœud par nœud. Une coupure inévitable est
    annoncée, et confirmée sur un terminal ; un accès retiré demande --yes à un script.
    """
    from citadelle import pki
    from citadelle.apply import executor, finishing
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.procedures import backup_key, revert
    from citadelle.apply.record import conflicts
    from citadelle.backup import vault
    from citadelle.deploy import operator_files
    from citadelle.deploy.migration import mislabelled
    from citadelle.model.drift import Repair
    from citadelle.model.env import migration
    from citadelle.model.validation import inventory_rules
    from citadelle.observe import drift, operations, status

    approve = _approver(yes=yes)
    with handle_errors(), cluster_lock("up"):
        cluster = _without(available_cluster(), without)
        remark_conversion()
        settle_records(cluster)
        if revert_drift:
            confirm_on_terminal("Tout ce qui a été changé à la main sera annulé.", yes=yes)
        cluster = backup_key.forget_expired(cluster)
        work = OperationContext(
            cluster, Steps(), drain, drain_timeout(wait, terminate_after), discard_unlogged
        )
        ends = filter(None, [pki.expiry(cluster), vault.advice(cluster.home)])
        warn(*inventory_rules.warnings(cluster.topology), *ends)
        mislabelled.remove(cluster, work.steps)
        with conflicts.overwriting(cluster.home) if force else contextlib.nullcontext():
            if revert_drift:
                # Whatever would refuse `up` must do so before anything is undone.
                executor.check_unlogged(work, executor.prepare(cluster))
                conflicts.refuse_older(cluster)
                operations.check(cluster, operations.Step.APPLY)
                # A stopped cluster is started first.
                if not revert.run(cluster, work.steps):
                    executor.run(work, approve=approve)
                    revert.run(cluster, work.steps)
            seen = executor.run(work, approve=approve)
        migration.mark_applied(cluster.home)
        operator_files.write_pg_service(cluster)
        warn(*work.notes)
        seen = seen or status.observe(cluster)
        drift.show([d for d in (*work.drift, *seen.runtime_drift) if d.repair is not Repair.NEVER])
        finishing.show_summary(cluster, work.steps, seen)


@task(
    help={
        "to": "Réplica à promouvoir ; le réplica synchrone sinon.",
        "plan": "Vérifier et dire ce qui se passerait, sans rien changer.",
        **WAIT_HELP,
        **YES,
        **UNLOGGED_HELP,
    }
)
def switchover(
    _c: Context,
    to: str = "",
    plan: bool = False,
    wait: int = IntOption(WAIT_SECONDS),
    terminate_after: str = "",
    yes: bool = False,
    discard_unlogged: bool = False,
) -> None:
    """Changer de primaire, pendant que les clients du pooler attendent.

    Les transactions longues sont attendues, puis PgBouncer fait patienter ses clients le temps de
    la bascule. Les sessions directes vers le primaire sont coupées.
    Exemple : invoke switchover --to pg2 --terminate-after 60
    """
    from citadelle.apply.state import unlogged
    from citadelle.apply.switchover import drain
    from citadelle.apply.switchover import switchover as switchover_
    from citadelle.observe import probe

    with (
        handle_errors("« invoke status » dit qui est primaire"),
        cluster_lock("switchover", when=not plan),
    ):
        cluster = available_cluster()
        asked = drain_timeout(wait, terminate_after)
        if plan:
            found = switchover_.prepare(cluster, to)
            console.print(f"Bascule possible : {found.leader} → {found.target}.")
            if emptied := unlogged.announcement(cluster.topology, found.leader):
                warn(f"Le switchover est {emptied}.")
            seen = drain.transaction_finder(cluster, writers=True, direct=True)()
            if long := [one for one in seen if one.seconds >= drain.LONG_SECONDS]:
                console.print(f"Elle attendrait :\n{plain(drain.format_transactions(long))}")
            return
        confirm_on_terminal(
            "Les sessions directes du primaire seront coupées, chargements compris.", yes=yes
        )
        try:
            outcome = switchover_.run(
                cluster, Steps(), to, asked, discard_unlogged=discard_unlogged
            )
        except CitadelleError as error:
            raise CitadelleError(f"{error}\n{probe.what_clients_get(cluster)}") from None
        switchover_.show(outcome)
        if outcome.problem:
            raise Exit("", code=1)


@task(
    help={
        "node": "Un seul nœud (etcd1, pg2, haproxy1...) ; tous sinon.",
        "pending": "Seulement ce qui attend, nœud par nœud : pour une tâche planifiée.",
        **DRAIN_HELP,
        **WAIT_HELP,
        **YES,
        **UNLOGGED_HELP,
    }
)
def roll(
    _c: Context,
    node: str = "",
    drain: int = IntOption(DRAIN_SECONDS),
    pending: bool = False,
    wait: int = IntOption(WAIT_SECONDS),
    terminate_after: str = "",
    yes: bool = False,
    discard_unlogged: bool = False,
) -> None:
    """Redémarrer nœud par nœud ; les sessions directes sont coupées.

    Applique aussi .env, fichiers et images en attente ; s'arrête au premier nœud qui ne
    revient pas, les autres intacts. Exemple : invoke roll --node pgbouncer1
    """
    from citadelle.apply import executor
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.plan.rollout import Scope
    from citadelle.observe import absence

    def approve(found: Plan) -> None:
        executor.require_rolling(found)
        if found.desired.topology.absence.names and (outage := _outage(found)):
            confirm_outage(outage, yes=yes)

    with handle_errors("« invoke roll » recommence, nœud par nœud"), cluster_lock("roll"):
        work = OperationContext(
            available_cluster(),
            Steps(),
            drain,
            drain_timeout(wait, terminate_after),
            discard_unlogged,
        )
        confirm_on_terminal(RESTARTS, yes=yes)
        executor.run(work, Scope(force=not pending, node=node), approve)
        work.show()
        warn(*absence.notes(work.cluster.topology))


@task(
    help={
        "check": "Dire seulement ce qui est plus récent ; code 1 s'il y en a, 2 dans le doute.",
        "json": "Avec --check, écrire en JSON (interface stable).",
        **DRAIN_HELP,
        **WAIT_HELP,
        **YES,
        **UNLOGGED_HELP,
    }
)
def update(
    _c: Context,
    check: bool = False,
    drain: int = IntOption(DRAIN_SECONDS),
    wait: int = IntOption(WAIT_SECONDS),
    terminate_after: str = "",
    json: bool = False,
    yes: bool = False,
    discard_unlogged: bool = False,
) -> None:
    """Mettre à jour les paquets des images, nœud par nœud.

    Dit quels paquets ont une version plus récente, refait les images, puis remplace nœud par
    nœud, comme « invoke roll ». Sans Internet, prend celles d'un bundle plus récent.
    """
    from citadelle import pki
    from citadelle.apply.nodes.node_restart import OperationContext
    from citadelle.apply.procedures import update as update_
    from citadelle.clients import engine

    if json and not check:
        raise Exit("erreur : --json demande --check ; rien n'a été touché.", code=2)
    resume = "« invoke update » reprend où il en était"
    with handle_errors(resume), cluster_lock("update", when=not check):
        work = OperationContext(
            current_cluster(),
            Steps(),
            drain,
            drain_timeout(wait, terminate_after),
            discard_unlogged,
        )
        with messages_to_stderr(when=json):
            engine.require()
            pki.require(work.cluster)
            updates = update_.find_updates(work.cluster, work.steps)
        if json:
            write_json(update_.as_json(updates))
        else:
            update_.show(updates)
        if updates and check:
            raise Exit("", code=1)
        if updates.expired and check:
            raise Exit("", code=2)
        if updates:
            confirm_on_terminal(RESTARTS, yes=yes)
            update_.run(work, updates)
