"""Where each load balancer sends new connections, read from its administration page.

The page is one HTTPS request, milliseconds; ``docker exec`` on the stats socket takes up to a
second on a busy machine, while clients wait. It is for when the page does not answer: whoever
reaches its port can take all of its places.
"""

from __future__ import annotations

import csv
import io
from collections.abc import Callable, Mapping
from contextlib import suppress

import httpx

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, https
from citadelle.model.cluster import Cluster

# Backends of config/haproxy/haproxy.cfg.j2, by kind of entrance: they follow the checks.
READ_WRITE = "rw"
READ_ONLY = "ro"
# ... and those where refused connections of applications end, by what they had too much of.
REFUSED_ADDRESS = "trop_par_adresse"
REFUSED_ALL = "trop_en_tout"
# A refusal of which the operator is still told.
RECENT_SECONDS = 600
# Its own socket, and how long `docker exec` may take on a busy machine.
SOCKET, SOCKET_SECONDS = "/run/haproxy/stats.sock", 5.0
# The one that takes new certificates.
ADMIN_SOCKET = "/run/haproxy/admin.sock"
# How often it is looked at while clients wait, in seconds.
POLL_SECONDS = 0.1

# By load balancer, then by backend: the servers that get new connections. Nothing of a silent one.
Routes = dict[str, Mapping[str, frozenset[str]]]
# Of one load balancer, by kind of refusal: how many seconds ago the last one was.
Refusals = Mapping[str, int]
# Says what is wrong with them about a node, in French; None when nothing is.
Judge = Callable[[Routes, str], str | None]


class Routing:
    """The load balancers, as their administrator sees them."""

    def __init__(self, cluster: Cluster) -> None:
        self.topology = cluster.topology
        self.tls = https.context(cluster.home, "admin", None)
        s = cluster.settings
        self.auth = (s.haproxy_admin_user, s.haproxy_admin_password.reveal())

    def routes(self) -> Routes:
        """Return what each load balancer does now."""
        return {balancer: self._served(balancer) for balancer in self.topology.haproxy}

    def _served(self, balancer: str) -> Mapping[str, frozenset[str]]:
        page = self._statistics(balancer)
        return serving(page) if page else {}

    def refusals(self, balancer: str) -> Refusals:
        """Return which connections it refused lately; nothing when it does not answer."""
        return refused(self._statistics(balancer))

    def _statistics(self, balancer: str) -> str:
        """Return HAProxy's statistics (CSV); nothing when it does not answer."""
        with suppress(httpx.HTTPError):
            return self._page(balancer)
        ask = (self.topology.container(balancer), "socat", "-", SOCKET)
        with suppress(CitadelleError):
            return engine.execute(*ask, stdin=b"show stat\n", seconds=SOCKET_SECONDS)
        return ""

    def _page(self, balancer: str) -> str:
        point = self.topology.endpoint("admin", balancer)
        answer = https.request(
            self.tls, "GET", point.host, point.port, "/;csv", server_name=balancer, auth=self.auth
        )
        return answer.raise_for_status().text


def writes_elsewhere(routes: Routes, node: str) -> str | None:
    """Return which load balancer does not send writes to this node alone, in French, if any."""
    for balancer, served in routes.items():
        if not served:
            return f"{balancer} ne répond pas"
        if (servers := served[READ_WRITE]) != {node}:
            return f"{balancer} envoie les écritures vers {_list(servers)}"
    return None


def unread(routes: Routes) -> str | None:
    """Return which load balancer has nobody to send reads to, in French, if any."""
    found = [balancer for balancer, served in routes.items() if not served.get(READ_ONLY)]
    return f"{', '.join(found)} : pas encore de réplica" if found else None


def reads_from(routes: Routes, node: str) -> str | None:
    """Return which load balancer sends reads to this node, or is silent, in French, if any."""
    for balancer, served in routes.items():
        if not served:
            return f"{balancer} ne répond pas"
        if node in served[READ_ONLY]:
            return f"{balancer} envoie encore des lectures vers {node}"
    return None


def only_reader(routes: Routes, node: str) -> str | None:
    """Return which load balancer has no other replica than this one, in French, if any."""
    for balancer, served in routes.items():
        if not served:
            return f"{balancer} ne répond pas"
        if not served[READ_ONLY] - {node}:
            return f"{balancer} n'a pas d'autre réplica assez à jour que {node}"
    return None


def unsettled(routes: Routes, leader: str) -> str | None:
    """Return what is not as it must be while this node is the primary, in French, if any.

    A HAProxy that has just started counts every server in until its first check.
    """
    return writes_elsewhere(routes, leader) or reads_from(routes, leader)


def serving(page: str) -> Mapping[str, frozenset[str]]:
    """Return, by backend, the servers that HAProxy's statistics (CSV) call ``UP``.

    Also those on their way down (``UP 1/2``): they still get connections.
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
    """Return how many seconds ago connections were last refused, of the kinds that were lately."""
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
