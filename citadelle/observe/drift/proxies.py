"""Find what was changed through the socket of a HAProxy or of a gateway.

The statistics page cannot tell: it shows a drained standby as merely down.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, haproxy
from citadelle.model.drift import Drift, Effect, Repair
from citadelle.model.topology import Topology

# The statistics are those of the frontends and the servers (HAProxy's management guide, 9.3).
READ = f"""
echo 'show servers state; show stat -1 5 -1' | socat - {haproxy.SOCKET}
cat /etc/citadelle/haproxy.cfg
"""
# These bits of srv_admin_state are set by hand; those that a tracking server inherits are others.
FORCED = {0x01: "maint", 0x08: "drain"}
# These are the bits of srv_check_state, and the srv_op_state of a server that serves.
CHECK_CONFIGURED, CHECK_ENABLED, RUNNING = 0x02, 0x04, "2"
# With these results, a health check did not reach the gateway, or not by TLS.
UNREACHED = ("L4CON", "L4TOUT", "L6RSP")
READ_BACKENDS = (haproxy.READ_ONLY, f"check_{haproxy.READ_ONLY}")
# These carry no session: cancel requests, refusals, metrics and the administration page.
SIDE_PROXIES = ("par_nom", haproxy.REFUSED_ADDRESS, haproxy.REFUSED_ALL, "mesures", "admin")

Row = dict[str, str]


@dataclass(frozen=True)
class RouteDrift(Drift):
    """A drift of a proxy; ``node`` is the PostgreSQL that it cuts off, or empty for all."""

    node: str = ""
    reads: bool = False
    writes: bool = False


@dataclass(frozen=True)
class Proxy:
    """The runtime state of one HAProxy; ``pod`` is a gateway's PostgreSQL node."""

    name: str
    pod: str
    servers: list[Row]
    statistics: list[Row]
    # The maxconn that the configuration gives to each frontend.
    limits: Mapping[str, str]

    def unreached(self, node: str) -> str:
        """Return the result of the last health check of a node if it failed to connect."""
        results = (
            row["check_status"].removeprefix("* ")
            for row in self.statistics
            if (row["pxname"], row["svname"]) == (f"check_{haproxy.READ_WRITE}", node)
        )
        return next((result for result in results if result in UNREACHED), "")

    def is_down(self, node: str) -> bool:
        """Tell whether the health checks keep writes away from a node."""
        return any(
            (row["pxname"], row["svname"]) == (f"check_{haproxy.READ_WRITE}", node)
            and row["status"].startswith("DOWN")
            for row in self.statistics
        )

    def drift(self) -> Iterator[RouteDrift]:
        """Yield what differs from the state in which this HAProxy starts."""
        for row in self.servers:
            yield from self._server(row)
        for row in self.statistics:
            if row["svname"] == "FRONTEND":
                yield from self._frontend(row)

    def _server(self, row: Row) -> Iterator[RouteDrift]:
        backend, server = row["be_name"], f"{row['be_name']}/{row['srv_name']}"
        node = self.pod or row["srv_name"]
        changes = [
            (word, "ready", f"set server {server} state ready")
            for bit, word in FORCED.items()
            if int(row["srv_admin_state"]) & bit
        ]
        if int(row["srv_check_state"]) & (CHECK_CONFIGURED | CHECK_ENABLED) == CHECK_CONFIGURED:
            changes.append(("sans contrôle de santé", "contrôlé", f"enable health {server}"))
        for found, declared, undo in changes:
            yield self._cut(backend, node, f"serveur {server}", (found, declared, undo))
        if (weight := row["srv_uweight"]) != (initial := row["srv_iweight"]):
            values = (weight, initial, f"set server {server} weight {initial}")
            attribute = f"poids du serveur {server}"
            yield self._cut(backend, node, attribute, values, blocks=weight == "0")

    def _frontend(self, row: Row) -> Iterator[RouteDrift]:
        name = row["pxname"]
        node = self.pod or (name.removeprefix("tunnel_") if name.startswith("tunnel_") else "")
        if row["status"] in ("PAUSED", "STOP"):
            values = (row["status"], "OPEN", f"enable frontend {name}")
            if row["status"] == "STOP":  # after `shutdown frontend`, only a restart reopens it
                values = (row["status"], "OPEN", "")
            yield self._cut(name, node, f"frontend {name}", values)
        if row["slim"] != (limit := self.limits.get(name, row["slim"])):
            values = (row["slim"], limit, f"set maxconn frontend {name} {limit}")
            yield self._cut(name, node, f"maxconn de {name}", values, blocks=row["slim"] == "0")

    def _cut(
        self,
        proxy: str,
        node: str,
        attribute: str,
        values: tuple[str, str, str],
        *,
        blocks: bool = True,
    ) -> RouteDrift:
        found, declared, undo = values
        if proxy in SIDE_PROXIES:
            blocks = False
        reader = proxy in READ_BACKENDS or proxy.startswith("ro_")
        writer = proxy in (haproxy.READ_WRITE, "check_rw") or proxy.startswith("rw_")
        # The loss of one replica closes nothing while another serves the reads.
        spared = reader and bool(node) and self._has_reader()
        return RouteDrift(
            kind="haproxy",
            name=self.name,
            attribute=attribute,
            found=found,
            declared=declared,
            effect=Effect.CLOSES if blocks and not spared else Effect.NARROWS,
            repair=Repair.ON_REQUEST if undo else Repair.MANUAL,
            undo=undo or f"« invoke restart {self.pod or self.name} » le rouvre",
            node=node,
            reads=blocks and not writer,
            writes=blocks and not reader,
        )

    def _has_reader(self) -> bool:
        return any(
            (row["be_name"], row["srv_op_state"], row["srv_admin_state"])
            == (haproxy.READ_ONLY, RUNNING, "0")
            and row["srv_uweight"] != "0"
            for row in self.servers
        )


def names(topology: Topology) -> list[str]:
    """Return the containers that run HAProxy."""
    return [*topology.haproxy, *(f"{node}-gw" for node in topology.pg)]


def read(topology: Topology, name: str) -> Proxy:
    """Return a proxy's runtime state; raise CitadelleError if it does not answer."""
    container = topology.container(name)
    output = engine.execute(container, "sh", "-euc", READ, seconds=2 * haproxy.SOCKET_SECONDS)
    return parse(name, output)


def parse(name: str, output: str) -> Proxy:
    """Parse the output of :data:`READ`."""
    if not (found := re.match(r"(?s)1\n# (.*?)\n\n+# (pxname.*?)\n\n(.*)", output)):
        raise CitadelleError(f"{name} ne dit pas l'état de ses serveurs.")
    servers, statistics, configuration = found.groups()
    limits = re.findall(r"(?m)^(?:frontend|listen) (\S+)\n(?:.+\n)*? +maxconn (\d+)", configuration)
    return Proxy(
        name,
        name.removesuffix("-gw") if name.endswith("-gw") else "",
        [*csv.DictReader(servers.splitlines(), delimiter=" ")],
        [*csv.DictReader(statistics.splitlines())],
        dict(limits),
    )


def undo(topology: Topology, one: Drift) -> None:
    """Send the command that undoes a drift; the caller reads the state again."""
    argv = ("socat", "-", haproxy.ADMIN_SOCKET)
    engine.execute(topology.container(one.name), *argv, stdin=f"{one.undo}\n".encode())
