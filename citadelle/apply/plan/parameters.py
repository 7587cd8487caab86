"""Find which PostgreSQL parameters change on a node, by a reload or by a restart. No I/O."""

from __future__ import annotations

from collections.abc import Iterable

from citadelle.apply.plan.desired import Desired
from citadelle.apply.record.change import Change
from citadelle.apply.state.observed import Server
from citadelle.model.settings import preload

# A standby may not have a lower value than its primary (PostgreSQL manual, 26.4.3).
MATCHED = (
    "max_connections",
    "max_prepared_transactions",
    "max_locks_per_transaction",
    "max_wal_senders",
    "max_worker_processes",
)
DEFAULT = "défaut"
LIBRARIES = "shared_preload_libraries"


def reloaded(desired: Desired, server: Server) -> tuple[Change, ...]:
    """Return the parameter changes that a reload applies."""
    return tuple(
        Change(name, known.shown if known else "", desired.parameters.get(name, DEFAULT))
        for name in _rewritten(desired, server)
        if not ((known := server.settings.get(name)) and known.needs_restart)
        and not (known and known.shown == desired.parameters.get(name))
    )


def restarted(desired: Desired, server: Server) -> tuple[Change, ...]:
    """Return the parameter changes that need a restart."""
    shared = _shared(desired) | {LIBRARIES: preload.on_nodes(desired.topology.settings)}
    rewritten, found = _rewritten(desired, server), []
    for name, known in server.settings.items():
        wanted = shared.get(name, desired.parameters.get(name))
        if name in shared:
            differs = known.needs_restart and known.raw != wanted
        elif known.needs_restart and (known.pending or name in rewritten):
            # PostgreSQL stays « pending » after a line that never took effect is removed.
            differs = known.from_file if wanted is None else wanted != known.shown
        else:
            differs = False
        if differs:
            found.append(Change(name, known.shown, wanted or DEFAULT))
    return tuple(found)


def changes_libraries(desired: Desired, server: Server) -> bool:
    """Tell whether a node has yet to restart with other preloaded libraries."""
    return any(one.name == LIBRARIES for one in restarted(desired, server))


def awaited(desired: Desired, server: Server) -> list[str]:
    """Return the parameters of the dynamic configuration that Patroni has yet to reload."""
    known = {name: one for name, one in server.settings.items() if not one.needs_restart}
    return [name for name, v in _shared(desired).items() if name in known and known[name].raw != v]


def lowered(changes: Iterable[Change]) -> bool:
    """Tell whether a parameter that standbys must match is lowered."""
    return any(one.name in MATCHED and int(one.new) < int(one.old) for one in changes)


def raised(changes: Iterable[Change]) -> bool:
    """Tell whether a parameter that standbys must match is raised."""
    return any(one.name in MATCHED and int(one.new) > int(one.old) for one in changes)


def _rewritten(desired: Desired, server: Server) -> list[str]:
    return sorted({name for name, _ in server.written.items() ^ desired.parameters.items()})


def _shared(desired: Desired) -> dict[str, str]:
    return {name: str(value) for name, value in desired.shared["postgresql"]["parameters"].items()}
