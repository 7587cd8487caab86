"""Restore a point-in-time copy beside the running cluster, for example to recover a table."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime
from functools import partial
from zoneinfo import ZoneInfo

from citadelle.backup import backups, export, former_repositories
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, warn
from citadelle.clients import engine, locks, postgres
from citadelle.clients.oneoff.confined import labels, owned
from citadelle.clients.patroni import Patroni
from citadelle.databases import collations
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import identifier
from citadelle.model.settings import majors
from citadelle.model.topology.roles import COPY
from citadelle.observe import show
from citadelle.recovery.restore import copies, table_load, table_role, target
from citadelle.recovery.restore.copies import Copy, Request, UnreachableTargetError
from citadelle.recovery.restore.target import Plan
from citadelle.shared.data_paths import REPLAY_FOLDER

DELIVERED = f"{REPLAY_FOLDER}/delivered"
# This file marks a failed table restore. The copy is then reused for one hour only, because a
# relative time such as « hier 18 h » changes its meaning.
TABLE_FAILED = f"{REPLAY_FOLDER}/seen"


def copy_of(cluster: Cluster) -> Copy:
    """Return the handle of the side copy, whether or not it exists."""
    topology = cluster.topology
    name = f"{topology.backup[0]}-{COPY}"
    there = topology.there(f"{cluster.name}_{name}", name)
    return Copy(cluster, topology.container(name), volume=there, network=there)


def exists(cluster: Cluster) -> bool:
    """Tell whether a side copy exists, even a partial one left by an interrupted command."""
    volume = copy_of(cluster).volume
    return volume in owned(cluster, "volume", [engine.where(volume)])


def restore(
    cluster: Cluster,
    request: Request,
    steps: Steps,
    agreed: Callable[[Plan], None] = lambda _: None,
) -> int:
    """Restore a side copy, or attach to the same restore in progress; return its published port.

    ``agreed`` is called with the plan first, and may raise.

    Raises:
        CitadelleError: if the target cannot be reached; the copy is then removed.
    """
    backups.require(cluster.topology)
    copy = replace(copy_of(cluster), exported=bool(request.export))
    if copy.request() == request.identity and not _delivered(copy):
        agreed(copy.plan())
        _resume(copy, request)
    elif exists(cluster):
        raise CitadelleError("Une copie est déjà là : « invoke restore.drop » la supprime d'abord.")
    else:
        if request.export and former_repositories.NAME.fullmatch(str(request.export)):
            _load_former(copy, str(request.export), steps)
        elif request.export:
            console.print("L'export est recopié à côté du dépôt, jusqu'à « invoke restore.drop ».")
            export.load(copy.source, request.export, steps)
        try:
            start(copy, request, steps, agreed)
        except locks.DisplacedError:  # the copy may now be another command's
            raise
        except BaseException:  # a rerun could not attach to a copy without a container
            drop(cluster)
            raise
    try:
        copy.wait(steps)
        copies.undo_replayed_drop(copy, steps)
    except UnreachableTargetError as error:
        drop(cluster)
        raise CitadelleError(f"{error}\nLa copie incomplète est supprimée.") from None
    copy.report_last_write()
    return port(cluster)


def _load_former(copy: Copy, name: str, steps: Steps) -> None:
    console.print("Ce dépôt est recopié à côté de l'actuel, jusqu'à « invoke restore.drop ».")
    try:
        former_repositories.load(copy.source, name, steps)
    except CitadelleError:  # a partial copy could fill a disk that PostgreSQL shares
        drop(copy.cluster)
        raise


def _resume(copy: Copy, request: Request) -> None:
    """Attach to an earlier restore, and complete it if it left out what this request needs."""
    earlier = copy.plan()
    plan = target.including(earlier, request.only)
    if plan != earlier:
        console.print("La copie déjà commencée n'a pas toutes les bases : elle est complétée.")
        copy.refuse_full(plan["size"] - earlier["size"], copies.MAKE_ROOM)
        copy.run("rm", "-f", TABLE_FAILED)
        copy.start(plan, request.identity, fresh=False)
    copy.resume()


def start(
    copy: Copy, request: Request, steps: Steps, agreed: Callable[[Plan], None] = lambda _: None
) -> None:
    """Plan the restore of a copy beside the cluster, create its volume, and start it."""
    cluster = copy.cluster
    if not request.export:
        copy.source.prepare(steps)
    with steps.step("Ce moment est-il au dépôt ?"):
        if not request.export:
            target.archive_pending_wal(cluster, request.to)
        plan = target.plan(copy.source, request.to, timeline=request.timeline, only=request.only)
        known = majors.held(cluster.settings.pg_major)
        target.refuse_version(plan, known, "les images du cluster ne l'ont pas")
    agreed(plan)
    engine.volumes.create(copy.volume, labels(cluster))
    if copy.network != "none":
        engine.networks.create_closed(copy.network, labels(cluster))
    copy.refuse_full(plan["size"] + plan.get("reserve", 0), copies.MAKE_ROOM)
    copy.start(plan, request.identity)


def require_database(cluster: Cluster, request: Request, database: str) -> None:
    """Drop the copy and raise CitadelleError unless the copy has this database."""
    try:
        replace(copy_of(cluster), exported=bool(request.export)).require_database(database)
    except UnreachableTargetError:
        drop(cluster)
        raise


def deliver(cluster: Cluster, steps: Steps) -> None:
    """Hand the copy over to its users; a later restore command no longer attaches to it."""
    copy = copy_of(cluster)
    try:
        collations.ensure(partial(copy.sql, seconds=collations.SECONDS), steps)
    except CitadelleError as error:  # the superuser can still read its tables
        warn(f"Dans la copie : {error}")
    engine.execute(copy.name, "touch", DELIVERED)


def _delivered(copy: Copy) -> bool:
    # Neither file exists while the restore is in progress.
    return bool(copy.run("sh", "-c", f"ls {DELIVERED} || find {TABLE_FAILED} -mmin +60 || true"))


def port(cluster: Cluster) -> int:
    """Return the port on which the copy is published, on its own machine."""
    ports = engine.containers.get(copy_of(cluster).name).ports
    if not ports:
        raise CitadelleError("La copie restaurée est arrêtée : relancez la même commande.")
    return int(ports[0].number)


def drop(cluster: Cluster) -> None:
    """Remove the copy and its data, including the leftovers of an interrupted command."""
    replace(copy_of(cluster), exported=True).remove()


@contextmanager
def _owner_psql(cluster: Cluster, database: str) -> Iterator[tuple[list[str], str]]:
    """Yield a psql command with the owner's rights, and the lines that it reads first."""
    s, topology = cluster.settings, cluster.topology
    leader = Patroni(cluster).require_writable_leader()
    psql = [*postgres.WITH_PASSWORD, *table_load.PSQL]
    owner = s.databases[database]
    with table_role.created(topology, leader, database, owner) as temporary:
        first_lines = f"{temporary}\n{table_role.secrets_sql(topology, owner)}"
        yield table_role.command(topology, leader, database, *psql), first_lines


def restore_table(cluster: Cluster, table: str, database: str = "") -> list[str]:
    """Give the cluster the copy's table, and return the quoted schemas that keep the former one.

    Raises:
        CitadelleError: with the reason, such as a dependant that cannot move; nothing is changed.
    """
    settings, copy = cluster.settings, copy_of(cluster)
    database = show.declared_database(settings, database)
    owner = settings.databases[database]
    # At the target time, the role may not have been allowed to log in yet.
    copy.sql(f"ALTER ROLE {identifier(owner)} LOGIN;")
    source = table_load.Source(copy.name, settings.pg_port, database, owner)
    try:
        surveyed = table_load.survey(source, table)
        with _owner_psql(cluster, database) as (psql, first_lines):
            now = datetime.now(ZoneInfo(settings.time_zone))
            return table_load.replace(source, surveyed, psql, first_lines, now)
    except CitadelleError as error:
        engine.execute(copy.name, "touch", TABLE_FAILED)
        raise CitadelleError(
            f"{table} n'est pas revenue : {error}\nLa copie "
            f"de « {database} » reste en marche, sur 127.0.0.1:{port(cluster)} : la même commande "
            "la réutilise pendant une heure ; « invoke restore.drop » la supprime."
        ) from None
