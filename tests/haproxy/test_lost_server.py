"""Test the poolers' backends in a separate HAProxy, whose server is lost during a connection."""

import re

import pytest

from citadelle.clients import engine
from tests.confined import Confined
from tests.probes.containers import image_of

pytestmark = pytest.mark.ci

# No time-out of HAProxy is short enough to close the session in place of the shutdown.
FILE = """
global
    stats socket /tmp/socket level admin
defaults
    mode tcp
    timeout connect 5m
    timeout client 5m
    timeout server 5m
frontend poolers
    bind 127.0.0.1:5000
    default_backend pool
backend pool
{settings}
    server silent 127.0.0.1:6000
"""
# A listener whose queue is full drops every new connection, as a machine without power does.
POOLER = r"""
use IO::Select;
use IO::Socket::INET;
alarm 60;
sub ask { return `echo "$_[0]" | socat - /tmp/socket` }
sub sessions { return scalar grep { /srv=silent/ } ask('show sess') }

my $listener = IO::Socket::INET->new(LocalAddr => '127.0.0.1:6000', Listen => 1) or die $!;
my @queue = map { IO::Socket::INET->new(PeerAddr => '127.0.0.1:6000', Blocking => 0) } 1 .. 5;
my $pooler = IO::Socket::INET->new('127.0.0.1:5000') or die $!;
syswrite $pooler, 'hello';
select undef, undef, undef, 0.1 until sessions();

ask('set server pool/silent state maint');
print IO::Select->new($pooler)->can_read(10) ? 'closed' : 'open', ' ', sessions();
"""
SCRIPT = 'cat > /tmp/file; haproxy -D -f /tmp/file; exec perl -e "$0"'


def test_session_that_is_still_connecting_ends_with_its_server(cluster, service):
    """HAProxy 3.0 keeps such a session for ever, unless a filter reads its request."""
    node = cluster.haproxy[0]
    balancer = cluster.topology.container(node)
    text = engine.execute(balancer, "cat", "/etc/citadelle/haproxy.cfg")
    backend = text.partition(f"\nbackend {service}_pool\n")[2].partition("\nbackend ")[0]
    settings = re.findall(r"^ +(?!server |#)\S.*", backend, re.M)
    file = FILE.format(settings="\n".join(settings))
    apart = Confined(image_of(cluster.topology, node), options=["--tmpfs=/tmp:mode=1777"])

    said = apart.run("sh", "-euc", SCRIPT, POOLER, stdin=file.encode())

    assert said.split() == ["closed", "0"]
