"""Test docker/overrides against the Patroni version of the image."""

import re
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from tests.confined import Confined
from tests.probes.containers import image_of

pytestmark = pytest.mark.ci

CASES = Path(__file__).with_name("_overrides.py").read_text()
# This script runs the image build's import check on a copy of Patroni changed by sed.
CHANGED = """
cp -r /opt/patroni/lib/python3*/site-packages/patroni /tmp; cd /tmp; sed -i "$2" "patroni/$1"
python3 -c 'import patroni.api, patroni.dcs.etcd3'
"""
# This script promotes a standby that has asked for a walreceiver, before the postmaster starts it.
PROMOTED = """
import pathlib, signal, subprocess, unittest.mock
import patroni.api, psutil
from patroni.postgresql import Postgresql

def controldata():
    lines = subprocess.check_output(["pg_controldata", "/tmp/data"], text=True).splitlines()
    return dict(map(str.strip, line.split(":", 1)) for line in lines)

def read_log_until(text):
    next(line for line in standby.stderr if text in line)

subprocess.run(["initdb", "--no-sync", "/tmp/data"], check=True, capture_output=True)
pathlib.Path("/tmp/data/standby.signal").touch()
standby = psutil.Popen([
    "postgres.distrib", "-D/tmp/data", "-k/tmp", "--cluster-name=citadelle", "--lc-messages=C",
    "--primary-conninfo=host=/nonexistent", "--wal-retrieve-retry-interval=1h", "-d2",
], stderr=subprocess.PIPE, text=True)
read_log_until("waiting for WAL")
(startup,) = (child for child in standby.children() if "startup" in str(child.cmdline()))
standby.suspend()
startup.send_signal(signal.SIGHUP)
read_log_until("from archive to stream")
pathlib.Path("/tmp/data/promote").touch()
startup.send_signal(signal.SIGUSR2)
read_log_until("received promote request")
standby.resume()
server = unittest.mock.Mock(controldata=controldata, is_running=lambda: standby)
Postgresql._wait_promote(server, 30)
print(controldata()["Database cluster state"])
"""


@pytest.mark.parametrize("case", re.findall(r"def case_(\w+)", CASES))
def test_case(topology, case):
    """Each case runs in its own process, beside the node's Patroni."""
    argv = ("/opt/patroni/bin/python3", "-", case)

    assert (
        engine.execute(topology.container(topology.pg[0]), *argv, stdin=CASES.encode())
        == "passed\n"
    )


@pytest.mark.parametrize(
    ("file", "change", "said"),
    [
        ("dcs/etcd3.py", "s/def _cluster_from_nodes/def _parse/", "_cluster_from_nodes is gone"),
        ("dcs/etcd3.py", r"s/\._token/._ticket/g", "has no _token"),
        ("ha.py", "s/def is_healthiest_node(self/&, why/", "Ha.is_healthiest_node has changed"),
        ("postgresql/postmaster.py", "s/conn.poll(0.1)/conn.poll(1)/", "pg_ctl_start has changed"),
        ("postgresql/__init__.py", "s/STOP_POLLING_/STOP_/", "has no STOP_POLLING_INTERVAL"),
    ],
)
def test_another_patroni_is_refused(cluster, file, change, said):
    """The overrides refuse to load if a name is gone, or if a replaced function has changed."""
    image = Confined(image_of(cluster.topology, cluster.pg[0]), options=["--tmpfs=/tmp"])

    with pytest.raises(CitadelleError, match=said):
        image.run("sh", "-ec", CHANGED, "sh", file, change)


def test_promotion_does_not_wait_for_the_next_attempt_to_reconnect(cluster):
    """PostgreSQL alone would sleep for the rest of wal_retrieve_retry_interval, here an hour."""
    name = image_of(cluster.topology, cluster.pg[0])
    image = Confined(name, options=["--tmpfs=/tmp", "--user=postgres"])

    assert image.run("/opt/patroni/bin/python3", "-c", PROMOTED).strip() == "in production"
