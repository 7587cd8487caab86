"""Test that the tool reports its version and its commit, however it was installed."""

import subprocess
from datetime import UTC, datetime

import invoke
import pytest

from citadelle.base import commit, pages, release
from citadelle.base.workspace import ROOT, Home, version
from tests import operator


@pytest.fixture
def head(tmp_path):
    """Create a repository in ``tmp_path``, and return its only commit."""
    git = ["git", "-C", tmp_path, "-c", "user.name=a", "-c", "user.email=a@example.org"]
    (tmp_path / "file").write_text("1")
    for argv in (["init"], ["add", "."], ["commit", "--message=1"]):
        subprocess.run([*git, *argv], check=True)
    return subprocess.check_output([*git, "rev-parse", "HEAD"], text=True).strip()


def test_only_tracked_changes_make_a_checkout_dirty(tmp_path, head):
    """A modified tracked file makes the checkout dirty, and an untracked file does not."""
    (tmp_path / "site.crt").touch()
    assert commit.of(tmp_path) == head

    (tmp_path / "file").write_text("22")
    assert commit.short(commit.of(tmp_path)) == f"{head[:7]}-dirty"


def test_commit_is_unknown_without_a_checkout_or_valid_marker(tmp_path, head):
    """The commit is taken neither from an enclosing repository nor from a damaged marker."""
    (root := tmp_path / "copy").mkdir()
    (root / commit.BUNDLE_MARK).write_text("{")

    assert str(release.Release("1.1.0", commit.of(root))) == "1.1.0 (commit inconnu)"


def test_invoke_keeps_its_output(tmp_path):
    """Scripts may parse Invoke's version on stdout, so ours goes to stderr."""
    done = operator.invoke(Home(tmp_path), "--version")

    assert done.stdout == f"Invoke {invoke.__version__}\n"
    assert done.stderr == f"citadelle {release.current()}\n"


def test_reports_name_the_release():
    """The version is in the base template, which every report extends."""
    page = pages.render("base/page.html.j2", pages.Head("essai", datetime.now(UTC), None, ""))

    assert f"Citadelle {release.current()}" in page


def test_changelog_begins_with_the_current_version():
    """The changelog's first section must be that of the current version."""
    sections = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8").split("\n## ")

    assert sections[1].startswith(f"{version()} (")
