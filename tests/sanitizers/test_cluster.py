"""Run the tests of tests/pgbouncer on a cluster whose PostgreSQL loads the sanitized library."""

import subprocess
import sys

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import DISPOSABLE_VARIABLE, ROOT
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni
from citadelle.clients.postgres import run_sql
from citadelle.deploy import images
from citadelle.deploy.images import image_build
from citadelle.lab import sandbox
from tests import operator
from tests.sanitizers import _image

pytestmark = pytest.mark.slow


def sanitize_image(cluster):
    """Give the name of the cluster's `pg` image to a sanitized one, which `up` will then start."""
    image_build.build(cluster, Steps())
    name = images.name(cluster.topology, "pg")
    # The next run finds the sanitized image under that name, so the plain one is kept apart.
    plain = f"{cluster.name}/plain:{images.tag_of(name)}"
    if _image.STAGE not in engine.images.get(name).labels:
        engine.images.tag(name, plain)
    _image.build(cluster, plain, name)


@pytest.fixture(scope="module")
def sanitized():
    """A test cluster of its own, whose three PostgreSQL are sanitized."""
    cluster = sandbox.prepare("sanitizers")
    try:
        sanitize_image(cluster)
        sandbox.start(cluster)
        yield cluster
    finally:
        sandbox.remove(cluster.home)


def take_reports(cluster):
    return "".join(_image.take_reports(cluster.topology.container(node)) for node in cluster.pg)


def test_each_node_has_loaded_the_sanitized_library(sanitized):
    for node in sanitized.pg:
        maps = run_sql(sanitized.topology, node, "SELECT pg_read_file('/proc/self/maps')")
        assert "/libasan.so" in maps
        for library in ("/announce.so", "/read_hook.so"):
            (path,) = {word for word in maps.split() if word.endswith(library)}
            container = sanitized.topology.container(node)
            assert "libasan.so" in engine.execute(container, "ldd", path)


def test_the_poolers_tests_pass_without_a_report(sanitized):
    argv = [sys.executable, "-m", "pytest", "tests/pgbouncer", "-q", "-m", "not variant"]
    variables = operator.environment(sanitized.home, **{DISPOSABLE_VARIABLE: "1"})
    result = subprocess.run(argv, cwd=ROOT, env=variables, check=False)
    reports = take_reports(sanitized)
    assert not reports, reports
    assert result.returncode == 0


def test_a_planted_fault_is_reported_by_the_cluster(sanitized):
    """This test comes last, because it crashes the primary."""
    sql = (
        "CREATE FUNCTION pg_temp.read_beyond_chunk() RETURNS int LANGUAGE c AS 'announce';"
        "SELECT pg_temp.read_beyond_chunk();"
    )
    with pytest.raises(CitadelleError):
        run_sql(sanitized.topology, Patroni(sanitized).require_leader(), sql)
    assert "in read_beyond_chunk /tmp/sanitizers/planted.c" in take_reports(sanitized)
