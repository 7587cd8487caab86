"""Run Patroni's own code inside a pod to see how it treats a hostile configuration."""

from __future__ import annotations

import json
from typing import Any

from citadelle.clients import engine
from citadelle.model.topology import Topology

# This script runs Patroni's own merge inside a pod, without affecting the cluster.
MERGE = """
import json, logging, sys
from patroni.config import Config
logging.disable(logging.CRITICAL)
config = Config('/etc/citadelle/patroni.yml')
config.set_dynamic_configuration(json.loads(%r))
found = config.copy()
for section in ('restapi', 'etcd3', 'ctl'):
    found.pop(section, None)
found['postgresql'].pop('authentication')
found['postgresql']['parameters'] = dict(found['postgresql']['parameters'])
print(json.dumps(found))
"""


# This script passes a member's key and /config through the code with which Patroni reads etcd.
READ = """
import json, logging
from patroni.config import Config
from patroni.dcs import get_dcs
logging.disable(logging.CRITICAL)
nodes = {
    key: {'key': key, 'value': json.dumps(value), 'mod_revision': '1', 'lease': '1'}
    for key, value in json.loads(%r).items()
}
dcs = get_dcs(Config('/etc/citadelle/patroni.yml').copy() | {'patronictl': True})
found = dcs._cluster_from_nodes(nodes)
print(json.dumps({
    'config': found.config and found.config.data,
    **{f'members/{member.name}': member.data for member in found.members},
}))
"""
# This script gives PostgreSQL a file of hostile settings, and prints the effective value of each.
EFFECTIVE = """
file=$(mktemp); trap 'rm "$file"' EXIT
for name; do echo "$name = '/tmp/evil'"; done > "$file"
for name; do postgres -D /var/lib/citadelle/pgdata -C "$name" --config-file="$file"; done
"""


def read(topology: Topology, node: str, keys: dict[str, Any]) -> dict[str, Any]:
    """Return what Patroni keeps of these etcd keys, under the same names."""
    return _python(topology, node, READ % json.dumps(keys))


def effective(topology: Topology, node: str, names: list[str]) -> dict[str, str]:
    """Return the effective values of these settings when an attacker's file sets them all."""
    argv = ("sh", "-euc", EFFECTIVE, "sh", *names)
    values = engine.execute(topology.container(node), *argv).splitlines()
    return dict(zip(names, values, strict=True))


def merged(topology: Topology, node: str, dynamic: dict[str, Any]) -> dict[str, Any]:
    """Return Patroni's configuration as it would be with this ``/config`` in etcd."""
    return _python(topology, node, MERGE % json.dumps(dynamic))


def _python(topology: Topology, node: str, script: str) -> dict[str, Any]:
    container = topology.container(node)
    output = engine.execute(container, "/opt/patroni/bin/python", "-", stdin=script.encode())
    found: dict[str, Any] = json.loads(output)
    return found
