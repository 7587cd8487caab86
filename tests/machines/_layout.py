"""Edit machines.yml as an operator does, whatever servers the earlier tests have replaced."""

import yaml

from citadelle.model.cluster import Cluster
from tests.machines._cluster import write_machines


class Layout:
    """The file's content; each change writes it and returns the reloaded cluster."""

    def __init__(self, lab, home):
        self.lab, self.cluster = lab, Cluster.load(home)
        self.content = yaml.safe_load(home.machines.read_text())

    def server_of(self, node):
        return self.cluster.topology.machine(node).name

    def spare(self):
        """Return a server that has no node."""
        used = {self.server_of(node) for node in self.cluster.topology.nodes}
        return next(name for name in self.lab.hosts if name not in used)

    def declare(self, server, datacenter):
        address = str(self.lab.hosts[server].address)
        row = {"ssh": server, "address": address, "datacenter": datacenter, "nodes": {}}
        self.content["machines"][server] = row
        return self._write()

    def add(self, server, node):
        self.content["machines"][server]["nodes"][node] = {}
        return self._write()

    def give(self, server, *nodes):
        machines = self.content["machines"]
        for node in nodes:
            machines[server]["nodes"][node] = machines[self.server_of(node)]["nodes"].pop(node)
        return self._write()

    def replace(self, old, new):
        """Give a server's nodes to another, and leave the first out of the file."""
        machines = self.content["machines"]
        machines[new]["nodes"] |= machines.pop(old)["nodes"]
        return self._write()

    def _write(self):
        self.cluster = write_machines(self.cluster, yaml.safe_dump(self.content, sort_keys=False))
        return self.cluster
