"""The two types that every audit control uses: the control itself and its finding."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from citadelle.model.cluster import Cluster


@dataclass(frozen=True)
class Finding:
    """The result of a check, in French, for an auditor. It never holds a secret's value.

    ``seen`` is at most a few lines; ``command`` lets the auditor repeat the check by hand.
    """

    ok: bool
    seen: str
    command: str


@dataclass(frozen=True)
class Control:
    """One security property of the cluster, and the function that checks it.

    ``identifier`` is the project's own and is stable (``PG-03``). ``references`` name the public
    benchmarks and manuals that require the same thing, only where the section number was verified.
    """

    identifier: str
    title: str
    references: tuple[str, ...]
    check: Callable[[Cluster], Finding]
