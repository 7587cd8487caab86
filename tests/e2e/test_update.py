"""Test how `update` detects new packages, with the apt of the cluster's image and no mirror."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from testinfra.host import Host

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.deploy.images import packages
from citadelle.deploy.images.packages import Package, Update
from citadelle.model.cluster import Cluster
from tests.conftest import Containers

LATER = "99:1"
# An archive of one package, that apt reads as Debian's own of security.
DEPOT = r"""
mkdir /depot && cd /depot
printf 'Package: %s\nVersion: {later}\nArchitecture: amd64\nFilename: a\nSize: 1\nSHA256: %064d\n' \
  openssl 0 > Packages
sum=$(sha256sum Packages | cut -d ' ' -f 1) && size=$(wc -c < Packages)
printf 'Label: Debian-Security\nSHA256:\n %s %s Packages\n' "$sum" "$size" > Release
rm -f /etc/apt/sources.list.d/* && echo 'deb [trusted=yes] file:/depot ./' > /etc/apt/sources.list
"""
OPENSSL = Package("deb", "openssl", "3.5.9-1~deb13u1", "amd64", "openssl")
CURL = Package("deb", "curl", "8.14.1-2+deb13u6", "amd64", "curl")


@pytest.fixture(scope="module")
def judge(cluster: Cluster) -> Iterator[str]:
    """The image that asks apt, with an archive of its own."""
    name = f"{cluster.name}-essai/depot:1"
    order = json.dumps(["sh", "-euc", DEPOT.replace("{later}", LATER)])
    text = f"FROM {images.name(cluster.topology, 'etcd')}\nUSER 0\nRUN {order}\n"
    engine.cli.docker("build", f"--tag={name}", "-", stdin=text.encode())
    yield name
    engine.cli.docker("image", "rm", name)


def test_correction_is_seen(judge: str) -> None:
    """The later version, where it comes from, and nothing about what has none."""
    found = packages.find_updates(judge, [OPENSSL, CURL]).updates

    assert found == {Update("openssl", OPENSSL.version, LATER, security=True)}


def test_latest_version_is_silent(judge: str) -> None:
    """After the update."""
    held = Package("deb", "openssl", LATER, "amd64", "openssl")

    assert packages.find_updates(judge, [held, CURL]).updates == set()


def test_missing_archive_is_no_good_news(judge: str) -> None:
    """Apt itself would end well without it, and find nothing newer."""
    name = judge.replace(":1", ":2")
    text = f"FROM {judge}\nUSER 0\nRUN rm -r /depot\n"
    engine.cli.docker("build", f"--tag={name}", "-", stdin=text.encode())
    try:
        with pytest.raises(CitadelleError, match="n'ont pas répondu"):
            packages.find_updates(name, [OPENSSL])
    finally:
        engine.cli.docker("image", "rm", name)


@pytest.mark.parametrize(("node", "package"), [("pg1", "postgresql-17"), ("etcd1", "etcd-server")])
def test_packages_are_on_record(
    cluster: Cluster, container: Containers, node: str, package: str
) -> None:
    """What runs can be told by the name of its image, later too."""
    host: Host = container(node)
    tag = str(
        engine.api.inspect("container", cluster.topology.container(node))[0]["Config"]["Image"]
    )
    rows = (cluster.home.packages / f"{tag.rpartition(':')[2]}.tsv").read_text().splitlines()
    stage = node.rstrip("0123456789")

    assert f"{stage}\tdeb\t{package}\t{host.package(package).version}" in "\n".join(rows)
