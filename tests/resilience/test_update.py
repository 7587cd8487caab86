"""Test `invoke update` on a dedicated cluster under load, with Debian's current packages."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle import pki
from citadelle.apply.components import teardown
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.deploy import containers, images
from citadelle.deploy.images import image_build, packages
from citadelle.lab import sandbox
from citadelle.model.cluster import Cluster
from tests.resilience._clients import Seen, command, served_during

# This allows for building the images from a mirror, then replacing every node.
UPDATE_SECONDS = image_build.BUILD_SECONDS + 900
# The test images claim this version, which is older than any that Debian has.
OLDER = "0.1-1"
PACKAGES = {"haproxy": "haproxy", "pgbouncer": "pgbouncer"}
HOLD_BACK = """\
FROM {image}
USER 0
RUN sed -i '/^Package: {package}$/,/^$/ s/^Version: .*/Version: {version}/' /var/lib/dpkg/status
USER {user}
"""

# This is a variant because it rebuilds every image. tests/offline already runs `update`, and
# tests/compat replaces images under load.
pytestmark = [
    pytest.mark.disruptive,
    pytest.mark.slow,
    pytest.mark.variant,
    pytest.mark.own_cluster,
]


def hold_back(image: str, package: str) -> None:
    """Rebuild an image so that dpkg reports an older version of a package."""
    user = engine.api.inspect("image", image)[0]["Config"]["User"] or "0"
    text = HOLD_BACK.format(image=image, package=package, version=OLDER, user=user)
    engine.cli.docker("build", f"--tag={image}", "-", stdin=text.encode())


@pytest.fixture(scope="module")
def outdated() -> Iterator[Cluster]:
    """A cluster with two older packages; the checkout's edition is put back afterwards."""
    edition = images.current_edition()
    cluster = sandbox.prepare("update")
    try:
        image_build.build(cluster, Steps())
        for stage, package in PACKAGES.items():
            hold_back(images.name(cluster.topology, stage), package)
        sandbox.start(cluster)
        yield cluster
    finally:
        ca = pki.fingerprint(cluster.home)
        sandbox.remove(cluster.home)
        teardown.remove_images(cluster.name, ca)
        images.EDITION.write_text(edition)


def tags(cluster: Cluster) -> set[str]:
    """Return the tags of the images that the containers were made from."""
    found = containers.inspected(cluster).values()
    return {str(one.image).rpartition(":")[2] for one in found}


@pytest.fixture(scope="module")
def before(outdated: Cluster) -> set[str]:
    """The image tags before the update, which `update --check` must leave unchanged."""
    old = tags(outdated)
    told = command(outdated, UPDATE_SECONDS, "update", "--check")
    assert told.returncode == 1, told.stdout + told.stderr
    assert [p for p in PACKAGES.values() if f" {p} " not in told.stdout] == []
    assert tags(outdated) == old
    return old


@pytest.fixture(scope="module")
def seen(outdated: Cluster, before: set[str]) -> Seen:
    """Update everything while clients write and read through the poolers."""
    found = served_during(outdated, UPDATE_SECONDS, "update")
    print(found.done.stdout)
    return found


def test_every_machine_has_the_new_images(seen: Seen, outdated: Cluster, before: set[str]) -> None:
    """The new images also have the newer package."""
    assert seen.done.returncode == 0, seen.done.stdout + seen.done.stderr
    assert tags(outdated) <= {*images.tags(outdated.topology).values()}
    assert tags(outdated).isdisjoint(before)
    held = packages.installed(images.name(outdated.topology, "haproxy"))
    assert [p.version for p in held if p.name == "haproxy"] != [OLDER]


def test_clients_see_no_error(seen: Seen) -> None:
    """Operators postpone a security update that interrupts the service."""
    assert (seen.writers.errors, seen.readers.errors) == ((), ())
    assert (seen.writers.verdict.lost, seen.writers.verdict.phantom) == (0, 0)


def test_old_images_are_gone(seen: Seen, outdated: Cluster, before: set[str]) -> None:
    """Nothing uses them any more, and each set takes a gigabyte."""
    own = engine.names("image", cluster=outdated.name)

    assert [name for name in own if name.rpartition(":")[2] in before] == []


def test_nothing_is_left_to_update(seen: Seen, outdated: Cluster) -> None:
    """A scheduled check reports nothing afterwards, unless the mirror's index has expired."""
    told = command(outdated, UPDATE_SECONDS, "update", "--check")

    assert told.returncode == (2 if "expiré" in told.stdout else 0), told.stdout + told.stderr
    assert "à changer" not in told.stdout
