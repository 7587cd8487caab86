"""Test that the layers and `verify` judge a hardened site: green if sound, red after each fault.

The site has three servers, one of them with Podman, encrypted secrets and POOLING=strict.
"""

import json
import subprocess
import sys
from contextlib import contextmanager

import pytest

from citadelle.base.waiting import wait_until
from citadelle.base.workspace import DISPOSABLE_VARIABLE, ROOT, SITE_VARIABLE
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.verify.selection import SHORT
from citadelle.lab.verify.stages import HARMLESS
from citadelle.model.cluster import Cluster
from tests import operator, team
from tests.machines._cluster import BACK_SECONDS, invoke, problems

pytestmark = pytest.mark.slow

LAYERS = ("etcd", "patroni", "haproxy", "pgbouncer", "security")
NOX_SECONDS = 3600
TRUST = "hostssl all all 192.0.2.0/24 trust"


@pytest.fixture(scope="module")
def site(cluster, tmp_path_factory):
    """Harden the cluster for this module."""
    alice = team.with_age_key(tmp_path_factory.mktemp("alice"), "alice")
    with pytest.MonkeyPatch.context() as patch:
        alice.acts(patch)
        operator.change_env(cluster.home, POOLING="strict")
        invoke(cluster, "secrets.encrypt", "--recipient", alice.recipient.line, "up", "--yes")
        yield Cluster.load(cluster.home)
        operator.change_env(cluster.home, POOLING="souple")
        invoke(cluster, "secrets.decrypt", "up")


@pytest.fixture
def nox(site, tmp_path):
    """Return a function that runs Nox, with reports apart from those of the run around it."""
    apart = {SITE_VARIABLE: str(tmp_path), DISPOSABLE_VARIABLE: "", "PYTEST_ADDOPTS": ""}

    def run(*words):
        done = subprocess.run(
            [sys.executable, "-m", "nox", "--session", *words],
            cwd=ROOT,
            env=operator.environment(site.home, **apart),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=NOX_SECONDS,
            check=False,
        )
        print(done.stdout)
        return done

    wait_until(lambda: problems(site), "Un cluster sain", BACK_SECONDS)
    yield run
    wait_until(lambda: problems(site), "Un cluster sain", BACK_SECONDS)


def files_with_a_clear_key(*folders):
    files = (path for folder in folders for path in folder.rglob("*") if path.is_file())
    return [path for path in files if b"PRIVATE KEY-----" in path.read_bytes()]


def test_layers_pass_and_write_no_key(lab, site, nox, tmp_path):
    """The other harmless stages run the tests that the short `verify` gives them."""
    assert nox(*LAYERS).returncode == 0
    for stage in HARMLESS:
        if stage not in LAYERS:
            assert nox(stage, "--", "-m", SHORT[stage]).returncode == 0
    assert files_with_a_clear_key(site.home.path, lab.temporary, tmp_path) == []


def replica(site):
    leader = Patroni(site).leader()
    return next(node for node in site.pg if node != leader)


def on_server(lab, site, node, *words):
    """Give an order about a node's container to its server's engine, as a root shell there does."""
    host = lab.hosts[site.topology.machine(node).name]
    host.sh(" ".join([host.engine, *words, f"{site.name}-{node}"]))


@contextmanager
def stopped(lab, site, node):
    on_server(lab, site, node, "stop")
    try:
        yield node
    finally:
        on_server(lab, site, node, "start")


@contextmanager
def frozen(lab, site, node):
    """The engine still calls the container running."""
    host = lab.hosts[site.topology.machine(node).name]
    host.sh("pkill -STOP --exact etcd")
    try:
        yield node
    finally:
        host.sh("pkill -CONT --exact etcd")


@contextmanager
def turned_off(lab, site, node):
    host = lab.hosts[site.topology.machine(node).name]
    host.cut_power()
    try:
        yield host.name
    finally:
        host.boot()


FAULTS = {
    "etcd member stopped": lambda lab, site: stopped(lab, site, "etcd3"),
    "etcd member frozen": lambda lab, site: frozen(lab, site, "etcd2"),
    "replica stopped": lambda lab, site: stopped(lab, site, replica(site)),
    "HAProxy stopped": lambda lab, site: stopped(lab, site, "haproxy2"),
    "server off": lambda lab, site: turned_off(lab, site, "etcd2"),
}


def faults(*played):
    """Return every fault; the layers and `verify` share one check, so the others are variants."""
    return [pytest.param(one, marks=() if one in played else pytest.mark.variant) for one in FAULTS]


@pytest.mark.parametrize("fault", faults("replica stopped"))
def test_fault_fails_every_layer_with_its_cause(lab, site, nox, fault):
    with FAULTS[fault](lab, site) as cause:
        layers = nox(*LAYERS)

    assert layers.returncode != 0
    assert [name for name in LAYERS if f"Session {name} failed" not in layers.stdout] == []
    assert cause in layers.stdout


@pytest.mark.parametrize("fault", faults("etcd member frozen", "HAProxy stopped", "server off"))
def test_fault_fails_verify_with_its_cause(lab, site, nox, fault):
    with FAULTS[fault](lab, site) as cause:
        verify = nox("verify")

    assert verify.returncode != 0
    assert cause in verify.stdout.partition("✘ Étape cluster")[2]
    assert "Cluster à part" not in verify.stdout


@contextmanager
def trust_line(lab, site, node):
    """Add the line to the node's pg_hba.conf on its server, and have PostgreSQL load it."""
    host = lab.hosts[site.topology.machine(node).name]
    volume = f"{host.engine} volume inspect --format '{{{{.Mountpoint}}}}' {site.name}_conf-{node}"
    file = f"{host.sh(volume).strip()}/pg_hba.conf"

    def edit(order):
        host.sh(f"sed -i '{order}' {file}")
        postgres.run_sql(site.topology, node, "SELECT pg_reload_conf();")

    edit(f"1i {TRUST}")
    try:
        yield
    finally:
        edit("1d")


def test_trust_line_fails_only_its_layer_in_verify(lab, site, nox, tmp_path):
    """`verify` opens the secrets for each layer, and gives the harmful tests a sandbox."""
    with trust_line(lab, site, replica(site)):
        layer = nox("patroni", "--", "--exitfirst")
        verify = nox("verify", "--", "etcd", "patroni")
    rows = json.loads((tmp_path / "reports/verify.json").read_text())
    examined = {row["name"] for row in rows if site.name in row["cluster"] and row["passed"]}

    for done in (layer, verify):
        assert done.returncode != 0
        assert "hostssl trust" in done.stdout
    assert examined == {"etcd", "patroni"}
    assert [row["name"] for row in rows if row["problem"]] == ["patroni"]
