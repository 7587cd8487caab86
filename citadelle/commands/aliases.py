"""English names for the options that have a French one."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from invoke.collection import Collection

ENGLISH = {"base": "database", "depots": "repositories"}


def add(tasks: Collection) -> None:
    """Have every task take both; Invoke's decorator has no way to say so."""
    for name in tasks.task_names:
        tasks[name].arg_opts = partial(_named, tasks[name].arg_opts)


def _named(describe: Callable[..., dict[str, Any]], name: str, *more: object) -> dict[str, Any]:
    found = describe(name, *more)
    if name in ENGLISH:
        found["names"] = [*found["names"], ENGLISH[name]]
    return found
