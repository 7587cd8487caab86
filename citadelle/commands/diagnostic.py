"""The diagnostic tasks: live sessions, slow queries and container logs."""

from __future__ import annotations

import contextlib
import sys
import tempfile
from datetime import UTC, datetime
from typing import IO, TYPE_CHECKING

from invoke.context import Context
from invoke.exceptions import Exit
from invoke.tasks import task

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.commands.shared import current_cluster, exit_with, handle_errors, require_container

if TYPE_CHECKING:
    from collections.abc import Sequence

    from citadelle.base import pages
    from citadelle.model.cluster import Cluster
    from citadelle.model.topology.inventory import Machine
    from citadelle.observe import pgbadger

KEYS = "F1 en cours, F2 bloquées, F3 bloquantes ; flèches, puis C annule ou K termine ; q quitte."
THRESHOLD = "log_min_duration_statement"
NO_THRESHOLD = (
    f"{THRESHOLD} est désactivé : les requêtes lentes ne vont pas au journal, sauf dans une base "
    f"qui le règle elle-même. Ajoutez « {THRESHOLD}=500ms » à PG_SETTINGS (.env), puis "
    "« invoke up » ; leur texte y sera alors écrit, valeurs comprises (docs/supervision.md)."
)
NO_JOURNAL = (
    "Les journaux de PgBouncer, de HAProxy, d'etcd et de Patroni ne sont pas encore gardés : "
    "« invoke certs up ».\n"
)


@task(help={"node": "Un PostgreSQL (pg2...) ; le primaire sinon.", "base": "Une seule base."})
def top(_c: Context, node: str = "", base: str = "") -> None:
    """Voir les sessions et qui les bloque, en terminer une.

    Sans terminal, les liste une fois. Exemple : invoke top --base app
    """
    from citadelle.clients.patroni import Patroni
    from citadelle.observe import activity, notify_queue

    with handle_errors("rien n'a été changé"):
        cluster = current_cluster()
        if node and node not in cluster.pg:
            raise CitadelleError(f"PostgreSQL inconnu : {node}. Connus : {', '.join(cluster.pg)}.")
        node = node or Patroni(cluster).require_leader()
        try:
            found = activity.sessions(cluster.topology, node, base)
            warnings = notify_queue.warnings(cluster.topology, node)
        except CitadelleError as error:
            raise CitadelleError(
                f"{node} ne répond pas : voir « invoke status ».\n{error}"
            ) from None
        if base:
            activity.require_database(cluster.topology, node, base)
        warn(*warnings)
        if sys.stdin.isatty() and sys.stdout.isatty():
            if warnings:  # pg_activity takes the whole screen
                console.print("Tapez Entrée pour voir les sessions.")
                sys.stdin.readline()
            console.print(f"{node} : {KEYS}")
            exit_with(activity.follow(cluster, node, base))
        listing = "\n".join(map(str, found)) or f"{node} : aucune session active."
        sys.stdout.write(f"{listing}\n")


@task(
    name="pgbadger",
    help={
        "since": "Depuis quand : 30min, 24h, 7j, 2026-01-31, hier 18 h.",
        "base": "Une seule base.",
    },
)
def pgbadger_(_c: Context, since: str = "24h", base: str = "") -> None:
    """Écrire le rapport des requêtes lentes de tous les nœuds.

    Exemple : invoke pgbadger --since 7j --base app
    """
    from citadelle.base import pages
    from citadelle.deploy import containers
    from citadelle.observe import pgbadger, trail

    with handle_errors("aucun rapport n'a été écrit"):
        start = trail.parse_since(since)
        cluster = current_cluster()
        steps = Steps()
        silent = containers.unreachable(cluster, cluster.pg)
        chosen = dict(cluster.settings.pg_settings)
        thresholds = [THRESHOLD]
        if "auto_explain" in cluster.settings.preloaded:
            thresholds.append("auto_explain.log_min_duration")
        if all(chosen.get(name, "-1").startswith("-") for name in thresholds):
            warn(NO_THRESHOLD)
        path = pages.REPORTS / "pgbadger.html"
        path.parent.mkdir(parents=True, exist_ok=True)
        # Use an unnamed file beside the report, because /tmp may be in memory.
        with tempfile.TemporaryFile(dir=path.parent) as lines:
            nodes = [node for node in cluster.pg if node not in silent]
            counts = _collect(cluster, nodes, start, base, lines, steps)
            head = _head(counts, start, base, silent)
            with steps.step(f"pgBadger : {count(counts.lines)} lignes"):
                files.replace(path, pgbadger.report(cluster, lines, head), 0o600)
        pages.index(path.parent)
        console.print(plain(head.verdict))
        console.print(f"Rapport, à garder comme les données : {plain(str(path))}", soft_wrap=True)
        if silent:
            raise Exit(f"Rapport incomplet : {', '.join(silent)} ne répond pas.", code=1)


def _collect(
    cluster: Cluster, nodes: list[str], start: datetime, base: str, lines: IO[bytes], steps: Steps
) -> pgbadger.Counts:
    """Spool the nodes' logs; raise CitadelleError if they have no matching line."""
    from citadelle.observe import pgbadger

    counts = pgbadger.Counts()
    for node in nodes:
        with steps.step(f"Journal de {node}"):
            pgbadger.spool(pgbadger.read(cluster, node, start, base), lines, counts)
    if not counts.lines:
        about = f" pour la base « {base} » : vérifiez son nom, ou" if base else " :"
        raise CitadelleError(f"Rien au journal de cette période{about} remontez avec --since.")
    return counts


def _head(counts: pgbadger.Counts, start: datetime, base: str, silent: list[str]) -> pages.Head:
    """Return the report's summary; it quotes no query, because anyone may read the index."""
    from citadelle.base import pages

    where = f" dans {base}" if base else ""
    without = f", sans {', '.join(silent)}" if silent else ""
    period = f"depuis le {start:%d/%m/%Y à %H:%M} (UTC)"
    verdict = f"Requêtes lentes{where} {period}{without} : {count(counts.slow)}."
    return pages.Head("requêtes lentes (pgBadger)", datetime.now(UTC), None, verdict)


@task(
    help={
        "node": "Conteneur (pg1, haproxy1...) ; tous sinon.",
        "follow": "Suivre (Ctrl-C).",
        "since": "Depuis quand, conteneurs remplacés compris : 30min, 24h, 7j, hier 18 h.",
    }
)
def logs(_c: Context, node: str = "", follow: bool = False, since: str = "") -> None:
    """Montrer les journaux d'un conteneur ou de tous."""
    from citadelle.clients import engine, streams
    from citadelle.deploy import compose
    from citadelle.observe import show, trail

    with handle_errors():
        if since and follow:
            raise CitadelleError("--since lit le passé, --follow la suite : choisissez l'un.")
        cluster = current_cluster()
        if node:
            require_container(cluster, node)
        if since:
            _print_past(cluster, node, trail.parse_since(since))
            return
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


def _print_past(cluster: Cluster, container: str, start: datetime) -> None:
    """Print the kept logs; for a container that has none, what the engine still has."""
    from citadelle.clients import engine, streams
    from citadelle.observe import past_logs, show

    topology = cluster.topology
    if container and not past_logs.is_kept(cluster, container):
        argv = engine.containers.log_command(topology.container(container), start.isoformat())
        with streams.command(argv, both=True) as stream:
            for line in stream:
                text = f"{container}  | {line.decode(errors='replace')}"
                sys.stdout.write(show.log_line(text) + "\n")
        return
    wanted = [topology.keeper(container.partition("-")[0])] if container else topology.keepers
    nodes, silent = _readable(cluster, wanted)
    sys.stdout.writelines(f"{line}\n" for line in past_logs.lines(cluster, start, nodes, container))
    if silent:
        raise Exit(f"Journal incomplet : {', '.join(silent)} ne répond pas.", code=1)


def _readable(cluster: Cluster, keepers: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the keepers whose machine answers, then the others; warn if one has no journal."""
    from citadelle.deploy import containers
    from citadelle.observe import journal

    silent = containers.unreachable(cluster, keepers)
    nodes = [node for node in keepers if node not in silent]
    if {f"{cluster.name}_journal-{node}" for node in nodes} - {*journal.volumes(cluster, nodes)}:
        sys.stderr.write(NO_JOURNAL)
    return nodes, silent
