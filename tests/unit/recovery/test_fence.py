"""Test that the lost site is fenced although its containers exit by themselves meanwhile."""

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.recovery.dr import fence
from tests.unit import factory

REFUSALS = {
    "update": "Cannot update container {}: cannot update a stopped container",
    "kill": "Cannot kill container {0}: Container {0} is not running",
}


class Docker:
    """An engine on which one container exits during the first command of a kind."""

    def __init__(self, topology, exiting, during):
        names = [topology.container(name) for name in topology.container_names]
        self.policies = dict.fromkeys(names, "unless-stopped")
        self.statuses = dict.fromkeys(names, "running")
        self.exiting, self.during = topology.container(exiting), during

    def get(self, name):
        return engine.containers.Container(
            name, status=self.statuses[name], restart_policy=self.policies[name]
        )

    def run(self, command, *words, **_options):
        names = [word for word in words if word in self.statuses]
        refused = {self.exiting} & {*names} if command == self.during else set()
        for name in names:
            if command != "update":
                self.statuses[name] = "exited"
            elif name not in refused:
                self.policies[name] = words[0].removeprefix("--restart=")
        if refused:
            self.during = None
            raise CitadelleError(REFUSALS[command].format(self.exiting))


@pytest.mark.parametrize("during", REFUSALS)
def test_container_that_exits_is_fenced_with_the_others(monkeypatch, during):
    topology = factory.topology()
    docker = Docker(topology, "etcd2", during)
    monkeypatch.setattr(engine.cli, "docker", docker.run)
    monkeypatch.setattr(engine.hosts, "is_podman", lambda _: False)
    monkeypatch.setattr(engine.containers, "get", docker.get)
    monkeypatch.setattr(engine.containers, "find", lambda *names: [*map(docker.get, names)])
    lost = fence.restart_policies(topology)

    assert fence.stop_site(topology, lost) == []

    found = [docker.get(topology.container(name)) for name in lost]
    assert docker.during is None
    assert {(one.status, one.restart_policy) for one in found} == {("exited", "no")}
