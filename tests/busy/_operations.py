"""Anything that an operator does, as a fault that can be played under load."""

from citadelle.prove.chaos import containers
from citadelle.prove.chaos.fault import Fault
from tests.operator import invoke

# Only so that a command that hangs ends the test.
COMMAND_SECONDS = 1200


def operation(name, work, **expected):
    """Return a fault that calls ``work`` with the field."""
    return Fault(name, name, name, work, containers.revive, "", **expected)


def succeed(cluster, *task, stdin=""):
    """Run a task that must succeed, and return what it printed."""
    done = invoke(cluster.home, *task, stdin=stdin, seconds=COMMAND_SECONDS)
    print(done.stdout)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def felt(outcome, kind):
    """Return what one kind of client went through."""
    return next(client for client in outcome.mixed.clients if client.name == kind)
