"""Take and verify backups, flush the WAL archive, and report on backups and restore drills."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from itertools import pairwise

from rich.table import Table

from citadelle.backup.repository import Backup, Clock, Repository, format_time
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.needs import NODES
from citadelle.base.numbers import count, duration, quantity
from citadelle.base.progress import Steps, printable, table
from citadelle.base.waiting import wait_advancing
from citadelle.clients import engine, locks, pgbackrest, postgres
from citadelle.clients.oneoff import jobs
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.finding import Code, Finding
from citadelle.model.parsing.schedule import BACKUP_TYPES
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.shared import data_paths, thresholds

NAMES = {kind: name for name, kind in BACKUP_TYPES.items()}
DAY = 24 * 3600
MEBI = 2**20
# Commit before switching: PITR knows that it has reached its target only on meeting a later commit.
SWITCH = """
SET synchronous_commit = local;
SELECT pg_current_xact_id() IS NULL;
SELECT pg_walfile_name(pg_switch_wal());
"""
# pg_stat_archiver is not used, because its last file may be a backup label.
WAITING = """
SELECT count(*) FROM pg_ls_archive_statusdir()
WHERE name ~ '^[0-9A-F]+.ready$' AND left(name, 24) COLLATE "C" <= '{}';
"""
# This counts the segments that docker/monitor/archive.py has yet to send.
UNARCHIVED = f"""
SELECT count(*) FROM pg_ls_dir('{data_paths.UNARCHIVED}', true, false) AS f WHERE f ~ '-';
"""  # noqa: S608  # a constant
# A flush fails after this long without any segment being archived.
FLUSH_SECONDS = 60
# After this long, the causes that waiting cannot cure are looked for.
QUICK_SECONDS = 3
PUSH_ERROR, LOG_LINES = re.compile(r"P00 +ERROR: (.+)"), 2000
REASON_WIDTH = 240
SKEW_SECONDS = thresholds.CLOCK_SKEW_SECONDS.warning
DRILL_ADVICE = "« invoke drill.restore »"


def summary(repository: Repository) -> str:
    """Return, in French, the age of the last backup and of the last archived WAL."""
    last = repository.backups[-1]
    found = f"Dernière sauvegarde ({NAMES[last.kind]}) {_ago(last.stop, repository.primary_clock)}"
    if repository.archived:
        found += f", dernier WAL archivé {_ago(repository.archived, repository.clock)}"
    return f"{found}."


def _ago(moment: datetime, clock: Clock) -> str:
    seconds = (clock.now() - moment).total_seconds()
    if seconds < -SKEW_SECONDS:
        return f"à une date future, dans {_long_duration(-seconds)}"
    return f"il y a {duration(max(seconds, 0))}"


def _long_duration(seconds: float) -> str:
    return quantity(round(seconds / DAY), "jour") if seconds >= 2 * DAY else duration(seconds)


def clock_warnings(repository: Repository) -> Iterator[str]:
    """Yield, in French, how far the repository's clock and the primary's are from ours."""
    for clock in (repository.clock, repository.primary_clock):
        if abs(clock.ahead) > SKEW_SECONDS:
            verb = "avance" if clock.ahead > 0 else "retarde"
            yield (
                f"l'horloge de {clock.node} {verb} de {_long_duration(abs(clock.ahead))} sur celle "
                "de ce poste : réparez NTP sur la machine qui se trompe (« chronyc tracking »)"
            )


def warnings(
    topology: Topology, repository: Repository | None, now: datetime | None = None
) -> Iterator[str]:
    """Yield, in French, what could not be restored today, and what to do."""
    s = topology.settings
    if not topology.backup:
        yield "aucun dépôt de sauvegardes (backup1, machines.yml) : un DELETE de trop est définitif"
        return
    node = topology.backup[0]
    if len(topology.inventory.datacenters) > 1 and not topology.is_remote(node):
        yield f"{node} est dans le centre préféré : le perdre emporte les sauvegardes"
    if repository is None:
        yield f"{node} ne dit pas ce qu'il garde : « invoke logs --node {node} »"
        return
    yield from clock_warnings(repository)
    if repository.failing and repository.failing > 2 * s.backup_archive_seconds:
        yield (
            f"le dépôt ne reçoit plus rien depuis {duration(repository.failing)} : ce qui s'écrit "
            "depuis ne se restaurerait pas (« invoke backup.check »)"
        )
    yield from _failures(repository)
    if not repository.backups:
        yield "aucune sauvegarde, rien ne se restaurerait : « invoke backup »"
        return
    yield from damage_warnings(repository)
    yield from gap_warnings(repository, s)
    yield from stray_timeline_warnings(repository, s, repository.backups[-1].start)
    now = now or repository.primary_clock.now()
    age = (now - repository.backups[-1].stop).total_seconds()
    longest = 1 if any(one.day is None for one in s.backup_schedule) else 7
    if age - longest * DAY > thresholds.BACKUP_DELAY_SECONDS.warning:
        yield f"dernière sauvegarde il y a {int(age // DAY)} jours : « invoke backup.check »"


def locked_warnings(repository: Repository) -> Iterator[str]:
    """Yield, in French, the stanzas that no key of .env opens."""
    for name in repository.locked:
        yield (
            f"le dépôt {name} ne s'ouvre avec aucune clé de .env, et sa période ne se restaure "
            "pas : prenez le coffre écrit après « invoke rotate --backup-key »"
        )


def _failures(repository: Repository) -> Iterator[str]:
    yield from locked_warnings(repository)
    if repository.full:
        yield "le dépôt est plein : agrandissez son disque, ou baissez BACKUP_KEEP (« invoke up »)"
    if repository.failure:
        yield f"la dernière sauvegarde a échoué ({reason(repository.failure)}) : « invoke backup »"
    if repository.branches and repository.branches.rivals:
        rivals = repository.branches.rivals
        yield (
            f"les timelines {', '.join(map(str, rivals))} ont continué en même temps : sans "
            "primaire, « invoke restore » demandera --timeline"
        )


def stray_timeline_warnings(
    repository: Repository, s: Settings, since: datetime | None = None
) -> Iterator[str]:
    """Yield, in French, the timelines that were never the cluster's, optionally since a time."""
    if found := repository.branches:
        for number, last in found.strays.items():
            if since is None or last > since:
                yield (
                    f"le dépôt a une branche étrangère, la timeline {number} (dernier WAL le "
                    f"{format_time(last, s)}), d'un nœud promu sans le verrou du primaire : les "
                    f"restaurations suivent la timeline {found.current} (docs/restauration.md)"
                )


def damaged_nodes(topology: Topology, repository: Repository | None) -> Iterator[Finding]:
    """Yield the nodes on which a backup has read a damaged page."""
    if repository is None:
        return
    for node, file in repository.damaged_nodes.items():
        if node in topology.pg:
            text = f"{node} a des pages abîmées (lues par une sauvegarde, dans {printable(file)})"
            remedy = f"vérifiez son disque, puis « invoke node.rebuild {node} » (docs/depannage.md)"
            yield Finding(Code.DAMAGED, text, node, remedy=remedy)


def damage_warnings(repository: Repository) -> Iterator[str]:
    """Yield, in French, the backups and the segments that are known to be damaged."""
    advice = " : « invoke backup --kind complète »"
    if repository.backups:
        last = repository.backups[-1]
        needed = advice if last.damage else ""
        for backup in repository.backups:
            if backup.damage:
                yield f"la sauvegarde {backup.label} est abîmée ({backup.damage}){needed}"
        if last.error:
            yield f"la dernière sauvegarde, {last.label}, a des pages abîmées{advice}"
    if wal := repository.damaged_wal:
        yield f"{quantity(len(wal), 'segment illisible')} dans les archives, à partir de {wal[0]}"
    for name in repository.damaged_histories:
        yield (
            f"l'historique de timeline {name} est illisible dans les archives : voir "
            "docs/sauvegardes.md, « Réparer le dépôt »"
        )
    if repository.unexplained:
        yield f"pgbackrest verify trouve une erreur au dépôt, sans nommer de sauvegarde{advice}"


def gap_warnings(repository: Repository, s: Settings) -> Iterator[str]:
    """Yield, in French, the periods that WAL gaps make unrestorable, including an ongoing one."""
    spans = repository.spans()
    for before, after in pairwise(spans):
        if before.ends_at_upgrade:
            continue
        hole = f"{format_time(before.end, s)} et le {format_time(after.start, s)}"
        yield f"trou dans les archives : rien ne se restaure entre le {hole}"
    if spans and any(gap["next"] > repository.usable[-1].first for gap in repository.gaps):
        since = format_time(spans[-1].end, s)
        yield (
            f"trou dans les archives depuis le {since} : rien de plus récent ne "
            "se restaure avant la prochaine sauvegarde (« invoke backup --kind incrémentale »)"
        )


def require(topology: Topology) -> None:
    """Raise CitadelleError unless machines.yml has a repository, and it is not absent."""
    if not topology.backup:
        raise CitadelleError(
            "Aucun dépôt de sauvegardes : ajoutez backup1 à machines.yml, puis « invoke certs up »."
        )
    if reason := topology.absence.silent.get(topology.machine(topology.backup[0]).name):
        raise CitadelleError(
            f"{reason}\nLa machine de {topology.backup[0]} ne répond pas, et cette commande a "
            "besoin de son dépôt. Relancez à son retour, ou reprenez le dépôt de sa copie sur une "
            "autre machine (docs/maintenance.md#remplacer-un-serveur-perdu)."
        )
    node = topology.backup[0]
    if not topology.is_present(node):
        raise CitadelleError(
            f"{node} est figé, et cette commande a besoin de son dépôt. Lancez « invoke restart "
            f"{node} », puis relancez-la."
        )


def _is_available(topology: Topology) -> bool:
    return any(topology.is_present(f"{node}-jobs") for node in topology.backup)


def require_running(cluster: Cluster) -> None:
    """Raise CitadelleError unless a repository is declared and its server is running."""
    require(cluster.topology)
    node = cluster.topology.backup[0]
    if (word := containers.health(cluster)[node]) == containers.UNKNOWN:
        raise CitadelleError(f"La machine de {node} ne répond pas : voir « invoke status ».")
    if word not in containers.RUNNING:
        raise CitadelleError(f"{node}, le dépôt, ne tourne pas : « invoke up » le relance.")


def open_repository(cluster: Cluster, steps: Steps) -> None:
    """Create the stanza of an empty repository, or upgrade it after a major version change.

    Until then, the repository rejects the WAL that PostgreSQL sends.
    """
    if not _is_available(cluster.topology):
        return
    known = pgbackrest.state(cluster.topology)
    s = cluster.settings
    if s.backup_stanza in known["stanzas"] and known["version"] == s.pg_major:
        return
    with steps.step("Dépôt des sauvegardes"):
        pgbackrest.new_stanza(cluster.topology, "create", s.backup_stanza)


def exist(topology: Topology) -> bool:
    """Tell whether a repository is present and has a backup."""
    return _is_available(topology) and bool(pgbackrest.state(topology)["backups"])


def ensure_first(cluster: Cluster, steps: Steps) -> None:
    """Take the first backup if there is none."""
    if _is_available(cluster.topology) and not pgbackrest.state(cluster.topology)["backups"]:
        with steps.step("Première sauvegarde") as report:
            take(cluster, "full", report)


def take(
    cluster: Cluster, kind: str, report: Callable[[str], None], *, attach: bool = False
) -> jobs.Row:
    """Take a backup after the running one. With ``attach``, follow that one if its kind matches.

    Raises:
        CitadelleError: with pgBackRest's own reason.
    """
    return _job(cluster, "Sauvegarde", report, kind, *(["attach"] if attach else []))


def verify(cluster: Cluster, report: Callable[[str], None], *, only_current: bool = False) -> None:
    """Verify every backup and WAL segment. The repository's state then lists the damage."""
    _job(cluster, "Vérification", report, "verify-current" if only_current else "verify", "attach")


def _job(cluster: Cluster, what: str, report: Callable[[str], None], *words: str) -> jobs.Row:
    container = pgbackrest.jobs_container(cluster.topology)
    argv = engine.exec_command(container, *pgbackrest.program("jobs"), *words)
    # A restore, an upgrade or a rotation ends with a backup, which must not hold up a failover.
    advice = "« invoke doctor » dit ce qui reste à faire."
    with locks.idle(advice, only_with=NODES), jobs.reports(argv) as rows:
        end = jobs.watch(rows, report)
    if error := end.get("error", f"{container} ne répond pas (« invoke status »)"):
        stopped = pgbackrest.stopped(cluster.topology, cluster.pg) if "stop file" in error else []
        raise CitadelleError("\n".join([f"{what} impossible : {reason(error)}", *stopped]))
    return end


def reason(output: str) -> str:
    """Return pgBackRest's last error message, shortened and without its timestamp."""
    last = output.rpartition("ERROR: ")[2]
    return textwrap.shorten(last, REASON_WIDTH, placeholder="…") or "aucune explication"


def flush(cluster: Cluster) -> str:
    """Archive all the WAL written so far and return its last segment, or raise CitadelleError."""
    topology, leader = cluster.topology, Patroni(cluster).require_leader()
    segment = postgres.run_sql(topology, leader, SWITCH).split()[-1]

    def missing() -> str | None:
        if (left := postgres.run_sql(topology, leader, WAITING.format(segment)).strip()) != "0":
            return f"segments en attente : {left}"
        kept = postgres.run_sql(topology, leader, UNARCHIVED).strip()
        return None if kept == "0" else f"segments de l'ancien primaire à envoyer : {kept}"

    advice = f"Voir « invoke logs --node {leader} » et « invoke logs --node {topology.backup[0]} »."
    with ignoring(CitadelleError):
        wait_advancing(missing, "WAL au dépôt", QUICK_SECONDS, advice)
        return segment
    # Waiting cannot cure this cause.
    if stopped := pgbackrest.stopped(topology, [leader]):
        raise CitadelleError(f"Le WAL n'arrive pas au dépôt. {'. '.join(stopped)}.")
    try:
        wait_advancing(missing, "WAL au dépôt", FLUSH_SECONDS, advice)
    except CitadelleError as error:
        raise CitadelleError(f"{error}{_archiving_error(topology, leader)}") from None
    return segment


def _archiving_error(topology: Topology, leader: str) -> str:
    """Return, on a new line, the last error that archive_command has logged, if any."""
    for name in (leader, f"{leader}-log"):
        with ignoring(CitadelleError):
            log = engine.logs(topology.container(name), f"{2 * FLUSH_SECONDS}s", LOG_LINES)
            if errors := PUSH_ERROR.findall(log):
                return f"\nDernière erreur de pgBackRest : {printable(reason(errors[-1]))}"
    return ""


def dropped_segment_warnings(topology: Topology, segment: str) -> Iterator[str]:
    """Yield a warning, in French, if the repository lacks a segment that counts as archived."""
    # Its folder may not exist: nothing printed means that the segment is absent.
    script = 'find /var/lib/pgbackrest/archive/main*/*/"$1" -name "$2-*" || true'
    if not engine.execute(
        pgbackrest.jobs_container(topology), "sh", "-c", script, "sh", segment[:16], segment
    ):
        yield f"le segment {segment} a été abandonné : le disque du primaire est presque plein"


def flush_and_check(cluster: Cluster) -> None:
    """Run `flush`, and raise CitadelleError if its last segment was dropped instead of archived."""
    segment = flush(cluster)
    if problem := next(dropped_segment_warnings(cluster.topology, segment), None):
        raise CitadelleError(f"WAL au dépôt : {problem}.")


def as_table(repository: Repository, settings: Settings) -> Table:
    """Return the backups as an 80-column table, with the restorable periods in its caption."""
    sizes = ("Données (Mio)", "Au dépôt (Mio)")
    grid = table("Sauvegardes", "Fin", "Sorte", *sizes, "État", numbers=sizes)
    for backup in repository.backups:
        grid.add_row(
            format_time(backup.stop, settings),
            NAMES[backup.kind],
            count(backup.size / MEBI),
            count(backup.stored / MEBI),
            _condition(backup),
        )
    lines = [
        f"Restaurable : du {format_time(span.start, settings)} "
        f"au {format_time(span.end, settings)}."
        for span in repository.spans()
    ]
    if former := [backup for backup in repository.backups if backup.stanza < repository.stanza]:
        lines.append(
            f"Sous une ancienne clé : jusqu'à celle du {format_time(former[-1].stop, settings)}."
        )
    if repository.verified:
        lines.append(f"Relues (pgbackrest verify) le {format_time(repository.verified, settings)}.")
    grid.caption = "\n".join([*lines, f"({settings.time_zone})"])
    grid.caption_justify = "left"
    return grid


def _condition(backup: Backup) -> str:
    if backup.abandoned:
        return "hors branche"
    if backup.damage:
        return "[red]abîmée[/]"
    if backup.error:
        return "[red]pages abîmées[/]"
    return "saine"


def drill_summary(repository: Repository | None) -> str:
    """Return, in French, the date and the duration of the last restore drill."""
    if repository is None or repository.drill is None:
        return "premières sauvegardes : à essayer dans le mois"
    drill = repository.drill
    took = f" en {duration(drill.seconds)}" if drill.seconds else ""
    return f"essai du {drill.date:%d/%m/%Y} : tout est revenu{took}"


def drill_warnings(repository: Repository | None) -> Iterator[str]:
    """Yield a warning, in French, if the last restore drill failed or is overdue."""
    if repository is None or not repository.backups:
        return
    drill = repository.drill
    last = drill.date if drill else repository.since
    if drill and drill.problems:
        yield f"le dernier essai de restauration a échoué ({drill.problems[0]}) : {DRILL_ADVICE}"
    elif last:
        age = datetime.now(UTC) - last
        if age > timedelta(days=thresholds.DRILL_AGE_DAYS.warning):
            yield f"aucun essai de restauration depuis {age.days} jours : {DRILL_ADVICE}"
