"""Each image is built from the stages that it needs, and from no other."""

import re

import pytest

from citadelle.deploy import images
from citadelle.deploy.images.dockerfile import Dockerfile

RECIPE = Dockerfile((images.SOURCES / "Dockerfile").read_text())


@pytest.mark.parametrize("stage", images.STAGES)
def test_every_stage_that_is_named_is_there(stage):
    """Docker would look for a missing one in a registry."""
    text = RECIPE.only(stage)
    defined = re.findall(r"(?im)^FROM .* AS (\S+)", text)

    assert defined[-1] == stage
    assert {*re.findall(r"(?im)(?:^FROM |--from=)(\S+)", text)} == {"${BASE}", *defined[:-1]}
