"""Test that the product does not change under the number of a release."""

import subprocess

from citadelle.base.workspace import ROOT, version
from tests.compat._releases import COMMITS

NOT_PRODUCT = ("tests", "docs", ".ci", ".github", "*.md")


def test_changed_product_has_a_new_version():
    """Only version numbers are compared before a cluster is changed."""
    release, commit = list(COMMITS.items())[-1]
    paths = [f":(exclude){path}" for path in NOT_PRODUCT]
    changed = subprocess.check_output(
        ["git", "diff", "--name-only", commit, "--", *paths], cwd=ROOT
    )

    assert version() != release or changed.split() == [], "raise the version in pyproject.toml"
