"""Test that resolution selects what dnf would install on an empty target, or explains why not."""

from __future__ import annotations

import re

import pytest

from citadelle.base.errors import CitadelleError
from tests.airgap._rpms import Spec
from tests.airgap.conftest import Upstream

NEEDS = ("lib >= 1.1", "/usr/bin/tool", "/usr/share/deep/file", "capability")
WORLD = (
    Spec("app", "2.0", tags=(*(f"Requires: {one}" for one in NEEDS), "Recommends: luxury")),
    Spec("app", "1.0"),
    Spec("lib", "1.0"),
    Spec("lib", "1.2"),
    *(Spec("tool", arch=arch, files=("/usr/bin/tool",)) for arch in ("x86_64", "aarch64", "i686")),
    Spec("deep", files=("/usr/share/deep/file",)),
    Spec("provider", tags=("Provides: capability = 3",)),
    Spec("luxury"),
    Spec("old", "9.0"),
    Spec("new", tags=("Obsoletes: old < 10", "Provides: old = 10")),
)


@pytest.mark.parametrize("arch", ["x86_64", "aarch64"])
def test_dependencies_are_resolved_as_dnf_would(upstream: Upstream, arch: str) -> None:
    """Versions, capabilities, files, Obsoletes and architecture count; Recommends does not."""
    upstream.add("base", *WORLD)
    upstream.arch, upstream.wanted = arch, ["app >= 2", "/usr/share/lib/data", "old"]

    assert upstream.names() == [
        *("app-2.0.noarch", "deep-1.0.noarch", "lib-1.2.noarch", "new-1.0.noarch"),
        *("provider-1.0.noarch", f"tool-1.0.{arch}"),
    ]


def test_priority_wins_over_version(upstream: Upstream) -> None:
    """PGDG's package is taken although EPEL has a newer one of the same name."""
    upstream.add("epel", Spec("app", "3.0"))
    upstream.add("pgdg", Spec("app", "1.0"))
    upstream.depots["pgdg"]["priorite"] = 50

    assert upstream.names() == ["app-1.0.noarch"]


def test_exclusion_hides_only_the_matching_packages_of_its_repository(upstream: Upstream) -> None:
    upstream.add("base", Spec("app", "3.0"), Spec("lib"))
    upstream.add("other", Spec("app", "1.0"))
    upstream.depots["base"]["exclure"] = ["ap*"]
    upstream.wanted = ["app", "lib"]

    assert upstream.names() == ["app-1.0.noarch", "lib-1.0.noarch"]


def test_all_missing_packages_are_named(upstream: Upstream) -> None:
    """A single message lists them with their roles and the repositories that were read."""
    upstream.add("base", Spec("app"), Spec("old32", arch="i686"))
    upstream.wanted = ["app >= 2", "ghost", "old32"]
    missing = "".join(f"\n  {one} (rôle test)" for one in upstream.wanted)

    with pytest.raises(CitadelleError, match=re.escape(f"{missing}\nDépôts lus : base.")):
        upstream.resolve()


def test_missing_optional_package_is_only_reported(upstream: Upstream) -> None:
    upstream.add("base", Spec("app"))
    upstream.wanted = ["app", {"paquet": "ghost", "facultatif": True}]

    assert upstream.resolve().absent == ["ghost"]


def test_no_solution_is_explained(upstream: Upstream) -> None:
    """No package list is written, since a partial one could be mistaken for a complete one."""
    upstream.add("base", Spec("app", tags=("Requires: libghost >= 3",)))

    reason = r"installés ensemble :.*libghost >= 3 needed by app-1\.0.*\nAjoutez le dépôt"
    with pytest.raises(CitadelleError, match=f"(?s){reason}"):
        upstream.resolve()
    assert not upstream.request().folder.exists()
