"""Judge the disks that Prometheus measures, and the forecast of config/watch/alertes.yml.j2."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity, size
from citadelle.clients.prometheus import Prometheus
from citadelle.model.cluster import Cluster
from citadelle.model.finding import Code, Finding, grade
from citadelle.model.topology.disk_layout import GAUGES, node_of
from citadelle.observe.disks import NEARLY_FULL, REMEDY
from citadelle.observe.doctor_advice import Row
from citadelle.shared import thresholds

SERIES = {
    "node_filesystem_size_bytes": "bytes",
    "node_filesystem_avail_bytes": "free",
    "disque:croissance_par_jour": "growth",
    "disque:jours_restants": "days",
}
CONTENTS = {"wal": "WAL", "log": "journaux", "data": "données"}


def read(cluster: Cluster, monitor: str = "") -> list[Row]:
    """Return the measured disks; raise CitadelleError if no monitoring node answers."""
    return rows_of(Prometheus(cluster, node=monitor).query(f'{{__name__=~"{"|".join(SERIES)}"}}'))


def rows_of(samples: list[Row]) -> list[Row]:
    """Return one row for each disk, the first to be full first. A figure may be None."""
    disks: dict[tuple[str, str], Row] = {}
    for sample in samples:
        node, content = sample["instance"], "dépôt" if sample["job"] == "depot" else "données"
        if sample["mountpoint"].startswith(GAUGES):
            volume = sample["mountpoint"].rpartition("/")[2]
            node, content = node_of(volume), CONTENTS[volume.partition("-")[0]]
        empty = {"node": node, "content": content} | dict.fromkeys(SERIES.values())
        disks.setdefault((node, content), empty)[SERIES[sample["__name__"]]] = sample["value"]
    # The growth of a disk is known for a while after its node has stopped answering.
    measured = [row for _, row in sorted(disks.items()) if row["bytes"] and row["free"] is not None]
    return sorted(measured, key=lambda row: math.inf if row["days"] is None else row["days"])


def forecast(row: Row) -> str:
    """Return, in French, when a disk will be full."""
    if row["growth"] is None:
        return "pas de prévision avant trois jours de mesures"
    if row["days"] is None:
        return "pas de croissance durable"
    delay = quantity(int(row["days"]), "jour") if row["days"] >= 1 else "moins d'un jour"
    return f"plein dans {delay}, à {size(row['growth'])} par jour"


def findings(cluster: Cluster, running: Collection[str]) -> list[Finding]:
    """Return the disks that are filling up, if the monitoring runs."""
    monitor = next((node for node in cluster.topology.watch if node in running), None)
    if not monitor:
        return []
    try:
        rows = read(cluster, monitor)
    except CitadelleError:  # `status` must answer without it
        text = (
            f"la place libre d'etcd et du dépôt n'a pas pu être vérifiée : {monitor} ne donne pas "
            "ses mesures (« invoke doctor »)"
        )
        return [Finding(Code.UNEXAMINED, text, monitor)]
    return [*_nearly_full(rows, cluster.pg), *filling_disks(rows)]


def _nearly_full(rows: list[Row], pg: Collection[str]) -> Iterator[Finding]:
    for row in rows:
        is_low = grade(100 * row["free"] / row["bytes"], thresholds.DISK_FREE_PERCENT)
        # The PostgreSQL nodes report their own disks, even without the monitoring.
        if is_low and row["node"] not in pg:
            text = f"le disque de {row['node']} {NEARLY_FULL}"
            yield Finding(Code.DISK_SPACE, text, row["node"], remedy=REMEDY)


def filling_disks(rows: list[Row]) -> Iterator[Finding]:
    """Name the disks that the forecast says will soon be full."""
    for row in rows:
        if row["days"] is not None and (severity := grade(row["days"], thresholds.DISK_LEFT_DAYS)):
            yield Finding(
                Code.FILLING_DISK,
                f"Disque de {row['node']} ({row['content']}) : {forecast(row)}",
                row["node"],
                f"Il reste {size(row['free'])} sur {size(row['bytes'])}.",
                "agrandissez-le, ou faites-y de la place : « invoke doctor --space » "
                "(docs/alertes.md#disquebientotplein)",
                graded=severity,
            )
