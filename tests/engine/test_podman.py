"""Test a bundle made with Docker on a machine that has Podman, no Docker daemon and no router."""

import json

import pytest

from citadelle.audit.runner import FAILURES
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import DISPOSABLE_VARIABLE
from citadelle.clients.ssh import tunnel
from citadelle.deploy import images
from citadelle.deploy.images import debian
from citadelle.lab.verify.selection import QUICK
from tests.engine import _bundles
from tests.engine._bundles import DIST, STATE, TARGET, check_output, invoke
from tests.machine import Machine
from tests.machines._laboratory import OPERATOR
from tests.machines._server import DOCKER_DAEMON
from tests.probes import audit

BACK_SECONDS = 300


@pytest.fixture(scope="session")
def server(sender, bundle):
    """A server that has Podman and the installed bundle, and no Docker daemon."""
    with _bundles.server(sender, bundle, DOCKER_DAEMON) as found:
        yield found


def failed_controls(server):
    """Return what the audit sees for each control that fails, other than by age."""
    print(server.run(f"{TARGET}/bootstrap", "invoke", "audit").stdout)
    verdicts = json.loads(server.sh(f"cd {TARGET}/reports; cat audit.json; rm audit.json"))[
        "verdicts"
    ]
    return {
        one["identifier"]: one["seen"]
        for one in verdicts
        if one["state"] in FAILURES and one["identifier"] not in audit.AGEING
    }


def test_up(server):
    """The README's command starts the cluster and leaves an empty plan."""
    assert "Image de base" not in invoke(server, "certs", "up")
    assert json.loads(invoke(server, "plan", "--json"))["actions"] == []
    assert "citadelle-pg1" in server.sh("podman ps --format '{{.Names}}'").split()


def test_layers(server):
    """The quick tests of etcd, Patroni and HAProxy pass unchanged on Podman."""
    nox = ("env", f"{DISPOSABLE_VARIABLE}=1", f"{TARGET}/bootstrap", "nox")
    check_output(server, *nox, "-s", "etcd", "patroni", "haproxy", "--", "-m", QUICK["etcd"])


def test_rolling_update(server):
    """New images replace every container, including those that hold the pods' networks."""
    edition, shown = "-20990101-0000", "podman ps --format '{{.Image}}'"
    before = server.sh(shown).split()
    listed = server.sh("podman images --format '{{.Repository}}:{{.Tag}}'").split()
    for name in (one for one in listed if "citadelle/" in one):
        server.sh(f"podman tag {name} {name}{edition}")

    assert "Arrêt du cluster" not in invoke(server, "up")

    assert [name.endswith(edition) for name in server.sh(shown).split()] == [True] * len(before)
    assert json.loads(invoke(server, "plan", "--json"))["actions"] == []


def test_haproxy_cannot_connect_out_of_the_machine(server):
    """Podman masquerades HAProxy's network, so only our nftables table blocks this traffic."""
    call = f"podman exec citadelle-haproxy1 timeout 2 bash -c '</dev/tcp/{OPERATOR}/1'"
    assert server.run("sh", "-c", call).returncode == 124

    server.sh("systemctl stop citadelle-reseau; nft flush chain inet citadelle_ponts passage")
    try:
        assert "refused" in server.run("sh", "-c", call).stdout
        assert failed_controls(server).keys() == {"CT-14", "CT-15"}
    finally:
        server.sh("systemctl start citadelle-reseau")


def test_reboot(server):
    """The cluster comes back and passes the audit, although Podman itself restarts nothing."""

    def unhealthy():
        done = server.run(f"{TARGET}/bootstrap", "invoke", "status")
        return done.stdout if done.returncode else None

    server.reboot()

    wait_until(unhealthy, "Cluster de retour", BACK_SECONDS, poll=5)
    assert failed_controls(server) == {}


def test_destroy(server):
    """A container that holds a network must be removed after the containers that share it."""
    invoke(server, "destroy", "--yes")

    assert server.sh("podman ps --all --quiet; podman volume ls --quiet") == ""


def test_its_bundle_installs_on_docker(sender, server):
    """The images that Podman exports must have the names that Docker looks for."""
    names = {stage: images.name(sender.topology, stage) for stage in images.STAGES}
    for stage, name in (names | {"base": debian.base_image(sender.settings)}).items():
        server.sh(f"podman tag {images.bundle_name(stage)} {name}")
    bundle = _bundles.export(sender, "podman", server, tunnel.PODMAN)
    receiver = Machine(DIST, STATE / "de-podman")
    try:
        receiver.start_engine()
        _bundles.install(receiver, bundle)
        assert "du bundle" in invoke(receiver, "certs", "build")
    finally:
        receiver.stop()
