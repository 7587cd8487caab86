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
from tests.engine._bundles import DIST, STATE, TARGET, check_output, invoke
from tests.machine import Machine

VERIFIED = f"{TARGET}/{images.VERIFIED_FILE.name}"


def run(machine: Machine, image: str, *argv: str) -> str:
    """Run a program in an image, and return its output."""
    start = ("docker", "run", "--rm", "--network=none", f"--entrypoint={argv[0]}")
    return check_output(machine, *start, image, *argv[1:])


def test_layers_and_labels_are_the_same_in_both_stores(
    sender: Cluster, machine: Machine, installed: str
) -> None:
    """They decide whether an image must be sent to a machine."""
    here = images.name(sender.topology, "pod")
    form = "--format=[{{json .RootFS.Layers}}, {{json .Config.Labels}}]"
    there = check_output(machine, "docker", "image", "inspect", form, images.bundle_name("pod"))
    layers, labels = json.loads(there)

    assert shipping.contents(HERE, [here]) == {here: (tuple(layers), labels)}


def test_installed_again_changes_no_image(machine: Machine, installed: str) -> None:
    """The cluster would replace its containers otherwise."""
    _bundles.install(machine, installed)

    assert "du bundle" not in invoke(machine, "build")


def test_replaced_image_stays_for_its_containers(machine: Machine, installed: str) -> None:
    """A later bundle brings another image under the same name; commands still use the first."""
    listed = ("docker", "image", "ls", "--no-trunc", "--format={{.ID}}")
    first, name = check_output(machine, *listed, "citadelle/pod"), images.bundle_name("pod")
    _bundles.build(machine, name, f"FROM {name}\nLABEL fr.citadelle.essai=1")
    noted = json.loads(check_output(machine, "cat", VERIFIED)) | {
        name: check_output(machine, *listed, name)
    }
    check_output(machine, "sh", "-c", 'printf %s "$1" > "$2"', "sh", json.dumps(noted), VERIFIED)
    invoke(machine, "build")

    assert check_output(machine, *listed, "citadelle/pod") != first
    assert run(machine, first, "echo", "toujours là") == "toujours là"


@pytest.fixture(scope="module")
def returned(sender: Cluster, machine: Machine, installed: str) -> str:
    """A bundle exported from containerd's store, with a layer that it built and compressed."""
    for stage in images.STAGES:
        more = "\nUSER 0\nRUN echo retour > /retour" if stage == "pod" else ""
        name = images.name(sender.topology, stage)
        _bundles.build(machine, name, f"FROM {images.bundle_name(stage)}{more}")
    check_output(
        machine, "docker", "tag", images.bundle_name("base"), debian.base_image(sender.settings)
    )
    return _bundles.export(sender, "retour", machine)


@pytest.fixture(params=["this machine's engine", "containerd"])
def empty_machine(request: pytest.FixtureRequest, sender: Cluster) -> Iterator[Machine]:
    """Another machine, with an empty store of either kind."""
    place = DIST, STATE / "retour"
    newer = request.param == "containerd"
    found = _testing.machine(sender.settings, *place) if newer else Machine(*place)
    try:
        found.start_engine()
        yield found
    finally:
        found.stop()


def test_bundle_of_containerd_s_store_installs(returned: str, empty_machine: Machine) -> None:
    _bundles.install(empty_machine, returned)

    assert len(json.loads(check_output(empty_machine, "cat", VERIFIED))) == len(images.STAGES) + 1
    assert run(empty_machine, images.bundle_name("pod"), "cat", "/retour") == "retour"
