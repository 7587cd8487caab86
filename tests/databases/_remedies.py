"""Apply a rule of `doctor` to a lone PostgreSQL, and run the commands that it prints."""

import argparse
import re
from collections import defaultdict

from citadelle.clients import engine, postgres
from citadelle.observe import doctor_facts
from tests.databases._server import BASE, OWNER, until


def advised(server, rule):
    """Return the advice of one rule."""
    return [*rule(defaultdict(list, doctor_facts.of_postgresql(server, "pg1", [BASE])))]


def commands(advice):
    """Return the options of each `invoke psql` in a remedy."""
    return re.findall("« invoke psql (.*?) »", advice.remedy)


def run(server, command):
    """Let a shell split the options of `invoke psql`, and give them to psql as that task does."""
    parser = argparse.ArgumentParser()
    for option in ("--path", "--base", "--command"):
        parser.add_argument(option)
    given = parser.parse_args(server.sh(rf"printf '%s\0' {command}").split("\0")[:-1])
    user = "" if given.path == "superuser" else OWNER
    argv = postgres.psql_argv(server, database=given.base or "postgres", user=user)
    engine.execute(server.name, *argv, f"--command={given.command}")


def cure(server, rule, choice=None):
    """Run a rule's commands, or one of its alternatives, until it is silent; return what it saw."""
    until(lambda: advised(server, rule))
    found = advised(server, rule)
    for advice in found:
        for command in commands(advice) if choice is None else [commands(advice)[choice]]:
            run(server, command)
    until(lambda: not advised(server, rule))
    return "\n".join(advice.text for advice in found)
