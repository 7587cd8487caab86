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
from tests.probes.containers import Containers

pytestmark = pytest.mark.disposable(reason="They build images beside those of the default nodes.")

LATER = "99:1"
# This script builds a one-package archive that apt takes for Debian's security archive.
# The packages have the architecture "all", which apt accepts on any processor.
DEPOT = r"""
mkdir /depot && cd /depot
printf 'Package: %s\nVersion: {later}\nArchitecture: all\nFilename: a\nSize: 1\nSHA256: %064d\n' \
  openssl 0 > Packages
sum=$(sha256sum Packages | cut -d ' ' -f 1) && size=$(wc -c < Packages)
printf 'Label: Debian-Security\nSHA256:\n %s %s Packages\n' "$sum" "$size" > Release
rm -f /etc/apt/sources.list.d/* && echo 'deb [trusted=yes] file:/depot ./' > /etc/apt/sources.list
"""
OPENSSL = Package("deb", "openssl", "3.5.9-1~deb13u1", "all", "openssl")
CURL = Package("deb", "curl", "8.14.1-2+deb13u6", "all", "curl")


@pytest.fixture(scope="module")
def apt_image(cluster: Cluster) -> Iterator[str]:
    """An image whose apt reads only the test archive."""
    name = f"{cluster.name}-essai/depot:1"
    order = json.dumps(["sh", "-euc", DEPOT.replace("{later}", LATER)])
    text = f"FROM {images.name(cluster.topology, 'etcd')}\nUSER 0\nRUN {order}\n"
    engine.cli.docker("build", f"--tag={name}", "-", stdin=text.encode())
    yield name
    engine.cli.docker("image", "rm", name)


def test_security_update_is_found_only_for_its_package(apt_image: str) -> None:
    found = packages.find_updates(apt_image, [OPENSSL, CURL]).updates

    assert found == {Update("openssl", OPENSSL.version, LATER, security=True)}


def test_up_to_date_package_is_not_reported(apt_image: str) -> None:
    held = Package("deb", "openssl", LATER, "all", "openssl")

    assert packages.find_updates(apt_image, [held, CURL]).updates == set()


def test_missing_archive_is_an_error(apt_image: str) -> None:
    """By itself, apt would succeed without the archive and find no update."""
    name = apt_image.replace(":1", ":2")
    text = f"FROM {apt_image}\nUSER 0\nRUN rm -r /depot\n"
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
    """The record is named after the image's tag, so the versions can be looked up later."""
    host: Host = container(node)
    tag = str(
        engine.api.inspect("container", cluster.topology.container("pg1"))[0]["Config"]["Image"]
    )
    rows = (cluster.home.packages / f"{tag.rpartition(':')[2]}.tsv").read_text().splitlines()
    stage = node.rstrip("0123456789")

    assert f"{stage}\tdeb\t{package}\t{host.package(package).version}" in "\n".join(rows)
