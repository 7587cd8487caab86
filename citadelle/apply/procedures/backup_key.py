"""Rotate the backup key: start a new stanza under a new key, while the cluster serves.

The key is first stored in BACKUP_OTHER_KEYS, and its stanza is created. It then becomes BACKUP_KEY,
and one delivery sends the next WAL segment there. Nothing restarts. The state is read from .env and
from the repository, so the same command resumes after any interruption.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import ExitStack

from citadelle.apply.plan import planner
from citadelle.apply.plan.actions import Kind
from citadelle.apply.record import applied, conflicts, recording
from citadelle.backup import backups, keys, repository
from citadelle.backup.repository import Repository
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, warn
from citadelle.clients import engine, locks, pgbackrest, postgres
from citadelle.clients.patroni import Patroni
from citadelle.deploy import compose, delivery, reloadable
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.env import keyring
from citadelle.model.parsing import backup_keys
from citadelle.model.parsing.variables import Secret
from citadelle.model.topology import credentials
from citadelle.shared.repository_layout import REPOSITORY_PATH

DATA_BYTES = "SELECT sum(pg_database_size(oid)) FROM pg_database;"
# The estimate of a full backup is raised by this factor, and this much stays free for the WAL.
MARGIN, RESERVE_BYTES = 1.2, 2**30
# A connection that has read the former configuration asks for the lock within this time.
HANDSHAKE_SECONDS = 1


def rotate(cluster: Cluster, steps: Steps) -> None:
    """Rotate the key, or finish the rotation that was interrupted."""
    backups.require_running(cluster)
    conflicts.refuse_older(cluster)
    found = _state(cluster)
    begun = keys.unfinished(cluster.settings, found)
    # Once .env has switched, nothing may hold up the rest: `up` waits for it.
    if not begun or cluster.settings.backup_stanza != max(cluster.settings.backup_keys):
        with steps.step("Vérification du cluster et de la place au dépôt"):
            _check(cluster, found)
    keys.refuse_dropped(cluster, _image(cluster))
    if not begun:
        name = backup_keys.next_stanza([*cluster.settings.backup_keys, *found.locked])
        drawn = {name: Secret(f"{name}.{env.generate_secret()}")}
        with steps.step("Nouvelle clé écrite dans .env, et relue"):
            cluster = _store(cluster, cluster.settings.backup_keys | drawn)
    if not _switched(cluster, found):
        cluster = _switch(cluster, steps)
    _back_up(cluster, steps)


def unfinished(cluster: Cluster) -> bool:
    """Tell whether a rotation was interrupted."""
    return bool(cluster.topology.backup) and keys.unfinished(cluster.settings, _state(cluster))


def _state(cluster: Cluster) -> Repository:
    return repository.read(pgbackrest.state(cluster.topology))


def _recorded(cluster: Cluster) -> Mapping[str, str]:
    return record.environment if (record := applied.read(cluster)) else {}


def _switched(cluster: Cluster, found: Repository) -> bool:
    s, records = cluster.settings, (_recorded(cluster), compose.read_env(cluster.home.compose_env))
    recorded = (credentials.recorded_stanza(s, one) for one in records)
    return {found.stanza, s.backup_stanza, *recorded} == {max(s.backup_keys)}


def _check(cluster: Cluster, found: Repository) -> None:
    """Refuse pending changes, a lack of space, and a replica that would need the former stanza."""
    plan = planner.make(cluster)
    plan.observed.health.require()
    if pending := [
        one
        for one in plan.changes
        if one.kind is not Kind.DELIVER or not all(map(reloadable.is_pgbackrest, one.files))
    ]:
        raise CitadelleError(
            f"Des changements attendent ({planner.targets(pending)}) : appliquez-les par "
            f"« invoke up », puis relancez {keys.ROTATE}."
        )
    _refuse_full(cluster, found)
    backups.flush_and_check(cluster)


def _refuse_full(cluster: Cluster, found: Repository) -> None:
    """Refuse unless a full backup of today's data fits, compressed as much as the last one."""
    topology, leader = cluster.topology, Patroni(cluster).require_leader()
    size = int(postgres.run_sql(topology, leader, DATA_BYTES, seconds=pgbackrest.READ_SECONDS))
    ratios = [1.0, *(one.stored / one.size for one in found.backups if one.kind == "full")]
    needed = int(size * ratios[-1] * MARGIN) + RESERVE_BYTES
    argv = ("df", "--output=avail", "-B1", f"{REPOSITORY_PATH}/backup")
    free = int(engine.execute(pgbackrest.jobs_container(topology), *argv).split()[-1])
    if free < needed:
        raise CitadelleError(
            f"{topology.backup[0]} a {free >> 20} Mio libres, et une sauvegarde complète sous la "
            f"nouvelle clé en demande {needed >> 20}. Agrandissez son disque, ou baissez "
            f"BACKUP_KEEP, puis relancez {keys.ROTATE}. La clé en service n'a pas changé."
        )


def _store(cluster: Cluster, known: Mapping[str, Secret], current: str = "") -> Cluster:
    """Write the keys to .env, and return the cluster as that file then describes it."""
    values = backup_keys.as_variables(known, current or cluster.settings.backup_stanza)
    env.store(cluster.home, keyring.load(cluster.home), values)
    return cluster.reloaded()


def _image(cluster: Cluster) -> str:
    """Return an image that the repository's machine has, even if newer ones are not built yet."""
    pause = cluster.topology.container(f"{cluster.topology.backup[0]}-net")
    return engine.containers.get(pause).image_id


def _deliver(cluster: Cluster) -> None:
    topology = cluster.topology
    holders = [c for c in topology.consumers if backup_keys.CURRENT in credentials.held_by(c)]
    delivery.deliver(cluster, _image(cluster), holders, reloadable.is_pgbackrest)


def _switch(cluster: Cluster, steps: Steps) -> Cluster:
    """Create the newest key's stanza, then make it the current one between two WAL segments."""
    topology, name = cluster.topology, max(cluster.settings.backup_keys)
    with steps.step(f"Nouveau dépôt {name}") as report:
        report("attend la fin de la sauvegarde en cours")
        with ExitStack() as held:
            with locks.idle(f"{keys.ROTATE} reprend la rotation."):
                held.enter_context(pgbackrest.backups_held(topology))
            report("")
            if cluster.settings.backup_stanza != name:
                recording.record_backup_keys(cluster)  # a folder without this key is now refused
                _deliver(cluster)
                pgbackrest.new_stanza(topology, "create", name)
                cluster = _store(cluster, cluster.settings.backup_keys, name)
            # A sender reads the key once, then opens more connections: one that was under way
            # would write into the new stanza with the former key.
            with pgbackrest.archiving_held(topology):
                _deliver(cluster)
                time.sleep(HANDSHAKE_SECONDS)  # nothing shows such a connection
            pgbackrest.new_stanza(topology, "inherit", name)  # for a failover since its creation
            recording.record_backup_keys(cluster)
    return cluster


def _back_up(cluster: Cluster, steps: Steps) -> None:
    """Take and verify the first backup of the current stanza."""
    s = cluster.settings

    def has_backup(found: Repository) -> bool:
        own = (one for one in found.backups if one.stanza == s.backup_stanza)
        return any(not (one.damage or one.abandoned) for one in own)

    # pgBackRest only ends a backup once its WAL has arrived in the same stanza.
    with steps.step("Sauvegarde complète sous la nouvelle clé") as report:
        if not has_backup(_state(cluster)):
            backups.take(cluster, "full", report, attach=True)
    with steps.step("Lecture du nouveau dépôt (pgbackrest verify)") as report:
        backups.flush_and_check(cluster)
        backups.verify(cluster, report, only_current=True)
    if not has_backup(found := _state(cluster)):
        raise CitadelleError(f"Cette sauvegarde est abîmée : {keys.ROTATE} en prend une autre.")
    pgbackrest.new_stanza(cluster.topology, "finish", s.backup_stanza)
    console.print(backups.as_table(found, s))
    console.print(
        "La nouvelle clé est en service. L'ancienne reste dans .env tant que ses sauvegardes "
        f"servent, soit {s.backup_keep} jours. Gardez un coffre d'aujourd'hui avec vos anciens "
        "exports : eux ne changent pas de clé."
    )
    warnings = (*backups.damage_warnings(found), *backups.gap_warnings(found, s))
    for line in (*warnings, *keys.warnings(cluster, None)):
        warn(line)


def forget_expired(cluster: Cluster) -> Cluster:
    """Remove from .env the keys of the stanzas that the repository says it has removed."""
    s = cluster.settings
    found = repository.observe(cluster.topology) if s.backup_other_keys else None
    gone = [n for n in s.backup_keys if found and n in found.expired and n < s.backup_stanza]
    try:
        if not gone or conflicts.conflict(cluster, applied.read(cluster)):
            return cluster
    except CitadelleError:  # without etcd, this folder may be behind
        return cluster
    cluster = _store(cluster, {n: key for n, key in s.backup_keys.items() if n not in gone})
    console.print(
        f"Dépôt expiré, et sa clé retirée de .env : {', '.join(gone)}. Les exports de cette "
        "époque ne s'ouvrent plus qu'avec un ancien coffre : gardez-le."
    )
    return cluster
