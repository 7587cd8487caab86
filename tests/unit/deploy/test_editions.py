"""Test image editions, which date the refresh of Debian's packages, and which one is in force."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.clients.engine.images import Image
from citadelle.deploy import images
from citadelle.deploy.images import debian, image_build, indexes
from citadelle.model.cluster import Cluster
from tests.unit import factory

TOPOLOGY = factory.topology()
EARLIER, LATER = "20261101-0800", "20261201-0800"


@pytest.fixture(autouse=True)
def edition(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return where the edition in force is written; this checkout's own is left alone."""
    path = tmp_path / "build" / "edition"
    monkeypatch.setattr(images, "EDITION", path)
    monkeypatch.setattr(image_build, "CONTEXT", tmp_path / "images")
    monkeypatch.setattr(image_build, "WHEELS", tmp_path / "wheels")
    monkeypatch.setattr(images, "VERIFIED_FILE", tmp_path / "verifiees.json")
    monkeypatch.setattr(debian, "identity", lambda _: "base@sha256:1")
    monkeypatch.setattr(engine.api, "inspect", lambda *_, **__: [{}])  # no name is taken
    return path


def own(edition: str, stages: tuple[str, ...] = images.STAGES) -> set[str]:
    """Return the names of this cluster's images of an edition."""
    return {images.name(TOPOLOGY, stage, edition) for stage in stages}


def brought(edition: str) -> set[str]:
    """Return the names of a bundle's images of an edition."""
    return {images.bundle_name(stage, edition) for stage in images.STAGES}


def in_force(edition: Path, text: str) -> None:
    """Write the edition in force."""
    edition.parent.mkdir(exist_ok=True)
    edition.write_text(text)


def test_edition_is_part_of_the_tag(edition: Path) -> None:
    """Other packages, another name: one does not pass for the other."""
    before = images.tag(TOPOLOGY)
    in_force(edition, LATER)

    assert images.tag(TOPOLOGY) == f"{before}-{LATER}"


@pytest.mark.parametrize(
    ("current", "present", "expected"),
    [
        ("", set(), ""),
        (EARLIER, set(), EARLIER),
        # Another checkout has updated, or a bundle has brought it.
        ("", own(LATER), LATER),
        (EARLIER, brought(LATER), LATER),
        (LATER, own(LATER) | brought(EARLIER), LATER),
        # An update that is under way, or was interrupted.
        (EARLIER, own(LATER, images.STAGES[:-1]), EARLIER),
        # Never back to older packages that happen to be there, unless nothing else can be had.
        (LATER, own(EARLIER), LATER),
        (LATER, brought(EARLIER), EARLIER),
        (LATER, brought(""), ""),
        # Of other files of docker/.
        ("", {name.replace(":", ":0") for name in own(LATER)}, ""),
    ],
)
@pytest.mark.lengthy
def test_edition_to_go_by(
    edition: Path,
    monkeypatch: pytest.MonkeyPatch,
    current: str,
    present: set[str],
    expected: str,
) -> None:
    """The latest of which every image is there."""
    in_force(edition, current)
    noted = {name: "sha256:1" for name in present if name.startswith("citadelle-airgap/")}
    images.VERIFIED_FILE.write_text(json.dumps(noted))
    monkeypatch.setattr(images, "known", lambda *_: present)

    assert images.latest_edition(TOPOLOGY) == expected
    whole = [one for one in (own(expected), brought(expected)) if one <= present]
    assert set(images.ready(TOPOLOGY).values()) == (whole[0] if whole else set())


def test_new_images_are_in_force_at_the_end(
    edition: Path, monkeypatch: pytest.MonkeyPatch, ready: Cluster
) -> None:
    """Each was built for an edition that no cache knows."""
    built: list[str] = []
    monkeypatch.setattr(debian, "base_image", lambda *_: "base")
    monkeypatch.setattr(image_build, "_wheels", lambda *_: image_build.WHEELS.mkdir())
    monkeypatch.setattr(images, "known", lambda *_: set())
    monkeypatch.setattr(indexes, "read", lambda _: [])
    monkeypatch.setattr(engine.cli, "docker", lambda *argv, **_: built.append(" ".join(argv) + " "))
    image_build.renew(ready, Steps())
    new = edition.read_text()

    assert new > LATER
    assert sum(f"-{new} " in one for one in built) == len(images.STAGES)
    assert all(f"EDITION={new} " in one for one in built)


def test_failed_build_changes_nothing(
    edition: Path, monkeypatch: pytest.MonkeyPatch, ready: Cluster
) -> None:
    """The images in force stay so until the last of the new ones is there."""
    in_force(edition, EARLIER)
    built: list[str] = []

    def docker(*argv: str, **_: object) -> str:
        if "--target=tools" in argv:
            raise CitadelleError("miroir coupé")
        built.extend(one for one in argv if one.startswith("--tag="))
        return ""

    monkeypatch.setattr(debian, "base_image", lambda *_: "base")
    monkeypatch.setattr(image_build, "_wheels", lambda *_: image_build.WHEELS.mkdir())
    monkeypatch.setattr(images, "known", lambda *_: set())
    monkeypatch.setattr(engine.cli, "docker", docker)
    with pytest.raises(CitadelleError, match="miroir"):
        image_build.renew(ready, Steps())

    assert edition.read_text() == EARLIER
    assert not any(one.endswith(EARLIER) for one in built)


def test_images_of_earlier_bundles(monkeypatch: pytest.MonkeyPatch) -> None:
    """Those that ours were made from; not what the last bundle has brought again."""
    kept, gone = images.bundle_name("pod", LATER), images.bundle_name("pod", EARLIER)
    monkeypatch.setattr(engine.images, "get", lambda _: Image("sha256:3", {"bundle": "sha256:1"}))
    listing = {kept: "sha256:1", gone: "sha256:1", "autre:1": "sha256:2"}
    monkeypatch.setattr(engine.images, "identifiers", lambda: listing)
    images.VERIFIED_FILE.write_text(json.dumps({kept: "sha256:1"}))

    assert images.earlier_bundle_images(["citadelle/pod:vieux"]) == [gone]


@pytest.mark.parametrize(
    ("age", "stages", "resumed"),
    [
        (timedelta(minutes=20), images.STAGES[:3], True),
        # Debian has moved on since.
        (timedelta(hours=12), images.STAGES[:3], False),
        # Complete, and yet there is something newer.
        (timedelta(minutes=20), images.STAGES, False),
    ],
)
def test_interrupted_build_goes_on(
    monkeypatch: pytest.MonkeyPatch, age: timedelta, stages: tuple[str, ...], resumed: bool
) -> None:
    """Minutes were spent on what is there."""
    begun = f"{datetime.now(UTC) - age:%Y%m%d-%H%M}"
    monkeypatch.setattr(images, "known", lambda *_: own(begun, stages))

    assert (image_build._new_edition(TOPOLOGY) == begun) is resumed
