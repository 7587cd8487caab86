"""Operate the cluster with each of its three servers off in turn."""

import pytest

from tests.jobs import ELSEWHERE, Jobs
from tests.machines._cluster import ensure_primary, turned_off

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def jobs(cluster):
    """Yield the operator's jobs, then give the next modules the files that they expect."""
    found, variables = Jobs(cluster.home), cluster.home.env_file.read_text()
    yield found
    cluster.home.env_file.write_text(variables)
    cluster.home.databases.unlink(missing_ok=True)
    found.run("up", "--yes")
    found.run("restore.forget", "--yes")
    ensure_primary(cluster, "pg1")


@pytest.mark.parametrize(
    "server", [pytest.param("srv2", marks=pytest.mark.variant), "srv3", "srv1"]
)
def test_ordinary_jobs_with_a_server_off(lab, jobs, server):
    """Without srv1, the cluster is also restored, since that is usually done on pg1."""
    name = f"sans_{server}"
    with turned_off(lab, jobs, server):
        jobs.play_table(name)
        if server == "srv1":
            jobs.restore_cluster(name)
        jobs.declare_roles(**{name: {"networks": [ELSEWHERE]}})
        jobs.change_setting("--yes")
        assert f"Fait, sauf sur {server}" in jobs.run("certs.renew", code=2)
        assert "sur cette machine" in jobs.run("restart", jobs.absent[0], "--yes", code=2)
        assert jobs.status()["absent_nodes"] == sorted(jobs.absent)
    assert not jobs.ways_in(name)

    jobs.run("up")

    jobs.assert_level()
    assert jobs.values("TABLE public.kept", name) == {"1"}
