"""The tasks that show container logs and search the audit trail."""

from __future__ import annotations

import contextlib
import sys
from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base.errors import CitadelleError
from citadelle.commands.shared import current_cluster, handle_errors, require_container
from citadelle.observe.trail_kinds import KINDS, REFUSAL

if TYPE_CHECKING:
    from citadelle.model.topology.machine import Machine


@task(help={"node": "Conteneur (pg1, haproxy1...) ; tous sinon.", "follow": "Suivre (Ctrl-C)."})
def logs(_c: Context, node: str = "", follow: bool = False) -> None:
    """Montrer les journaux d'un conteneur ou de tous."""
    from citadelle.clients import engine, streams
    from citadelle.deploy import compose
    from citadelle.observe import show

    with handle_errors():
        cluster = current_cluster()
        if node:
            require_container(cluster, node)
        compose.ensure(cluster)
        names = show.log_containers(node) or cluster.topology.container_names
        services = [*map(cluster.topology.service, names)]

        def print_logs(machine: Machine) -> None:
            own = (service for service in services if service.machine == machine)
            argv = compose.project(cluster).log_command(
                *own, lines=0 if follow else 200, follow=follow
            )
            with streams.command(argv, both=True) as stream:
                for line in stream:
                    sys.stdout.write(show.log_line(line.decode(errors="replace")) + "\n")
                    sys.stdout.flush()

        with contextlib.suppress(KeyboardInterrupt):
            engine.each(dict.fromkeys(service.machine for service in services), print_logs)


@task(
    help={
        "user": "Un seul rôle de PostgreSQL.",
        "since": "Depuis quand : 24h, 7j, 2026-01-31, 2026-01-31T08:00.",
        "about": "Table, identifiant, ou tout texte de l'ordre et de ses paramètres.",
        "kind": f"Une seule sorte : {', '.join((*KINDS.values(), REFUSAL))}.",
        "json": "Écrire chaque ligne de PostgreSQL en entier, en JSON.",
        "base": "Une seule base, même supprimée depuis.",
        "by": "Les sessions de superutilisateur d'un seul exploitant (« invoke psql »).",
    }
)
def trace(
    _c: Context,
    user: str = "",
    since: str = "24h",
    about: str = "",
    kind: str = "",
    json: bool = False,
    base: str = "",
    by: str = "",
) -> None:
    """Dire qui a fait quoi dans les données, sur tous les nœuds.

    Exemple : invoke trace --user dr_martin --since 7j --about public.patients
    """
    from citadelle.deploy import containers
    from citadelle.observe import trail

    with handle_errors():
        known = (*KINDS.values(), REFUSAL)
        if kind and kind not in known:
            raise CitadelleError(f"« {kind} » : attendu {', '.join(known)}.")
        cluster = current_cluster()
        silent = containers.unreachable(cluster, cluster.pg)
        nodes = [node for node in cluster.pg if node not in silent]
        for act in trail.search(cluster, trail.parse_since(since), user, nodes):
            chosen = kind in ("", act.kind) and base in ("", act.entry.get("dbname"))
            chosen &= by in ("", act.operator, act.operator.rpartition("@")[0])
            if chosen and about in f"{act.target} {act.text}":
                sys.stdout.write((act.json if json else str(act)) + "\n")
        if silent:
            raise Exit(f"Trace incomplète : {', '.join(silent)} ne répond pas.", code=1)
