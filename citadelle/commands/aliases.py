"""Add English aliases to the options that have a French name."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from invoke.collection import Collection

ALIASES = {"base": "database", "depots": "repositories"}


def add_aliases(tasks: Collection) -> None:
    """Make every task accept the English option names; Invoke's decorator cannot declare them."""
    for name in tasks.task_names:
        tasks[name].arg_opts = partial(_with_alias, tasks[name].arg_opts)


def _with_alias(
    describe: Callable[..., dict[str, Any]], name: str, *more: object
) -> dict[str, Any]:
    found = describe(name, *more)
    if name in ALIASES:
        found["names"] = [*found["names"], ALIASES[name]]
    return found
