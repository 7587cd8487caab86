"""Run the search of `invoke trace` on a folder, in the place of a container."""

import io
import json
from contextlib import nullcontext

from log import search

from citadelle.clients import streams
from citadelle.model.topology.inventory import LocatedName
from citadelle.observe import journal
from citadelle.observe.trail import readers


def search_in(root, monkeypatch):
    """Have the volumes of a cluster on one machine be the folders of ``root``."""

    def run(_argv, stdin):
        return nullcontext(io.BytesIO(b"".join(search.search(root, json.loads(stdin)))))

    def volumes(cluster, nodes):
        machine = cluster.topology.machine
        return [LocatedName(f"{cluster.name}_journal-{node}", machine(node)) for node in nodes]

    monkeypatch.setattr(readers, "command", lambda *_: [])
    monkeypatch.setattr(streams, "command", run)
    monkeypatch.setattr(journal, "volumes", volumes)
