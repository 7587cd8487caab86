"""Test that a cluster under load moves to a stand-in for PGDG node by node, and back."""

from datetime import UTC, datetime, timedelta

import pytest

from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.deploy.images import image_build
from tests.operator import change_env
from tests.resilience import _pgdg
from tests.resilience._clients import command, served_during

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

SECONDS = image_build.BUILD_SECONDS + 900


def from_pgdg(cluster):
    """Tell, for each package that must follow the source, whether its nodes have PGDG's."""
    wanted = [(node, name) for node in cluster.pg for name in ("postgresql-17", "pgbackrest")]
    wanted += [(node, "pgbouncer") for node in cluster.pgbouncer]
    return {
        ".pgdg" in engine.execute(cluster.topology.container(node), "dpkg-query", "--show", name)
        for node, name in wanted
    }


def test_source_changes_node_by_node(arena):
    """Pooled clients see no error, and `update` then reads that repository's index."""
    before = arena.home.env_file.read_bytes()
    try:
        with _pgdg.served(images.name(arena.topology, "etcd")) as variables:
            change_env(arena.home, **variables)
            seen = served_during(arena, SECONDS, "up")
            assert seen.done.returncode == 0, seen.done.stdout + seen.done.stderr
            assert from_pgdg(arena) == {True}
            assert (seen.writers.errors, seen.readers.errors) == ((), ())
            assert (seen.writers.verdict.lost, seen.writers.verdict.phantom) == (0, 0)

            _pgdg.sign(day := datetime.now(UTC) - timedelta(days=40))
            told = command(arena, SECONDS, "update", "--check")
        assert f"Index trixie-pgdg du {day:%d/%m/%Y}, expiré" in told.stdout, told.stderr
        assert told.returncode == (1 if "à changer" in told.stdout else 2)
    finally:
        arena.home.env_file.write_bytes(before)
        arena.home.debian.unlink(missing_ok=True)
        back = command(arena, SECONDS, "up")

    assert back.returncode == 0, back.stdout + back.stderr
    assert from_pgdg(arena) == {False}
