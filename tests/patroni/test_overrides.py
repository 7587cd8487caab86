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
