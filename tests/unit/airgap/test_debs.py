"""Test that a bundle holds the Debian packages that the project's own script installs."""

from __future__ import annotations

import re

import pytest

from citadelle.airgap import debs
from citadelle.base.workspace import ROOT

SCRIPT = (ROOT / "scripts" / "install_local_tools.sh").read_text(encoding="utf-8")
BOOTSTRAP = (ROOT / "bootstrap").read_text(encoding="utf-8")


def engine_packages() -> set[str]:
    """Return the Debian packages that the script may install to get an engine."""
    plan = SCRIPT.partition("plan_engine_apt() {")[2].partition("\n}")[0]
    return set(re.findall(r"PACKAGES\+=\(([\w.-]+)\)", plan)) - {"docker-compose-v2"}  # Ubuntu only


def test_debian_13_has_all_that_the_script_asks_for() -> None:
    """A missing package would make the offline machine need a network."""
    assert engine_packages() <= set(debs.WANTED["trixie"])


def test_debian_12_lacks_only_the_client_and_compose_packages() -> None:
    """Debian 12 has no separate client package, and Compose v2 is bundled separately."""
    assert engine_packages() - set(debs.WANTED["bookworm"]) == {"docker-cli", debs.COMPOSE[1]}


@pytest.mark.parametrize("suite", debs.WANTED)
def test_bundle_has_the_python_packages_of_bootstrap(suite: str) -> None:
    """The bundle holds the packages that bootstrap installs when Python is missing."""
    (line,) = re.findall(r"apt-get -qq install .*no-install-recommends (python3.*) >", BOOTSTRAP)

    assert set(line.split()) <= set(debs.WANTED[suite])
