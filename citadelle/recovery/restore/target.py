"""From the moment that an operator asks for to a plan that can reach it, or to why none can."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

from citadelle.backup import backups, repository
from citadelle.backup.source import Source
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console, plain
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.model.settings import Settings

# docker/backup/restore_plan.py makes it, docker/backup/restore.py follows it.
Plan = dict[str, Any]
# When the oldest segment that waits was left.
WAITING = """
SELECT extract(epoch FROM min(modification)) FROM pg_ls_archive_statusdir() WHERE name ~ 'ready$';
"""
# Between the clock of a commit and the date of its segment's file; the replay decides.
SLACK = timedelta(seconds=2)


def archive_all(cluster: Cluster, to: datetime | None) -> bool:
    """Have the primary, if there is one, send what the repository lacks; tell whether it did.

    Raises:
        CitadelleError: when it cannot, and the moment is in what still waits.
    """
    if not (leader := Patroni(cluster).leader()):
        _warn_of_kept(cluster)
        return False
    try:
        backups.flush_whole(cluster)
    except CitadelleError as error:
        lacking = _lacking_since(cluster, leader)
        since = f" depuis le {repository.shown(lacking, cluster.settings)}" if lacking else ""
        if to and lacking and to > lacking:
            raise CitadelleError(f"Le dépôt n'a pas tout{since}.\n{error}") from None
        console.print(f"[yellow]⚠[/] Le dépôt n'a pas tout ce que {leader} a écrit{since}.")
        return False
    return True


def _warn_of_kept(cluster: Cluster) -> None:
    """Name the replicas that have WAL which the repository lacks: without a primary, it stays."""
    for node in cluster.pg:
        with suppress(CitadelleError):
            if int(postgres.run_sql(cluster.topology, node, backups.KEPT, seconds=10)):
                console.print(
                    f"[yellow]⚠[/] {node} a du WAL que le dépôt n'a pas, et qui manquera à cette "
                    "restauration : le promouvoir perdrait moins (« invoke status »)."
                )


def _lacking_since(cluster: Cluster, leader: str) -> datetime | None:
    """Return from when on the repository may lack what was written; None when nobody can tell.

    A segment is left within BACKUP_ARCHIVE_SECONDS of the first write into it.
    """
    try:
        said = postgres.run_sql(cluster.topology, leader, WAITING).strip()
    except CitadelleError:  # a primary that is sick is what a restoration may be for
        return None
    lasted = timedelta(seconds=cluster.settings.backup_archive_seconds)
    return datetime.fromtimestamp(float(said), UTC) - lasted if said else None


def plan(
    source: Source, to: datetime | None = None, *, fallback: bool = True, timeline: int = 0
) -> Plan:
    """Return how to restore a moment, or all that is archived by now.

    Raises:
        CitadelleError: naming the segment or the backup that is lacking, or the nearest moments.
    """
    found = source.survey(to, fallback=fallback, timeline=timeline)
    settings = source.cluster.settings
    known = repository.read(found)
    if "refusal" in found and (not to or any(one.stop <= to for one in known.backups)):
        raise CitadelleError(failure(found["refusal"], found.get("reached"), settings))
    if to and not any(span.start <= to <= span.end + SLACK for span in known.spans()):
        repository.refuse_unreachable(known, to, settings)
    for reason in found["plan"]["skipped"]:
        console.print(f"[yellow]⚠[/] {plain(reason)} : une plus ancienne sert à sa place.")
    if found["plan"]["damaged_pages"]:
        console.print(
            "[yellow]⚠[/] Cette sauvegarde a des pages abîmées, qui reviendront avec elle."
        )
    for line in () if timeline else backups.strays(known, settings):
        console.print(f"[yellow]⚠[/] {line}.")
    latest = max(found["archived"] or 0, found["plan"]["stop"])
    return {**found["plan"], "moment": to.timestamp() if to else latest}


def refuse_version(plan: Plan, versions: Collection[str], advice: str) -> None:
    """Raise CitadelleError when the data of a plan are of a major version that is not wanted."""
    if plan["version"] not in versions:
        raise CitadelleError(
            f"Les données d'alors sont de PostgreSQL {plan['version']} : {advice}."
        )


def failure(reason: str, reached: float | None, settings: Settings) -> str:
    """Return why a restore fails, with the last moment that can be had as ``--to`` takes it."""
    if not reached:
        return f"Restauration impossible : {reason}. Voir « invoke backup.verify »."
    last = datetime.fromtimestamp(reached, ZoneInfo(settings.time_zone))
    return (
        f"Restauration impossible : {reason}.\nDernier moment restaurable : le "
        f'{repository.shown(last, settings)}, par --to "{last.isoformat(" ")}".'
    )
