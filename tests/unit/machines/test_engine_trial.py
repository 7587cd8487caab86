"""Test which image the trial of the engine runs."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy import images
from citadelle.machines import engine_trial
from tests.unit import factory


@pytest.mark.parametrize(("found", "runs"), [("sha256:verified", True), ("sha256:other", False)])
def test_only_the_verified_image_of_a_bundle_is_run(monkeypatch, tmp_path, found, runs):
    """The image is run by its ID, because its tag could move after the check."""
    tag, started = "citadelle-airgap/pod:1", []
    monkeypatch.setattr(images, "ready", lambda _: {"pod": tag})
    monkeypatch.setattr(images, "verified_ids", lambda: {tag: "sha256:verified"})
    monkeypatch.setattr(engine.images, "get", lambda _: Mock(id=found))
    monkeypatch.setattr(engine.system, "info", lambda: Mock(product=engine.system.DOCKER))
    monkeypatch.setattr(engine, "remove", Mock())
    monkeypatch.setattr(engine_trial, "owned", lambda *_: [])
    monkeypatch.setattr(engine_trial, "_try", lambda _cluster, image, _name: started.append(image))

    with nullcontext() if runs else pytest.raises(CitadelleError, match="n'est plus celle"):
        engine_trial.check(factory.cluster(Home(tmp_path)), Steps())

    assert started == ([found] if runs else [])
