"""Helpers that play an operator's command as a fault under load, and inspect the result."""

from citadelle.clients import postgres
from citadelle.deploy import containers as deployed
from citadelle.lab.faults import containers
from citadelle.lab.faults.fault import Check, Fault
from tests.operator import invoke

# This timeout only ends a test whose command hangs.
COMMAND_SECONDS = 1200


def operation(name, work, proof, **expected):
    """Return a fault that calls ``work`` with the context."""
    return Fault(name, name, name, work, containers.revive, "", proof=proof, **expected)


def asserted_by_the_test(_context):
    """Stand for the proof of an operation whose effect the test itself reads and asserts."""
    return [Check(lambda: None)]


def succeed(cluster, *task, stdin=""):
    """Run a task that must succeed, and return what it printed."""
    done = invoke(cluster.home, *task, stdin=stdin, seconds=COMMAND_SECONDS)
    print(done.stdout)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def client_report(outcome, kind):
    """Return the report of one kind of client."""
    return next(client for client in outcome.mixed.clients if client.name == kind)


def starts(cluster):
    """Return when each container was started."""
    found = deployed.inspected(cluster)
    return {name: found[name].started for name in cluster.topology.container_names}


def shown(cluster, name):
    """Return the values that a parameter has on the nodes."""
    return {postgres.run_sql(cluster.topology, n, f"SHOW {name}").strip() for n in cluster.pg}
