"""Test that commands keep to their own cluster when the shell exports another one's settings."""

import os
import shutil
import subprocess
import sys

import pytest
from dotenv import dotenv_values

from citadelle.base.workspace import ROOT
from citadelle.clients import connect, engine
from citadelle.deploy import compose, containers
from citadelle.lab import sandbox
from tests.objects import named
from tests.operator import environment, invoke

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

SECONDS = 1200
WRITE = "CREATE TABLE patients AS SELECT generate_series(1, 1000) AS n"
COUNT = "SELECT count(*) FROM patients"


def sql(cluster, query):
    with connect.connection(cluster, "pooled") as session:
        cursor = session.execute(query)
        return cursor.fetchone()[0] if cursor.description else None


def instances(cluster):
    return {name: (one.id, one.started) for name, one in containers.inspected(cluster).items()}


def succeed(cluster, *task, **variables):
    done = invoke(cluster.home, *task, seconds=SECONDS, **variables)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def live():
    cluster = sandbox.prepare("exported")
    try:
        sandbox.start(cluster)
        sql(cluster, WRITE)
        yield cluster
    finally:
        sandbox.remove(cluster.home)


@pytest.fixture
def other(live):
    cluster = sandbox.prepare("beside")
    yield cluster
    sandbox.remove(cluster.home)


@pytest.fixture
def exported(live):
    """The variables that name the live cluster, which must stay as it is during the test."""
    before = instances(live)
    yield {
        **dotenv_values(live.home.env_file),
        **compose.read_env(live.home.compose_env),
        "COMPOSE_PROJECT_NAME": live.name,
        "COMPOSE_PROFILES": "tools",
        "PGHOSTADDR": "127.0.0.9",
        "PGSERVICE": "absent",
        "PGTARGETSESSIONATTRS": "standby",
        "ETCDCTL_ENDPOINTS": "https://127.0.0.9:1",
        "PGBACKREST_STANZA": "absente",
    }
    assert instances(live) == before
    assert sql(live, COUNT) == 1000


def test_up_restore_and_destroy_keep_to_their_cluster(other, exported):
    succeed(other, "up", **exported)
    sql(other, "CREATE TABLE patients AS SELECT 1 AS n")
    succeed(other, "restore", "--to", "dernier", "--confirm", other.name, **exported)
    assert sql(other, COUNT) == 1
    assert other.name in succeed(other, "patronictl", **exported)

    succeed(other, "destroy", "--yes", **exported)
    assert named("container", other.name) == named("volume", other.name) == []


def test_verification_keeps_to_its_sandbox(live, exported, tmp_path):
    """It runs from a copy, since it would replace the reports of the verification around it."""
    left_out = shutil.ignore_patterns(".git", ".venv", ".*_cache", "build", "reports", "dist")
    copy = shutil.copytree(ROOT, tmp_path / "copy", ignore=left_out)
    variables = environment(live.home, **exported, PYTEST_ADDOPTS="")
    argv = [sys.executable, "-m", "nox", "--session", "verify", "--", "etcd"]

    subprocess.run(argv, cwd=copy, env=variables, timeout=SECONDS, check=True)


@pytest.mark.parametrize("stopped", [pytest.param(False, marks=pytest.mark.variant), True])
def test_up_repairs_what_an_earlier_release_replaced(live, other, stopped):
    """This is the Compose command of 1.4.0; on a stopped cluster it also creates the networks."""
    if stopped:
        succeed(live, "down", "--yes")
    compose.write(other)
    services = [name for name in other.topology.container_names if name not in other.pg]
    project = compose.project(other).arguments(other.topology.machines[0])
    subprocess.run(
        ["docker", *project, "up", "--no-build", "--detach", *services],
        env=os.environ | dotenv_values(live.home.env_file),
        timeout=SECONDS,
        check=False,  # it fails once it has replaced the containers
    )
    assert "etcd1-net" not in instances(live)
    assert len(engine.names("container", cluster=live.name)) > len(instances(live))
    refusal = invoke(live.home, "plan").stderr
    assert "« invoke up » le remplace" in refusal
    assert "destroy" not in refusal

    succeed(live, "up", "--yes")

    assert sql(live, COUNT) == 1000
    succeed(live, "status")
