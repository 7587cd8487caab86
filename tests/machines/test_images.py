"""Test that images are sent once to the machines that need them, without a registry."""

from __future__ import annotations

import io
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.deploy.images import shipping
from citadelle.model.topology.inventory import LocatedName, Machine

NAME = "citadelle-essai/image:1"


@pytest.fixture
def image(machines: list[Machine]) -> Iterator[str]:
    """A local image that exists in no registry."""
    import_image("une")
    yield NAME
    engine.cli.docker("image", "rm", NAME)
    engine.cli.docker("image", "rm", *(LocatedName(NAME, machine) for machine in machines[:2]))


def import_image(label: str) -> None:
    """Create a one-layer image with this label, under the test's image name."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        tar.addfile(tarfile.TarInfo("vide"))
    engine.cli.docker("import", f"--change=LABEL essai={label}", "-", NAME, stdin=layer.getvalue())


def test_sent_once(machines: list[Machine], image: str, tmp_path: Path) -> None:
    """An image is sent only to the machines that lack it or have another under its name."""

    def sent() -> list[str]:
        steps = Steps()
        shipping.ship({machine: [image] for machine in machines[:2]}, tmp_path, steps)
        return [title.partition(" (")[0] for title, _ in steps.durations]

    assert sent() == ["Images pour srv1, srv2", "Envoi à srv1, srv2"]
    assert sent() == []

    engine.cli.docker("image", "rm", LocatedName(image, machines[0]))
    assert sent() == ["Images pour srv1", "Envoi à srv1"]

    import_image("autre")
    assert sent() == ["Images pour srv1, srv2", "Envoi à srv1, srv2"]
    for machine in machines[:2]:
        (found,) = engine.api.inspect("image", LocatedName(image, machine))
        assert found["Config"]["Labels"] == {"essai": "autre"}
