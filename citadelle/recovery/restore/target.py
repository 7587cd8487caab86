"""Turn a recovery target into a restore plan, or explain why the target is unreachable."""

from __future__ import annotations

from collections.abc import Collection
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from citadelle.backup import backups, repository
from citadelle.backup.restore_source import Source
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import warn
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.model.settings import Settings
from citadelle.shared import repository_records

# Returns when the oldest segment still waiting to be archived was completed.
WAITING = """
SELECT extract(epoch FROM min(modification)) FROM pg_ls_archive_statusdir() WHERE name ~ 'ready$';
"""
# This tolerates the gap between a commit's time and its segment's file date; the replay decides.
SLACK = timedelta(seconds=2)


class Plan(repository_records.Plan):
    """A restore, which docker/backup/restore/planner.py plans and replay.py runs."""

    # This is the Unix time that the operator is shown: the target, or else the end of the archive.
    moment: float


def archive_pending_wal(cluster: Cluster, to: datetime | None) -> bool:
    """Make the primary, if any, archive all its pending WAL; return whether it did.

    Raises:
        CitadelleError: if archiving fails and the target lies in the unarchived WAL.
    """
    if not (leader := Patroni(cluster).leader()):
        _warn_of_unarchived(cluster)
        return False
    try:
        backups.flush_and_check(cluster)
    except CitadelleError as error:
        lacking = _lacking_since(cluster, leader)
        since = f" depuis le {repository.format_time(lacking, cluster.settings)}" if lacking else ""
        if to and lacking and to > lacking:
            raise CitadelleError(f"Le dépôt n'a pas tout{since}.\n{error}") from None
        warn(f"Le dépôt n'a pas tout ce que {leader} a écrit{since}.")
        return False
    return True


def _warn_of_unarchived(cluster: Cluster) -> None:
    """Warn of replicas that hold unarchived WAL, which cannot be archived without a primary."""
    unchecked = []
    for node in cluster.pg:
        segments = _unarchived_segments(cluster, node)
        if segments is None:
            unchecked.append(node)
        elif segments:
            warn(
                f"{node} a du WAL que le dépôt n'a pas, et qui manquera à cette "
                "restauration : le promouvoir perdrait moins (« invoke status »)."
            )
    if unchecked:
        warn(
            f"Sans réponse de {', '.join(unchecked)}, il n'a pas été possible de vérifier s'il y "
            "reste du WAL que le dépôt n'a pas. Ce WAL manquerait à cette restauration."
        )


def _unarchived_segments(cluster: Cluster, node: str) -> int | None:
    """Return how many segments a node has yet to archive, or None if it does not answer."""
    with ignoring(CitadelleError):
        return int(postgres.run_sql(cluster.topology, node, backups.UNARCHIVED, seconds=10))
    return None


def _lacking_since(cluster: Cluster, leader: str) -> datetime | None:
    """Return the time from which the repository may lack writes, or None if it is unknown.

    A segment is completed within BACKUP_ARCHIVE_SECONDS of its first write.
    """
    try:
        output = postgres.run_sql(cluster.topology, leader, WAITING).strip()
    except CitadelleError:  # a broken primary may be the reason for the restore
        return None
    lasted = timedelta(seconds=cluster.settings.backup_archive_seconds)
    return datetime.fromtimestamp(float(output), UTC) - lasted if output else None


def plan(
    source: Source,
    to: datetime | None = None,
    *,
    fallback: bool = True,
    timeline: int = 0,
    only: str = "",
) -> Plan:
    """Return the plan that restores to ``to``, or to the end of the archive.

    With ``only``, it leaves out the other databases (docker/backup/restore/selection.py).

    Raises:
        CitadelleError: naming the missing segment or backup, or the nearest restorable times.
    """
    survey = source.survey(to, fallback=fallback, timeline=timeline, only=only)
    settings = source.cluster.settings
    known = repository.read(survey)
    if "refusal" in survey and (not to or any(backup.stop <= to for backup in known.backups)):
        raise CitadelleError(failure_message(survey["refusal"], survey.get("reached"), settings))
    for line in backups.locked_warnings(known):
        warn(f"{line}.")
    bounds = [(span.start, max(span.end, span.arrived + SLACK)) for span in known.spans()]
    if to and not any(start <= to <= end for start, end in bounds):
        repository.refuse_unreachable(known, to, settings)
    for reason in survey["plan"]["skipped"]:
        warn(f"{reason} : une plus ancienne sert à sa place.")
    if survey["plan"]["damaged_pages"]:
        warn("Cette sauvegarde a des pages abîmées, qui reviendront avec elle.")
    if not timeline:
        for line in backups.stray_timeline_warnings(known, settings):
            warn(f"{line}.")
    latest = max(survey["archived"] or 0, survey["plan"]["stop"])
    return {**survey["plan"], "moment": to.timestamp() if to else latest}


def including(plan: Plan, database: str) -> Plan:
    """Return a plan of the same moment that also has this database, or all of them for ""."""
    if not plan.get("excluded") or database in plan["databases"]:
        return plan
    databases = [*plan["databases"], database] if database else []
    excluded = {}
    size = plan["size"]
    for oid, other in plan["excluded"].items():
        if database and other["name"] != database:
            excluded[oid] = other
        else:
            size += other["size"]
    return plan | {"databases": databases, "excluded": excluded, "size": size}


def refuse_version(plan: Plan, versions: Collection[str], advice: str) -> None:
    """Raise CitadelleError unless the plan's data are of one of these major versions."""
    if plan["version"] not in versions:
        raise CitadelleError(
            f"Les données d'alors sont de PostgreSQL {plan['version']} : {advice}."
        )


def failure_message(reason: str, reached: float | None, settings: Settings) -> str:
    """Explain a failed restore, with the latest restorable time in the syntax of ``--to``."""
    if not reached:
        return f"Restauration impossible : {reason}. Voir « invoke backup.verify »."
    last = datetime.fromtimestamp(reached, ZoneInfo(settings.time_zone))
    return (
        f"Restauration impossible : {reason}.\nDernier moment restaurable : le "
        f'{repository.format_time(last, settings)}, par --to "{last.isoformat(" ")}".'
    )
