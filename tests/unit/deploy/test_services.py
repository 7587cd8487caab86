"""Test the libpq service file that an operator's psql reads."""

from __future__ import annotations

import configparser

from citadelle.deploy import operator_files
from citadelle.model.cluster import Cluster


def test_every_entrance_has_its_service(certified_cluster: Cluster) -> None:
    """Each service lists both hosts, verifies their certificates and holds no password."""
    path = operator_files.write_pg_service(certified_cluster)
    found = configparser.ConfigParser()
    found.read(path, encoding="utf-8")

    assert found.sections() == [
        "citadelle",
        "citadelle-direct",
        "citadelle-lecture",
        "citadelle-session",
        "citadelle-pool",
    ]
    assert found["citadelle-session"]["dbname"] == found["citadelle-pool"]["dbname"] + "_session"
    assert path.parent == certified_cluster.home.pki / "server"
    for service in map(dict, found.values()):
        if service:
            assert service["port"].count(",") == service["host"].count(",") == 1
            assert service["sslmode"] == "verify-full"
            assert "password" not in service
