"""Test moving images between Docker's classic image store and containerd's.

These tests run after test_cluster.py, because an export removes the bundle's image names.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from citadelle.deploy import images
from citadelle.deploy.images import debian, shipping
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import HERE
from tests.engine import _bundles, _testing
from tests.engine._bundles import DIST, STATE, TARGET, invoke, said
from tests.machine import Machine

VERIFIED = f"{TARGET}/{images.VERIFIED_FILE.name}"


def run(machine: Machine, image: str, *argv: str) -> str:
    """Run a program of an image."""
    start = ("docker", "run", "--rm", "--network=none", f"--entrypoint={argv[0]}")
    return said(machine, *start, image, *argv[1:])


def test_image_is_known_again(sender: Cluster, machine: Machine, installed: str) -> None:
    """What decides whether a machine must be sent an image is the same in both stores."""
    here = images.name(sender.topology, "pod")
    form = "--format=[{{json .RootFS.Layers}}, {{json .Config.Labels}}]"
    there = said(machine, "docker", "image", "inspect", form, images.bundle_name("pod"))
    layers, labels = json.loads(there)

    assert shipping.contents(HERE, [here]) == {here: (tuple(layers), labels)}


def test_installed_again_changes_no_image(machine: Machine, installed: str) -> None:
    """The cluster would replace its containers otherwise."""
    _bundles.install(machine, installed)

    assert "du bundle" not in invoke(machine, "build")


def test_replaced_image_stays_for_its_containers(machine: Machine, installed: str) -> None:
    """A later bundle brings another image under the same name; commands still use the first."""
    listed = ("docker", "image", "ls", "--no-trunc", "--format={{.ID}}")
    first, name = said(machine, *listed, "citadelle/pod"), images.bundle_name("pod")
    _bundles.build(machine, name, f"FROM {name}\nLABEL fr.citadelle.essai=1")
    noted = json.loads(said(machine, "cat", VERIFIED)) | {name: said(machine, *listed, name)}
    said(machine, "sh", "-c", 'printf %s "$1" > "$2"', "sh", json.dumps(noted), VERIFIED)
    invoke(machine, "build")

    assert said(machine, *listed, "citadelle/pod") != first
    assert run(machine, first, "echo", "toujours là") == "toujours là"


@pytest.fixture(scope="module")
def returned(sender: Cluster, machine: Machine, installed: str) -> str:
    """A bundle made by containerd's store, with a layer that it has built, and so compressed."""
    for stage in images.STAGES:
        more = "\nUSER 0\nRUN echo retour > /retour" if stage == "pod" else ""
        name = images.name(sender.topology, stage)
        _bundles.build(machine, name, f"FROM {images.bundle_name(stage)}{more}")
    said(machine, "docker", "tag", images.bundle_name("base"), debian.base_image(sender.settings))
    return _bundles.export(sender, "retour", machine)


@pytest.fixture(params=["this machine's engine", "containerd"])
def empty(request: pytest.FixtureRequest, sender: Cluster) -> Iterator[Machine]:
    """Another machine, with an empty store of either kind."""
    place = DIST, STATE / "retour"
    newer = request.param == "containerd"
    found = _testing.machine(sender.settings, *place) if newer else Machine(*place)
    try:
        found.start_engine()
        yield found
    finally:
        found.stop()


def test_bundle_of_containerd_s_store_installs(returned: str, empty: Machine) -> None:
    """Every image is verified, and whole."""
    _bundles.install(empty, returned)

    assert len(json.loads(said(empty, "cat", VERIFIED))) == len(images.STAGES) + 1
    assert run(empty, images.bundle_name("pod"), "cat", "/retour") == "retour"
