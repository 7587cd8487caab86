"""Check, before a planned operation touches anything, that clients can reach its target."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.base.errors import CitadelleError
from citadelle.model.drift import REVERT, Repair
from citadelle.model.topology import Topology
from citadelle.observe import drift
from citadelle.observe.drift import proxies
from citadelle.observe.drift.proxies import RouteDrift


def _blocked(seen: drift.Runtime) -> list[RouteDrift]:
    return [one for proxy in seen.proxies for one in proxy.drift() if one.reads or one.writes]


def _message(one: RouteDrift) -> str:
    if one.repair is Repair.MANUAL:
        return f"{one.title} : {one.found} ({one.undo})"
    return f"{one.title} : {one.found} (« {one.undo} » à sa socket, ou « {REVERT} »)"


def to_new_primary(topology: Topology, target: str) -> Iterator[str]:
    """Yield, in French, why some HAProxy would not serve clients once ``target`` is promoted."""
    seen = drift.runtime(topology, proxies.names(topology))
    blocked = _blocked(seen)
    for name in seen.silent.keys() & {*topology.haproxy, f"{target}-gw"}:
        yield f"{name} ne répond pas : la route vers {target} est inconnue (« invoke status »)"
    for one in blocked:
        if one.writes and one.node in ("", target):
            yield f"aucune écriture n'arriverait à {target} par {_message(one)}"
    for proxy in (one for one in seen.proxies if not one.pod):
        if result := proxy.unreached(target):
            yield f"{proxy.name} ne joint pas {target} (contrôle de santé : {result})"
        cut = [d for d in blocked if d.reads and d.name in (proxy.name, f"{d.node}-gw")]
        readers = {*topology.present(topology.pg)} - {target}
        if readers <= {one.node for one in cut}:
            reasons = " ; ".join(_message(one) for one in cut if one.node in readers)
            yield f"{proxy.name} n'aurait plus de réplica pour les lectures : {reasons}"


def closed_to(topology: Topology, primary: str) -> list[str]:
    """Return, in French, what was changed by hand so that writes do not reach the primary."""
    blocked = _blocked(drift.runtime(topology, proxies.names(topology)))
    return [
        _message(one) for one in blocked if not one.node or (one.writes and one.node == primary)
    ]


def require_open(topology: Topology) -> None:
    """Refuse to stop nodes in turn while a route is closed, since each route must serve."""
    if blocked := _blocked(drift.runtime(topology, proxies.names(topology))):
        lines = ["Une route de HAProxy est fermée à la main ; rien n'a été touché :"]
        raise CitadelleError("\n  ".join([*lines, *map(_message, blocked)]))
