"""The `tune` task, which proposes settings that fit the machines and can write them to ``.env``."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from invoke.context import Context
from invoke.tasks import task
from rich.table import Table

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count, duration, quantity
from citadelle.base.progress import console, plain, table
from citadelle.commands.shared import cluster_lock, current_cluster, handle_errors

if TYPE_CHECKING:
    from citadelle.model.cluster import Cluster
    from citadelle.model.topology import sizing
    from citadelle.model.topology.inventory import Machine

NEXT = "« invoke plan » montre l'effet, « invoke up » l'applique."


@task(help={"write": "Écrire les propositions dans .env ; le cluster n'est pas touché."})
def tune(_c: Context, write: bool = False) -> None:
    """Proposer mémoire, WAL, processus et pools d'après la taille des machines.

    Le plus petit PostgreSQL décide. Vos autres réglages de PG_SETTINGS restent.
    """
    with handle_errors("le cluster n'a pas été touché"):
        cluster = current_cluster()
        changes = _propose(cluster)
        if not changes:
            console.print("Rien à changer : .env a déjà ces valeurs.")
        elif write:
            with cluster_lock("tune --write"):
                _write(cluster, changes)
            console.print(f".env : écrit {', '.join(changes)}. Rien n'est appliqué : {NEXT}")
        else:
            console.print(f"Rien n'est changé. « invoke tune --write » écrit .env ; puis {NEXT}")


def _propose(cluster: Cluster) -> dict[str, str]:
    """Print the proposed settings, and return the variables that would change."""
    from citadelle.model.settings import tuning
    from citadelle.model.topology import sizing

    topology = cluster.topology
    sizes = {m: _size(m) for m in dict.fromkeys(map(topology.machine, cluster.pg))}
    disks = _wal_disks(cluster)
    share = sizing.share(topology, sizes, disks, {m: _reserved(cluster, m) for m in sizes})
    proposed = sizing.propose(topology, share)
    advice = [*sizing.compared(cluster.settings, proposed)]
    for machine, size in sizes.items():
        console.print(plain(f"{machine.name} : {_format_size(size)}"))
    for node, size_mb in disks.items():
        console.print(f"{node} : son WAL est sur un disque de {count(size_mb >> 10)} Gio")
    console.print(f"Pour chaque PostgreSQL : {_format_size(share)}", _grid(advice))
    wal = tuning.wal_limits(proposed, archived=bool(topology.backup))
    if wal.most_mb > share.disk_mb:
        console.print(
            f"Attention : le WAL de chaque PostgreSQL peut atteindre {count(wal.most_mb)} Mio, "
            f"plus que sa part du disque. Agrandissez-le, ou baissez {wal.kept[0]}."
        )
    if proposed.pg_memory_mb > share.memory_mb:
        console.print(
            f"Attention : il faut {count(proposed.pg_memory_mb)} Mio à chaque PostgreSQL, plus que "
            "sa part. Ajoutez de la mémoire, ou baissez PG_MAX_CONNECTIONS."
        )
    for warning in (*tuning.memory_warnings(proposed), *_connection_warnings(cluster)):
        console.print(plain(f"Attention : {warning}."))
    if seconds := sizing.rejoin_seconds(topology, proposed):
        console.print(
            "Après un failover, il n'y a plus de réplica synchrone avant le retour de l'ancien "
            f"primaire. En pleine écriture, comptez jusqu'à {duration(seconds)} sur deux cœurs "
            "(docs/mesures.md). Un troisième PostgreSQL dans le centre préféré, ou "
            "REMOTE_REPLICATION=secours, évite cette attente."
        )
    return sizing.variables(proposed, advice)


def _connection_warnings(cluster: Cluster) -> Iterator[str]:
    """Yield warnings if PG_MAX_CONNECTIONS is too low, now or with one pool per database."""
    from citadelle.model.network import pools
    from citadelle.observe import pooling

    topology, s = cluster.topology, cluster.settings
    for row in pooling.session_shortage(topology, pooling.pool_rows(cluster)):
        yield f"{row['text']}. Il faut PG_MAX_CONNECTIONS={row['needed']}"
    needed = pools.connections_needed(topology, [pools.USUAL_POOL] * len(s.databases))
    if needed > s.pg_max_connections:
        yield (
            f"si chacune des {len(s.databases)} bases a un pool de {pools.USUAL_POOL} connexions "
            f"en mode session, il faut PG_MAX_CONNECTIONS={needed}"
        )


def _size(machine: Machine) -> sizing.Size:
    from citadelle.machines import survey
    from citadelle.model.topology import sizing

    found = survey.inspect(machine)
    memory, processors, disk = map(found.number, ("memory_total", "processors", "disk_total"))
    if not (memory and processors and disk):
        raise CitadelleError(f"{machine.name} ne dit pas sa taille : « invoke machines.check ».")
    return sizing.Size(memory >> 10, processors, disk >> 10)


def _reserved(cluster: Cluster, machine: Machine) -> sizing.Reserved:
    """Print and return what other clusters take of a machine, which may have no engine yet."""
    from citadelle.machines import neighbours

    try:
        found = neighbours.find(cluster, machine)
    except CitadelleError as error:
        console.print(plain(f"Attention : aucun autre cluster n'a pu être compté. {error}"))
        found = []
    for one in found:
        if one.services:
            memory = count(neighbours.reserved([one]).memory_mb)
            console.print(plain(f"{machine.name} : {one}, et réserve {memory} Mio de mémoire"))
        else:
            console.print(plain(f"Attention, sur {machine.name} : {one}."))
    return neighbours.reserved(found)


def _wal_disks(cluster: Cluster) -> dict[str, int]:
    """Return the size in MiB of the disk that holds each node's WAL, if machines.yml names one."""
    from citadelle.machines import disk_space
    from citadelle.model.topology import disk_layout

    found = {}
    for node in cluster.pg:
        if path := disk_layout.wal_disk(cluster.topology, node):
            machine = cluster.topology.machine(node)
            space = disk_space.measure(machine, path)
            if not space.mounted:
                raise CitadelleError(
                    f"Aucun disque n'est monté sur {path} ({machine.name}), où va le WAL de "
                    f"{node} : montez-le, puis relancez « invoke tune »."
                )
            found[node] = space.size_mb
    return found


def _format_size(size: sizing.Size) -> str:
    return (
        f"{count(size.memory_mb)} Mio de mémoire, {quantity(size.processors, 'processeur')}, "
        f"{count(size.disk_mb >> 10)} Gio de disque"
    )


def _grid(advice: Iterable[sizing.Advice]) -> Table:
    values = ("Actuel", "Proposé")
    grid = table("Propositions", "Réglage", *values, "Pourquoi", numbers=values)
    grid.columns[0].no_wrap = True
    for one in advice:
        proposed = "=" if one.proposed == one.current else one.proposed
        grid.add_row(one.name, plain(one.current), proposed, one.why)
    return grid


def _write(cluster: Cluster, changes: dict[str, str]) -> None:
    from citadelle.model import env

    if current_cluster() != cluster:
        raise CitadelleError(".env ou machines.yml vient de changer : relancez « invoke tune ».")
    env.change(cluster.home, changes)
