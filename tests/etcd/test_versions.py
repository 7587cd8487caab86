"""Test that the corruption checks and the cluster version can be read from the real members."""

import pytest

from citadelle.apply.components import etcd_version
from citadelle.deploy import compose
from citadelle.observe import etcd_checks
from tests.target import ETCD


@pytest.mark.parametrize("node", ETCD)
def test_corruption_checks_are_on(cluster, node):
    assert etcd_checks.disabled(cluster, node, lines=0) == []


def test_members_and_their_data_have_the_version_of_the_image(cluster):
    version = etcd_version._of_image(compose.image(cluster, "etcd"))

    assert version >= (3, 5)
    assert etcd_version._running(cluster) == etcd_version._stored(cluster) == version
