"""Provide operators with their identities, clones of a site repository, and a search for leaks."""

from __future__ import annotations

import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pyrage

from citadelle.base.workspace import Home
from citadelle.deploy import secret_scan
from citadelle.model.env import identity
from citadelle.model.env.identity import Recipient

# Git ignores the host's settings here. core.autocrlf is on because it could damage a site folder.
GIT = (
    *("git", "-c", "user.name=x", "-c", "user.email=x@x", "-c", "pull.rebase=false"),
    *("-c", "core.autocrlf=true", "-c", "init.defaultBranch=main"),
)
NO_SETTINGS = {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}


@dataclass(frozen=True)
class Operator:
    """A person's private key file and public key."""

    file: Path
    recipient: Recipient

    @property
    def variables(self) -> dict[str, str]:
        """The environment of this person's commands."""
        return {identity.FILE_VARIABLE: str(self.file)}

    def acts(self, monkeypatch) -> None:
        """Give this process the person's identity."""
        monkeypatch.delenv(identity.COMMAND_VARIABLE, raising=False)
        monkeypatch.setenv(identity.FILE_VARIABLE, str(self.file))


def with_age_key(folder: Path, name: str) -> Operator:
    """Write a key file as age-keygen does."""
    key = pyrage.x25519.Identity.generate()
    (folder / name).write_text(f"# public key: {key.to_public()}\n{key}\n")
    return Operator(folder / name, Recipient(str(key.to_public()), name))


def with_ssh_key(folder: Path, name: str, *options: str) -> Operator:
    """Have ssh-keygen write a key; the options override its kind and its empty passphrase."""
    argv = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", *options, "-C", name]
    subprocess.run([*argv, "-f", folder / name], check=True)
    return Operator(folder / name, identity.recipient(f"{folder / name}.pub"))


def git(folder: Path, *arguments: object, check: bool = True) -> bytes:
    """Run git in a folder, with the usual umask of 022, and return its output."""
    argv, variables = [*GIT, "-C", folder, *map(str, arguments)], os.environ | NO_SETTINGS
    done = subprocess.run(argv, env=variables, umask=0o022, capture_output=True, check=False)
    assert not (check and done.returncode), done.stdout + done.stderr
    return done.stdout


def commit(home: Home) -> None:
    """Commit everything that git does not ignore."""
    git(home.path, "add", "-A")
    git(home.path, "commit", "--allow-empty", "-qm", "changement")


def push(home: Home) -> None:
    """Commit and push."""
    commit(home)
    git(home.path, "push", "-q", "origin", "HEAD")


def publish(home: Home, origin: Path) -> None:
    """Make a repository of a home, and push it to a new bare one."""
    git(home.path, "init", "-q")
    git(home.path, "init", "-q", "--bare", origin)
    git(home.path, "remote", "add", "origin", origin)
    commit(home)
    git(home.path, "push", "-qu", "origin", "HEAD")


def clone(origin: Path, target: Path) -> Home:
    """Return a new clone."""
    git(origin, "clone", "-q", origin, target)
    return Home(target)


def leaks(folder: Path, patterns: dict[bytes, str]) -> list[str]:
    """Return the secrets found in a folder's files and in every object of its repository."""
    paths = [p for p in folder.rglob("*") if p.is_file() and ".git" not in p.parts]
    places = [(str(path.relative_to(folder)), [path.read_bytes()]) for path in paths]
    if (folder / ".git").exists():
        places.append(("git", [git(folder, "cat-file", "--batch-all-objects", "--batch")]))
    found = secret_scan.search(places, patterns | {b"PRIVATE KEY": "clé", b"AGE-SECRET": "clé"})
    assert found.size
    return [str(hit) for hit in found.hits]
