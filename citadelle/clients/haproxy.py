"""Read from HAProxy's statistics where each load balancer routes new connections.

The statistics page answers in milliseconds, whereas ``docker exec`` on the stats socket takes up to
a second on a busy machine while clients wait. The socket is the fallback, because anyone who can
reach the page's port can use up its connection slots.
"""

from __future__ import annotations

import csv
import io
from collections.abc import Mapping

import httpx

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, https
from citadelle.model.cluster import Cluster

# These backends of config/haproxy/haproxy.cfg.j2 follow the health checks.
READ_WRITE = "rw"
READ_ONLY = "ro"
# These backends receive the connections that exceed the per-address limit or the overall limit.
REFUSED_ADDRESS = "trop_par_adresse"
REFUSED_ALL = "trop_en_tout"
# A refusal is reported to the operator for this long.
RECENT_SECONDS = 600
# These are the stats socket and the time that `docker exec` may take on a busy machine.
SOCKET, SOCKET_SECONDS = "/run/haproxy/stats.sock", 5.0
# New certificates are loaded through this socket.
ADMIN_SOCKET = "/run/haproxy/admin.sock"
# Routes are polled at this interval while clients wait.
POLL_SECONDS = 0.1

# The servers that get new connections, by load balancer and backend. Empty if it does not answer.
Routes = dict[str, Mapping[str, frozenset[str]]]
# The seconds since one load balancer last refused a connection, by kind of refusal.
Refusals = Mapping[str, int]


class Routing:
    """A client of the load balancers' statistics, logged in as their administrator."""

    def __init__(self, cluster: Cluster) -> None:
        self.topology = cluster.topology
        self.tls = https.context(cluster.home, "admin", None)
        s = cluster.settings
        self.auth = (s.haproxy_admin_user, s.haproxy_admin_password.reveal())

    def routes(self) -> Routes:
        """Return the current routes of every load balancer that is present."""
        return {one: self._backends(one) for one in self.topology.present(self.topology.haproxy)}

    def _backends(self, balancer: str) -> Mapping[str, frozenset[str]]:
        page = self._statistics(balancer)
        return serving(page) if page else {}

    def refusals(self, balancer: str) -> Refusals:
        """Return a load balancer's recent refusals, or none if it does not answer."""
        return refused(self._statistics(balancer))

    def _statistics(self, balancer: str) -> str:
        """Return HAProxy's statistics as CSV, or an empty string if it does not answer."""
        with ignoring(httpx.HTTPError):
            return self._page(balancer)
        ask = (self.topology.container(balancer), "socat", "-", SOCKET)
        with ignoring(CitadelleError):
            return engine.execute(*ask, stdin=b"show stat\n", seconds=SOCKET_SECONDS)
        return ""

    def _page(self, balancer: str) -> str:
        point = self.topology.endpoint("admin", balancer)
        answer = https.request(
            self.tls, "GET", point.host, point.port, "/;csv", server_name=balancer, auth=self.auth
        )
        return answer.raise_for_status().text


def writes_elsewhere(routes: Routes, node: str) -> str | None:
    """Report, in French, a load balancer that does not send writes to this node alone."""
    for balancer, served in routes.items():
        if not served:
            return f"{balancer} ne répond pas"
        if (servers := served[READ_WRITE]) != {node}:
            return f"{balancer} envoie les écritures vers {_list(servers)}"
    return None


def no_read_replica(routes: Routes) -> str | None:
    """Report, in French, the load balancers that have no replica to send reads to."""
    found = [balancer for balancer, served in routes.items() if not served.get(READ_ONLY)]
    return f"{', '.join(found)} : pas encore de réplica" if found else None


def reads_from(routes: Routes, node: str) -> str | None:
    """Report, in French, a load balancer that sends reads to this node or does not answer."""
    for balancer, served in routes.items():
        if not served:
            return f"{balancer} ne répond pas"
        if node in served[READ_ONLY]:
            return f"{balancer} envoie encore des lectures vers {node}"
    return None


def only_replica(routes: Routes, node: str) -> str | None:
    """Report, in French, a load balancer that has no replica other than this node."""
    for balancer, served in routes.items():
        if not served:
            return f"{balancer} ne répond pas"
        if not served[READ_ONLY] - {node}:
            return f"{balancer} n'a pas d'autre réplica assez à jour que {node}"
    return None


def routing_problem(routes: Routes, leader: str) -> str | None:
    """Report, in French, a route that is wrong while ``leader`` is the primary.

    A HAProxy that has just started treats every server as up until its first health check.
    """
    return writes_elsewhere(routes, leader) or reads_from(routes, leader)


def serving(page: str) -> Mapping[str, frozenset[str]]:
    """Return, by backend, the servers that are ``UP`` in HAProxy's CSV statistics.

    Servers that are going down (``UP 1/2``) are included, because they still get connections.
    """
    rows = _rows(page)
    return {
        backend: frozenset(
            row["svname"]
            for row in rows
            if row["pxname"] == backend
            and row["svname"] not in ("FRONTEND", "BACKEND")
            and row["status"].startswith("UP")
        )
        for backend in (READ_WRITE, READ_ONLY)
    }


def refused(page: str) -> Refusals:
    """Return the seconds since the last refusal, for each kind that occurred recently."""
    found = {
        row["pxname"]: int(row["lastsess"])
        for row in _rows(page)
        if row["pxname"] in (REFUSED_ADDRESS, REFUSED_ALL) and row["svname"] == "BACKEND"
    }
    return {kind: seconds for kind, seconds in found.items() if 0 <= seconds <= RECENT_SECONDS}


def _rows(page: str) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(page.removeprefix("# "))))


def _list(nodes: frozenset[str]) -> str:
    return ", ".join(sorted(nodes)) or "personne"
