"""Test the cluster's primary check in a separate HAProxy, when two nodes claim to be primary."""

import re

import pytest

from citadelle.clients import engine
from tests.confined import Confined
from tests.probes.containers import image_of

NODE = """
frontend {name}
    bind 127.0.0.1:{port}
    http-request return status 200 content-type application/json string \
'{{"role": "primary", "timeline": {timeline}, "xlog": {{}}}}'
"""
FILE = """
global
    nbthread 4
    set-var proc.timeline int(0)
    stats socket /tmp/socket level admin
defaults
    mode http
    timeout connect 5s
    timeout client 5s
    timeout server 5s
{nodes}
backend check_rw
{checks}
    default-server check inter 100ms fall 1 rise 1
    server new 127.0.0.1:8001
    server old 127.0.0.1:8002
"""
# `await` returns once the named server is the only one that is up.
SCRIPT = """
cat > /tmp/file; haproxy -D -f /tmp/file
ask() { echo "$1" | socat - /tmp/socket; }
up() { ask 'show stat check_rw 4 -1' | awk -F, '$18 == "UP" { printf "%s ", $2 }'; }
await() { for _ in $(seq 200); do [ "$(up)" != "$1 " ] || break; sleep 0.1; done; up; echo; }
await new
ask 'shutdown frontend new' > /dev/null
await old
"""


@pytest.fixture
def served(cluster):
    """The server that is up while both nodes answer 200, then after the newer one has stopped."""
    node = cluster.haproxy[0]
    balancer = cluster.topology.container(node)
    text = engine.execute(balancer, "cat", "/etc/citadelle/haproxy.cfg")
    backend = text.partition("\nbackend check_rw\n")[2].partition("\nbackend ")[0]
    checks = "\n".join(re.findall(r"^ +(?:option httpchk|http-check) .*", backend, re.M))
    nodes = NODE.format(name="new", port=8001, timeline=10)
    nodes += NODE.format(name="old", port=8002, timeline=9)
    apart = Confined(image_of(cluster.topology, node), options=["--tmpfs=/tmp:mode=1777"])
    file = FILE.format(nodes=nodes, checks=checks)
    return apart.run("sh", "-euc", SCRIPT, stdin=file.encode()).split("\n")[:2]


def test_only_the_highest_timeline_serves_until_nobody_does(served):
    """A former primary that resumes still answers 200, so the highest timeline must win.

    The check must not remember it for ever, because timelines restart from 1 after `upgrade`.
    """
    assert served == ["new ", "old "]
