"""Convert the records and the volumes that an earlier release wrote.

A record is converted where it is read, since its release may still run. Each function leaves alone
what is already in the current format.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import WRITE_ANY, Confined, Volume
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.data_paths import DATA, UNARCHIVED
from citadelle.shared.repository_layout import STANZA

# Up to release 1.2.0, all clusters shared this nftables table. It would keep dropping the packets
# of a machine that was added since.
DELETE_SHARED_TABLE = "table inet citadelle_flux {}\ndelete table inet citadelle_flux\n"


def compose_variables(stored: Mapping[str, str]) -> dict[str, str]:
    """Convert ``build/compose.env``: up to release 1.4.0, every image had the tag of the set."""
    variables = dict(stored)
    if tag := stored.get("IMAGE_TAG"):
        for stage in images.STAGES:
            variables.setdefault(f"IMAGE_TAG_{stage.upper()}", tag)
    return variables


def restore_plan(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the plan of an unfinished restore: release 1.2.0 knew only one stanza."""
    return {"stanzas": [STANZA], **stored}


def kept_load(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the record of an unfinished load: release 1.2.0 had another name for a server."""
    if not stored:
        return {}
    present = [
        ["FOREIGN SERVER", name] if kind == "SERVER" else [kind, name]
        for kind, name in stored["present"]
    ]
    return {**stored, "present": present}


def convert_volumes(cluster: Cluster) -> None:
    """Give the folder of docker/backup/keep-wal to the data volumes that release 1.0.0 made."""
    topology, owner = cluster.topology, UID[Role.PG]
    for node in topology.present(cluster.pg):
        try:
            engine.execute(topology.container(node), "test", "-w", UNARCHIVED)
        except CitadelleError:
            image = topology.there(images.name(topology, "pg"), node)
            data = Volume(f"{cluster.name}_data-{node}", DATA)
            script = f"mkdir -p -m 700 {UNARCHIVED}; chown -h {owner}:{owner} {UNARCHIVED}"
            Confined(image, user=0, rights=WRITE_ANY, mounts=[data]).run("sh", "-euc", script)
