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
from citadelle.deploy.images import availability, debian, image_build, indexes, naming
from citadelle.model.cluster import Cluster
from tests.unit import factory

TOPOLOGY = factory.topology()
EARLIER, LATER = "20261101-0800", "20261201-0800"


@pytest.fixture(autouse=True)
def edition(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a temporary edition file, so that this checkout's own is left alone."""
    path = tmp_path / "build" / "edition"
    monkeypatch.setattr(naming, "EDITION", path)
    monkeypatch.setattr(image_build, "CONTEXT", tmp_path / "images")
    monkeypatch.setattr(image_build, "WHEELS", tmp_path / "wheels")
    monkeypatch.setattr(availability, "VERIFIED_FILE", tmp_path / "verifiees.json")
    monkeypatch.setattr(debian, "identity", lambda _: "base@sha256:1")
    monkeypatch.setattr(engine.api, "inspect", lambda *_, **__: [{}])  # no name is taken
    return path


def cluster_images(edition: str, stages: tuple[str, ...] = images.STAGES) -> set[str]:
    """Return the names of this cluster's images of an edition."""
    return {images.name(TOPOLOGY, stage, edition) for stage in stages}


def bundle_images(edition: str) -> set[str]:
    """Return the names of a bundle's images of an edition."""
    return {images.bundle_name(stage, edition) for stage in images.STAGES}


def set_edition(edition: Path, text: str) -> None:
    """Write the edition in force."""
    edition.parent.mkdir(exist_ok=True)
    edition.write_text(text)


def test_edition_is_part_of_the_tag(edition: Path) -> None:
    """Images with different packages must not share a name."""
    before = images.tag(TOPOLOGY)
    set_edition(edition, LATER)

    assert images.tag(TOPOLOGY) == f"{before}-{LATER}"


@pytest.mark.parametrize(
    ("current", "present", "expected"),
    [
        ("", set(), ""),
        (EARLIER, set(), EARLIER),
        # Another checkout has updated, or a bundle has brought it.
        ("", cluster_images(LATER), LATER),
        (EARLIER, bundle_images(LATER), LATER),
        (LATER, cluster_images(LATER) | bundle_images(EARLIER), LATER),
        # An update is in progress, or was interrupted.
        (EARLIER, cluster_images(LATER, images.STAGES[:-1]), EARLIER),
        # An older edition is chosen only if a bundle brought it and nothing else is there.
        (LATER, cluster_images(EARLIER), LATER),
        (LATER, bundle_images(EARLIER), EARLIER),
        (LATER, bundle_images(""), ""),
        # These images were built from other sources.
        ("", {name.replace(":", ":0") for name in cluster_images(LATER)}, ""),
    ],
)
@pytest.mark.lengthy
def test_latest_complete_edition_is_chosen(
    edition: Path,
    monkeypatch: pytest.MonkeyPatch,
    current: str,
    present: set[str],
    expected: str,
) -> None:
    """The latest edition that has all of its images is chosen."""
    set_edition(edition, current)
    noted = {name: "sha256:1" for name in present if name.startswith("citadelle-airgap/")}
    availability.VERIFIED_FILE.write_text(json.dumps(noted))
    monkeypatch.setattr(availability, "known", lambda *_: present)

    assert images.latest_edition(TOPOLOGY) == expected
    whole = [one for one in (cluster_images(expected), bundle_images(expected)) if one <= present]
    assert set(images.ready(TOPOLOGY).values()) == (whole[0] if whole else set())


def test_new_images_are_in_force_at_the_end(
    edition: Path, monkeypatch: pytest.MonkeyPatch, certified_cluster: Cluster
) -> None:
    """Each image is built with a new edition, which bypasses the builder's cache."""
    built: list[str] = []
    monkeypatch.setattr(debian, "base_image", lambda *_: "base")
    monkeypatch.setattr(image_build, "_wheels", lambda *_: image_build.WHEELS.mkdir())
    monkeypatch.setattr(availability, "known", lambda *_: set())
    monkeypatch.setattr(indexes, "read", lambda _: [])
    monkeypatch.setattr(engine.cli, "docker", lambda *argv, **_: built.append(" ".join(argv) + " "))
    image_build.renew(certified_cluster, Steps())
    new = edition.read_text()

    assert new > LATER
    assert sum(f"-{new} " in one for one in built) == len(images.needed(TOPOLOGY))
    assert all(f"EDITION={new} " in one for one in built)


@pytest.mark.parametrize("mirror_answers", [True, False])
def test_build_says_once_that_its_indexes_could_not_be_dated(
    edition, monkeypatch, certified_cluster, capsys, mirror_answers
):
    """Without the dates, the warning about an expired index cannot be given."""

    def read(_image):
        if not mirror_answers:
            raise CitadelleError("aucune route")
        return []

    monkeypatch.setattr(debian, "base_image", lambda *_: "base")
    monkeypatch.setattr(image_build, "_wheels", lambda *_: image_build.WHEELS.mkdir())
    monkeypatch.setattr(availability, "known", lambda *_: set())
    monkeypatch.setattr(indexes, "read", read)
    monkeypatch.setattr(engine.cli, "docker", lambda *_, **__: "")
    image_build.renew(certified_cluster, Steps())

    assert capsys.readouterr().out.count(image_build.UNDATED) == (0 if mirror_answers else 1)


def test_failed_build_changes_nothing(
    edition: Path, monkeypatch: pytest.MonkeyPatch, certified_cluster: Cluster
) -> None:
    """The current edition stays in force until every new image is built."""
    set_edition(edition, EARLIER)
    built: list[str] = []

    def docker(*argv: str, **_: object) -> str:
        if "--target=tools" in argv:
            raise CitadelleError("miroir coupé")
        built.extend(one for one in argv if one.startswith("--tag="))
        return ""

    monkeypatch.setattr(debian, "base_image", lambda *_: "base")
    monkeypatch.setattr(image_build, "_wheels", lambda *_: image_build.WHEELS.mkdir())
    monkeypatch.setattr(availability, "known", lambda *_: set())
    monkeypatch.setattr(engine.cli, "docker", docker)
    with pytest.raises(CitadelleError, match="miroir"):
        image_build.renew(certified_cluster, Steps())

    assert edition.read_text() == EARLIER
    assert not any(one.endswith(EARLIER) for one in built)


def test_images_of_earlier_bundles(monkeypatch: pytest.MonkeyPatch) -> None:
    """Our images were made from these, and those that the last bundle also has are excluded."""
    kept, gone = images.bundle_name("pod", LATER), images.bundle_name("pod", EARLIER)
    monkeypatch.setattr(engine.images, "get", lambda _: Image("sha256:3", {"bundle": "sha256:1"}))
    listing = {kept: "sha256:1", gone: "sha256:1", "autre:1": "sha256:2"}
    monkeypatch.setattr(engine.images, "identifiers", lambda: listing)
    availability.VERIFIED_FILE.write_text(json.dumps({kept: "sha256:1"}))

    assert images.earlier_bundle_images(["citadelle/pod:vieux"]) == [gone]


@pytest.mark.parametrize(
    ("age", "stages", "resumed"),
    [
        (timedelta(minutes=20), images.STAGES[:3], True),
        # Debian may have published newer packages since.
        (timedelta(hours=12), images.STAGES[:3], False),
        # This edition is complete, so there is nothing to resume.
        (timedelta(minutes=20), images.STAGES, False),
    ],
)
def test_interrupted_build_goes_on(
    monkeypatch: pytest.MonkeyPatch, age: timedelta, stages: tuple[str, ...], resumed: bool
) -> None:
    """The images that are already built took minutes to make."""
    begun = f"{datetime.now(UTC) - age:%Y%m%d-%H%M}"
    monkeypatch.setattr(availability, "known", lambda *_: cluster_images(begun, stages))

    assert (image_build._new_edition(TOPOLOGY) == begun) is resumed


@pytest.mark.parametrize(
    ("changed", "bundle", "expected"),
    [(False, False, LATER), (True, False, LATER), (False, True, LATER), (True, True, EARLIER)],
)
def test_running_edition_is_kept_unless_only_a_bundle_has_the_new_image(changed, bundle, expected):
    """Another workstation has updated, and this one may have newer sources for one image."""
    running = cluster_images(LATER, ("pod", "pg"))
    if changed:
        running.add(f"citadelle/watch:0123456789ab-{LATER}")
    if bundle:
        availability.VERIFIED_FILE.write_text(json.dumps(dict.fromkeys(bundle_images(EARLIER), "")))

    assert images.latest_edition(TOPOLOGY, running, running) == expected
