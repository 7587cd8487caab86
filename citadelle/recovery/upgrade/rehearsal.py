"""Rehearse a major upgrade on a copy of the last backup (`invoke upgrade --rehearse`)."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from citadelle.apply.plan import planner
from citadelle.backup import backups
from citadelle.base.numbers import count, decimal
from citadelle.base.progress import Steps, console, plain
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import labels
from citadelle.databases import collations
from citadelle.deploy import images
from citadelle.machines import data_volumes
from citadelle.model.cluster import Cluster
from citadelle.recovery.restore import target
from citadelle.recovery.restore.copies import Copy
from citadelle.recovery.upgrade import pg_upgrade, upgrade
from citadelle.recovery.upgrade.pg_upgrade import DataDirectory, drop_triggers

UPGRADED, REINDEXED = "pg_upgrade", "Index de textes, extensions, statistiques"


@dataclass(frozen=True)
class Rehearsal:
    """The result of a rehearsal: the data size in bytes, and seconds per step title."""

    size: int
    durations: dict[str, float]
    # The maintenance statements that failed, with their reasons, in French.
    refused: list[str]


def run(cluster: Cluster, version: str, steps: Steps) -> Rehearsal:
    """Run the upgrade on a restored copy, without touching the cluster.

    Raises:
        CitadelleError: with pg_upgrade's reason, or earlier if the copy lacks disk space.
    """
    backups.require(cluster.topology)
    # The copy runs on the current images, then on the new version's, which are built beside them.
    planner.refuse_pending(cluster)
    new = upgrade.with_version(cluster, version)
    upgrade.prepare_images(cluster, new, steps)
    node = f"{cluster.topology.backup[0]}-version"
    volume = cluster.topology.there(f"{cluster.name}_{node}", node)
    name = cluster.topology.container(node)
    copy, upgraded = Copy(cluster, name, volume), Copy(new, name, volume)
    image = new.topology.there(images.name(new.topology, "pg"), node)
    backups.flush_and_check(cluster)
    plan = target.plan(copy.source)
    size = plan["size"]
    copy.remove()
    engine.volumes.create(volume, labels(cluster))
    try:
        data_volumes.refuse_full(image, volume, size, "La copie d'essai y va : faites de la place.")
        copy.start(plan)
        copy.wait(steps)
        drop_triggers(copy.sql)
        copy.stop()
        with steps.step(UPGRADED):
            data = DataDirectory(new, image, volume)
            data.upgrade(cluster.settings.pg_major, version)
            data.take()
        upgraded.start(plan, fresh=False)
        upgraded.wait(Steps())
        with steps.step(REINDEXED) as report:
            indexes, refused = pg_upgrade.reindex_and_analyze(
                partial(upgraded.sql, seconds=collations.SECONDS), report
            )
            collations.raise_if_failed(indexes, f"invoke upgrade --to {version} --rehearse")
    finally:
        copy.remove()
    return Rehearsal(size, dict(steps.durations), refused)


def show(seen: Rehearsal) -> None:
    """Print what to expect from the real upgrade."""
    console.print(
        f"{count(seen.size / 2**20)} Mio : pg_upgrade en {decimal(seen.durations[UPGRADED])} s. "
        "Les clients du pooler attendront une vingtaine de secondes de plus, pour l'arrêt et le "
        "départ. Les index de textes sont refaits ensuite, en service, en "
        f"{decimal(seen.durations[REINDEXED])} s ici : d'ici là, une recherche sur du texte peut "
        "manquer des lignes."
    )
    for reason in seen.refused:
        console.print(f"[yellow]![/] Pas refait : {plain(reason)}")
