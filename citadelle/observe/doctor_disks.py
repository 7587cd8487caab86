"""Say when each disk will be full, from the forecast of config/watch/alertes.yml.j2."""

from __future__ import annotations

import math
from collections.abc import Iterator

from citadelle.base.numbers import quantity, size
from citadelle.clients.prometheus import Prometheus
from citadelle.model.cluster import Cluster
from citadelle.model.topology.disk_layout import GAUGES, node_of
from citadelle.observe.doctor_advice import Advice, Facts, Row, Urgency

SERIES = {
    "node_filesystem_size_bytes": "bytes",
    "node_filesystem_avail_bytes": "free",
    "disque:croissance_par_jour": "growth",
    "disque:jours_restants": "days",
}
# DisqueBientotPlein fires at the first delay.
SOON_DAYS, NAMED_DAYS = 14, 60
CONTENTS = {"wal": "WAL", "log": "journaux", "data": "données"}


def read(cluster: Cluster) -> list[Row]:
    """Return the measured disks; raise CitadelleError if no monitoring node answers."""
    return rows_of(Prometheus(cluster).query(f'{{__name__=~"{"|".join(SERIES)}"}}'))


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


def filling_disks(facts: Facts) -> Iterator[Advice]:
    """Name the disks that will be full within two months."""
    for row in facts["disks"]:
        if row["days"] is not None and row["days"] < NAMED_DAYS:
            yield Advice(
                Urgency.SOON if row["days"] < SOON_DAYS else Urgency.LATER,
                f"Disque de {row['node']} ({row['content']}) : {forecast(row)}",
                f"Il reste {size(row['free'])} sur {size(row['bytes'])}.",
                "agrandissez-le, ou faites-y de la place : « invoke doctor --space » "
                "(docs/alertes.md#disquebientotplein)",
            )
