"""Read and write, in etcd, which inputs were applied, by whom and when, without secrets."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import NotRequired, TypedDict

from citadelle.clients import etcd
from citadelle.model.cluster import Cluster

# The key is outside Patroni's prefix, so only etcd's root user can read or write it.
KEY = "/citadelle/applied"
HISTORY = 50


class HistoryEntry(TypedDict):
    """One applied change, as etcd stores it and as `plan --history --json` prints it."""

    # The time is ISO 8601, in UTC.
    when: str
    who: str
    # Each row has the fields of a `Change`.
    changes: list[dict[str, str]]
    # The fingerprint of the operator's key, if the site has a keyring.
    key: NotRequired[str]


@dataclass(frozen=True)
class Record:
    """The inputs last applied, the history of changes (oldest first), and the files reloaded.

    ``reloaded`` maps ``container/path`` to the file's ctime at its last verified reload.
    """

    inputs: Mapping[str, str]
    history: Sequence[HistoryEntry]
    reloaded: Mapping[str, float]
    # build/compose.env, for a workstation that has none.
    environment: Mapping[str, str]
    # The version of Citadelle that applied the inputs; empty before 1.1.0.
    version: str = ""


def read(cluster: Cluster, through: Sequence[str] = ()) -> Record | None:
    """Return the record, or None if there is none; raise CitadelleError if etcd does not answer."""
    found = etcd.as_root(cluster, through).call("/kv/range", etcd.key_of(KEY)).get("kvs")
    if not found:
        return None
    try:
        output = json.loads(base64.b64decode(found[0]["value"]))
        return Record(
            output["inputs"],
            output["history"],
            output["reloaded"],
            output["environment"],
            str(output.get("version", "")),
        )
    except (ValueError, KeyError, TypeError):
        return None


def note_reloaded(cluster: Cluster, reloaded: Mapping[str, float]) -> None:
    """Record the files whose reload has been verified."""
    if known := read(cluster):
        write(cluster, replace(known, reloaded={**known.reloaded, **reloaded}))


def date_of(entry: HistoryEntry) -> str:
    """Format the date of a history entry for the operator."""
    return f"{datetime.fromisoformat(entry['when']):%d/%m/%Y à %H:%M} UTC"


def write(cluster: Cluster, content: Record) -> None:
    """Replace the record."""
    value = base64.b64encode(json.dumps(vars(content)).encode()).decode()
    etcd.as_root(cluster).call("/kv/put", etcd.key_of(KEY) | {"value": value})
