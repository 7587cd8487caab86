"""Test with the real engine that earlier TimescaleDB libraries are added to a bundle's image."""

import secrets

import pytest

from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.deploy.images import packages
from tests.unit import factory


@pytest.fixture
def cluster(tmp_path):
    """A cluster that is never started, and whose images are removed after the test."""
    name = f"essai-{secrets.token_hex(4)}"
    yield factory.cluster(Home(tmp_path)).with_settings(cluster_name=name)
    engine.cli.docker("image", "rm", *engine.images.identifiers(f"{name}/pg"))


def test_kept_library_needs_a_new_export(cluster, image, tmp_path):
    """Neither the new bundle nor an earlier export has both libraries."""
    mine, earlier = images.name(cluster.topology, "pg"), f"{cluster.name}/pg:earlier"

    def install(version):
        library = f"/usr/lib/postgresql/17/lib/timescaledb-{version}.so"
        (tmp_path / "Dockerfile").write_text(f"FROM {image}\nCOPY Dockerfile {library}\n")
        engine.images.build(tmp_path, mine, labels={"bundle": version})

    install("2.9.0")
    images.record_export(cluster, tmp_path)
    engine.images.tag(mine, earlier)
    install("2.19.3")
    assert not [*images.export_warnings(cluster)]

    packages.keep_timescaledb(mine, [earlier])

    assert packages.library_names(mine, "17") == {"timescaledb-2.9.0", "timescaledb-2.19.3"}
    assert "invoke backup.export" in "".join(images.export_warnings(cluster))
    images.record_export(cluster, tmp_path)
    assert not [*images.export_warnings(cluster)]
