"""Run every command of docs/tutoriel.md on a cluster that has never been started."""

from __future__ import annotations

import re
import shlex
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from string import Template

import pytest

from citadelle.clients.patroni import Patroni
from citadelle.lab import sandbox
from citadelle.model import env
from citadelle.model.cluster import Cluster
from tests import tutorial
from tests.objects import named
from tests.operator import invoke

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

# The first command may have to build every image.
STEP_SECONDS = 1500
PASSWORD = re.compile(r"^Mot de passe, .* : (\S+)$", re.MULTILINE)


@dataclass
class Reader:
    """A reader who follows the tutorial and remembers the values that it says to note."""

    cluster: Cluster
    password: str = ""
    variables: dict[str, str] = field(default_factory=dict)
    primaries: list[str] = field(default_factory=list)

    def follow(self, step: tutorial.Step) -> None:
        """Run a command, which must succeed and print what the page shows."""
        if assigned := tutorial.ASSIGNMENT.fullmatch(step.line):
            value = subprocess.check_output(shlex.split(assigned[2]), text=True)
            self.variables[assigned[1]] = value.strip()
            return
        task = [Template(word).substitute(self.variables) for word in step.task()]
        answers = (self.password, *step.typed) if task[0] in ("psql", "restore") else ()
        stdin = "".join(f"{line}\n" for line in answers)

        done = invoke(self.cluster.home, *task, stdin=stdin, seconds=STEP_SECONDS)

        said = f"$ {step.line}\n{done.stdout}{done.stderr}"
        assert done.returncode == 0, said
        assert "ERROR:" not in done.stderr, said  # psql exits 0 after a failed statement
        assert {*step.shown} <= {line.rstrip() for line in done.stdout.splitlines()}, said
        if task[0] == "db.add":
            (self.password,) = PASSWORD.findall(done.stdout)
        elif task[0] == "status":
            self.primaries.append(Patroni(self.cluster).require_leader())


@pytest.fixture
def reader() -> Iterator[Reader]:
    """A reader whose cluster has its own name, networks and ports, and is not started yet."""
    # A reader has the replication mode of a new site, which a sandbox does not take by itself.
    cluster = sandbox.prepare("tutorial", REMOTE_REPLICATION=env.defaults()["REMOTE_REPLICATION"])
    yield Reader(cluster)
    sandbox.remove(cluster.home)


def test_tutorial(reader: Reader) -> None:
    """The primary changes, the dropped rows come back, and only the volumes' holder is left."""
    for step in tutorial.steps():
        reader.follow(step)

    before, after = reader.primaries
    (left,) = named("container", reader.cluster.name)
    assert before != after
    assert left.startswith(f"{reader.cluster.name}_garde-")
