"""Write the files used on the operator's machine: libpq's service file and the renewal timer."""

from __future__ import annotations

from pathlib import Path

from citadelle import pki
from citadelle.base import files
from citadelle.deploy import render
from citadelle.model.cluster import Cluster


def write_pg_service(cluster: Cluster) -> Path:
    """Write libpq's service file, for ``psql service=citadelle``; it contains no password."""
    authority = pki.clients_file(cluster.home)
    path = cluster.home.pki / "server" / "pg_service.conf"
    points = {
        service: [point for point in cluster.topology.endpoints if point.service == service]
        for service in ("rw", "ro", "pooled")
    }
    text = render.template(
        "clients/pg_service.conf.j2", s=cluster.settings, points=points, ca=authority, path=path
    )
    files.replace(path, text.encode(), 0o644)
    return path
