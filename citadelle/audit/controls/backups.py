"""Controls on backups: WAL is archived, a recent backup exists, and a restore was tested."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime

from citadelle.audit.control import Control, Finding
from citadelle.audit.reads import (
    cached,
    conclude,
    inside_command,
    leader,
    no_answer,
    on_each,
    parameters,
    parameters_command,
)
from citadelle.backup import backups, keys, repository
from citadelle.model.cluster import Cluster
from citadelle.model.parsing import backup_keys
from citadelle.shared.repository_layout import PGBACKREST

KEY_DAYS = 730
# The audit waits longer than `status` does, because its other controls load the machine.
ANSWER_SECONDS = 60
# `repository.observe` gives the primary only a few seconds, so a silent one is asked again.
ATTEMPTS = 3
NO_REPOSITORY = "aucun dépôt dans machines.yml"
PUSH_PROGRAM = "/usr/local/lib/citadelle/backup/pgbackrest-push"


@cached
def _repository(cluster: Cluster, primary: str | None = None) -> repository.Repository | None:
    """Return the repository's state, or None if the cluster has no repository.

    Raises:
        CitadelleError: when the repository does not answer, or the primary that is given.
    """
    if not cluster.topology.backup:
        return None
    for _ in range(ATTEMPTS):
        found = repository.observe(cluster.topology, primary, ANSWER_SECONDS)
        if found is None:
            raise no_answer(cluster.topology.backup[0], "l'état du dépôt n'a pas pu être lu")
        if not found.silent_primary:
            return found
    raise no_answer(str(primary), "l'état de l'archivage n'a pas pu être lu")


def _archiving(cluster: Cluster) -> Finding:
    def faults(node: str) -> Iterator[str]:
        found = parameters(cluster, node)
        if found["archive_mode"] == "off":
            yield "archive_mode = « off » : ni archivage des WAL, ni retour à un instant donné"
        elif PUSH_PROGRAM not in found["archive_command"]:
            yield f"archive_command = « {found['archive_command']} » : rien ne part au dépôt"
        if int(found["archive_timeout"]) != cluster.settings.backup_archive_seconds:
            yield f"archive_timeout = {found['archive_timeout']} s"

    command = parameters_command(cluster, ("archive_mode", "archive_command", "archive_timeout"))
    good = f"WAL au dépôt, {cluster.settings.backup_archive_seconds} s d'écritures au plus dehors"
    return conclude(on_each(cluster.pg, faults), good, command)


def _restorable(cluster: Cluster) -> Finding:
    if not cluster.topology.backup:
        return conclude([NO_REPOSITORY], "", "invoke backup.list")
    found = _repository(cluster, leader(cluster))
    good = backups.summary(found) if found and found.backups else ""
    command = inside_command(cluster, f"{cluster.topology.backup[0]}-jobs", *PGBACKREST)
    return conclude(backups.warnings(cluster.topology, found), good, f"{command} info")


def _restore_drill(cluster: Cluster) -> Finding:
    found = _repository(cluster)
    command = "invoke drill.restore"
    if found is None:
        return conclude([NO_REPOSITORY], "", command)
    if not found.backups:
        return conclude(["aucune sauvegarde à restaurer : « invoke backup »"], "", command)
    if found.since is None:
        # The first month is counted from the repository's creation, or else from its oldest backup.
        found = replace(found, since=found.backups[0].start)
    return conclude(backups.drill_warnings(found), backups.drill_summary(found), command)


def _key_age(cluster: Cluster) -> Finding:
    stored = _repository(cluster)
    command = "invoke backup.list --json"
    if stored is None:
        return conclude([NO_REPOSITORY], "", command)
    now = datetime.now(UTC)
    if created := backup_keys.created(stored.stanza):
        days = (now - created).days
        age = f"la clé du dépôt {stored.stanza} a {days} j"
    else:
        # The first key carries no date. It is at least as old as the repository and its backups.
        dates = [stored.since or now, *(backup.start for backup in stored.backups)]
        days = (now - min(dates)).days
        age = f"la clé du dépôt {stored.stanza} a {days} j au moins"
    faults = [f"{age} : {keys.ROTATE}"] if days > KEY_DAYS else []
    return conclude([*faults, *keys.warnings(cluster, stored)], age, command)


CONTROLS = (
    Control("SA-01", "WAL archivés en continu", ("CIS PostgreSQL 17 v1.1.0, 7.4",), _archiving),
    Control(
        "SA-02",
        "Une sauvegarde récente, sans trou jusqu'à maintenant",
        ("CIS PostgreSQL 17 v1.1.0, 7.3",),
        _restorable,
    ),
    Control(
        "SA-03", "Une sauvegarde restaurée pour voir, il y a moins d'un mois", (), _restore_drill
    ),
    Control("SA-04", "Une clé des sauvegardes de moins de deux ans", (), _key_age),
)
