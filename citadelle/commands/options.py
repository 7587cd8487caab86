"""Extend Invoke's options: validated numbers, ``--profile``, and English aliases.

Invoke casts a value to the type of the parameter's default. With plain ``int`` and ``float``, a
typing mistake would end in a traceback.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any

from invoke.collection import Collection
from invoke.exceptions import Exit

from citadelle.base.errors import CitadelleError
from citadelle.commands.shared import cluster_lock

if TYPE_CHECKING:
    from citadelle.lab.load.mixed_databases import Databases
    from citadelle.model.cluster import Cluster

ALIASES = {"base": "database", "depots": "repositories", "plan": "dry-run"}

SIMPLE, MIXED = "simple", ("mixte", "mixed")
PROFILE_HELP = (
    "mixte : aussi transactions longues, rapport, LISTEN, chargements (deux bases temporaires)."
)


class IntOption(int):
    """An integer option; an invalid value exits with a message and code 2."""

    def __new__(cls, value: str | int) -> IntOption:
        """Parse the command-line value."""
        try:
            return super().__new__(cls, value)
        except ValueError:
            raise _invalid(value, "un nombre entier (comme 30)") from None


class FloatOption(float):
    """A finite decimal option; an invalid value exits with a message and code 2."""

    def __new__(cls, value: str | float) -> FloatOption:
        """Parse the command-line value."""
        try:
            found = super().__new__(cls, value)
        except ValueError:
            found = None
        if found is None or not math.isfinite(found):
            raise _invalid(value, "un nombre, sans unité (comme 0.5)")
        return found


def _invalid(value: object, expected: str) -> Exit:
    return Exit(f"erreur : « {value} » n'est pas {expected}.", code=2)


def add_aliases(tasks: Collection) -> None:
    """Make every task accept the aliases of its options; Invoke's decorator cannot declare them."""
    for name in tasks.task_names:
        tasks[name].arg_opts = partial(_with_alias, tasks[name].arg_opts)


def _with_alias(
    describe: Callable[..., dict[str, Any]], name: str, *more: object
) -> dict[str, Any]:
    found = describe(name, *more)
    if name in ALIASES:
        found["names"] = [*found["names"], ALIASES[name]]
    return found


def profile_databases(
    profile: str, cluster: Cluster, task: str
) -> AbstractContextManager[Databases | None]:
    """Return a context that provides a profile's databases; it changes nothing until entered."""
    from citadelle.lab.load.mixed_databases import provisioned

    name = profile.strip().lower()
    if name not in (SIMPLE, *MIXED):
        raise CitadelleError(f"--profile : « {profile} » inconnu ({SIMPLE}, {MIXED[0]}).")
    return nullcontext() if name == SIMPLE else provisioned(cluster, partial(cluster_lock, task))
