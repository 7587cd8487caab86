"""Model a cluster as data, on which actions have the same effects as in the executor."""

from dataclasses import replace
from itertools import count

from citadelle.apply.plan import desired
from citadelle.apply.plan.actions import Kind
from citadelle.apply.plan.parameters import MATCHED
from citadelle.apply.record.applied import Record
from citadelle.apply.state.observed import Instance, Observed, Server, Setting
from citadelle.clients.etcd import Member as EtcdMember
from citadelle.clients.patroni import Member
from citadelle.deploy.delivery import Delivered
from citadelle.observe.snapshot import Status
from tests.unit import factory

AT_START = {"shared_buffers", "wal_buffers", "wal_level", "wal_log_hints", *MATCHED}
DEFAULTS = {"work_mem": "4MB", "wal_buffers": "4MB"}
_DESIRED = {}


def wanted(home, **variables):
    """Return the desired state for these variables."""
    key = (home, repr(sorted(variables.items())))
    if key not in _DESIRED:
        _DESIRED[key] = desired.of(factory.cluster(home, **variables))
    return _DESIRED[key]


class Model:
    """A model of a cluster that starts in one desired state and is changed by actions."""

    def __init__(self, first, leader="pg1"):
        self.clock, self.topology = count(1), first.topology
        self.leader, self.reloaded = leader, {}
        self.files, self.containers, self.written, self.values = {}, {}, {}, {}
        self.shared, self.environment = first.shared, first.environment
        self._everything(first)

    @property
    def synchronous(self):
        """The other node of the preferred datacentre."""
        return "pg2" if self.leader == "pg1" else "pg1"

    def observe(self):
        """Return the model's observed state."""
        roles = {self.leader: "leader", self.synchronous: "sync_standby"}
        members = [
            Member(n, roles.get(n, "replica"), "running" if n == self.leader else "streaming", 1, 0)
            for n in self.topology.pg
        ]
        etcd = [EtcdMember(n, healthy=True, leader=n == "etcd1") for n in self.topology.etcd]
        words = dict.fromkeys(self.topology.container_names, "healthy")
        return Observed(
            Status(self.topology, "ca", members, etcd, words),
            dict(self.containers),
            dict(self.files),
            {node: self._server(node) for node in self.topology.pg},
            self.shared,
            record=Record({}, [], dict(self.reloaded), self.environment),
            environment=self.environment,
        )

    def do(self, action, goal):
        """Apply one action; AssertionError when a standby would stop replaying."""
        node, self.environment = action.target, goal.environment
        if action.kind is Kind.REPLACE_ALL:
            self.shared = goal.shared
            self._everything(goal)
        elif action.kind is Kind.DELIVER:
            self._deliver(node, goal)
        elif action.kind is Kind.CONFIGURE:
            self.shared = goal.shared
        elif action.kind is Kind.RELOAD:
            self.reloaded |= {f"{node}/{p}": self.files[node][p].ctime for p in action.files}
            if node in self.topology.pg:
                self.values[node] |= {
                    n: v for n, v in self._asked(node).items() if n not in AT_START
                }
        else:
            self._restart(action, goal)
        primary = self.values[self.leader]
        assert all(int(v[n]) >= int(primary[n]) for v in self.values.values() for n in MATCHED)

    def _restart(self, action, goal):
        node = action.target
        if action.kind is Kind.SWITCHOVER:
            assert node == self.leader
            self.leader = self.synchronous
            self._boot(node)
        elif action.kind is Kind.RESTART_PRIMARY:
            self._boot(node)
        else:
            assert not {self.leader, f"{self.leader}-gw", f"{self.leader}-net"} & {
                *action.containers
            }
            for name in action.containers:
                self._start(name, goal)

    def _everything(self, goal):
        self.values = {}
        for name in goal.files:
            self._deliver(name, goal)
        for name in self.topology.container_names:
            self._start(name, goal)

    def _deliver(self, name, goal):
        there, now = self.files.get(name, {}), next(self.clock)
        self.files[name] = {
            path: there[path]
            if path in there and there[path].sha256 == sha
            else Delivered(sha, now)
            for path, sha in goal.files[name].items()
        }
        self.written[name] = goal.parameters

    def _start(self, name, goal):
        image = f"citadelle/pod:{goal.environment['IMAGE_TAG_POD']}"
        marks = goal.startup[name], goal.definitions[name]
        self.containers[name] = Instance(*marks, image, next(self.clock))
        if name in self.topology.pg:
            self._boot(name)

    def _asked(self, node):
        shared = {n: str(v) for n, v in self.shared["postgresql"]["parameters"].items()}
        return DEFAULTS | self.written[node] | shared

    def _boot(self, node):
        """Patroni starts a standby with no less than its primary has."""
        values = self._asked(node)
        if node != self.leader and self.leader in self.values:
            values |= {n: max(values[n], self.values[self.leader][n], key=int) for n in MATCHED}
        self.values[node] = values

    def _server(self, node):
        asked = self._asked(node)
        settings = {
            name: Setting(value, value, name in AT_START, from_file=value != DEFAULTS.get(name))
            for name, value in self.values[node].items()
        }
        for name in AT_START:
            settings[name] = replace(settings[name], pending=asked[name] != settings[name].raw)
        return Server(self.written[node], settings)
