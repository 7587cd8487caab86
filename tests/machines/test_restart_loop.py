"""Test that a crash-looping container stays down once stopped, as its data may be deleted next."""

import io
import tarfile
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.engine import compose
from citadelle.model.topology.inventory import LocatedName

PROJECT = "citadelle-boucle"
IMAGE = f"{PROJECT}/sh:1"
SHELL = ("usr/bin/dash", "usr/lib*/ld-linux-*", "usr/lib/*-linux-gnu/libc.so.6")
STOPPED, CONTROL = ("a", "b", "c", "d"), "control"
RESTART_SECONDS = 120


def shell_layer(system):
    """Return an image layer that holds only dash and its libraries."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", dereference=True) as tar:
        for path in (path for pattern in SHELL for path in system.glob(pattern)):
            tar.add(path, str(path.relative_to(system / "usr")))
    return layer.getvalue()


@pytest.fixture(params=["srv1", "srv2"], ids=["podman", "docker"])
def machine(request, lab):
    """A Podman or Docker machine that has the shell image."""
    found = lab.machine(request.param)
    engine.cli.docker("import", "-", IMAGE, stdin=shell_layer(lab.system), on=found)
    yield found
    engine.containers.remove(*(container(name, found) for name in (*STOPPED, CONTROL, "net")))
    engine.images.remove(LocatedName(IMAGE, found))


def container(service, machine):
    """Return the name of a service's container on a machine."""
    return LocatedName(f"{PROJECT}-{service}", machine)


def started(machine, *services):
    """Return the time at which each service last started."""
    return [engine.containers.get(container(name, machine)).started for name in services]


def await_restart(machine, service):
    """Wait until the service has started once more."""
    before = started(machine, service)
    wait_until(
        lambda: "arrêté" if started(machine, service) == before else None, service, RESTART_SECONDS
    )


@pytest.fixture
def project(machine, tmp_path):
    """A pod whose containers exit as soon as they start."""
    common = {"image": IMAGE, "entrypoint": ["/bin/dash", "-c"], "restart": "unless-stopped"}
    common["labels"] = {"fr.citadelle.definition": "1"}
    holder = {"command": ["read x"], "stdin_open": True, "network_mode": "none", "hostname": "pod"}
    member = {"command": ["exit 1"], "network_mode": "service:net"}
    member["healthcheck"] = {"test": ["CMD", "/bin/dash", "-c", ":"]}
    services = {
        name: common | own | {"container_name": str(container(name, machine))}
        for name, own in {"net": holder, **dict.fromkeys((*STOPPED, CONTROL), member)}.items()
    }
    model = {"name": PROJECT, "services": services, "networks": {}, "volumes": {}}
    (tmp_path / "compose.yaml").write_text(yaml.safe_dump(model))
    (tmp_path / "compose.env").touch()
    found = compose.Project(tmp_path / "compose.env", lambda _: tmp_path / "compose.yaml")
    found.up(*(LocatedName(name, machine) for name in services))
    await_restart(machine, CONTROL)
    return found


@pytest.mark.parametrize("machine", ["srv2"], indirect=True, ids=["docker"])
def test_restart_policy_is_set_while_programs_exit(machine, project):
    """A returning etcd member that was removed from its quorum is in such a loop."""
    names = [container(name, machine) for name in STOPPED]
    for policy in ("always", "unless-stopped") * 2:
        with ThreadPoolExecutor(1) as pool:
            # Docker waits longer and longer between two starts; this makes the programs exit now.
            restarts = pool.submit(engine.containers.restart, *names, grace=1)
            while not restarts.done():
                engine.containers.set_restart_policy(policy, *names)
            restarts.result()

        assert {one.restart_policy for one in engine.containers.find(*names)} == {policy}


@pytest.mark.parametrize("by_compose", [False, True], ids=["engine", "compose"])
def test_stays_down(machine, project, by_compose):
    """Stopped containers stay down while a control restarts twice, and loop again once started."""
    if by_compose:
        project.stop(*(LocatedName(name, machine) for name in STOPPED))
    else:
        engine.containers.stop(*(container(name, machine) for name in STOPPED))
    at_stop = started(machine, *STOPPED)

    await_restart(machine, CONTROL)
    await_restart(machine, CONTROL)

    assert started(machine, *STOPPED) == at_stop
    found = engine.containers.find(*(container(name, machine) for name in STOPPED))
    assert [one.status for one in found] == ["exited"] * len(STOPPED)

    engine.containers.start(*(one.name for one in found))
    for name in STOPPED:
        await_restart(machine, name)
