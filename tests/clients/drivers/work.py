"""Shared code of the Python workloads: read the input and print one JSON line for each step.

Standard input holds the password, then the documented connection example. The argument names a
schema that is private to this run.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable

PASSWORD, _, TEXT = sys.stdin.read().partition("\n")
SCHEMA = sys.argv[1]


def outcome(error: BaseException | None) -> str:
    """Return the SQLSTATE inside a driver's or ORM's exception, or else the exception's class."""
    first = error
    while error is not None:
        if state := getattr(error, "sqlstate", None):
            return str(state)
        error = getattr(error, "orig", None) or error.__cause__
    return type(first).__name__


def do(*works: Callable[[], object]) -> None:
    """Run each step, even if the previous one failed, and print its result."""
    for work in works:
        try:
            got = str(work())
        except Exception as error:  # noqa: BLE001  # what it is, is the result
            got = outcome(error)
        print(json.dumps({"work": work.__name__, "got": got}), flush=True)
