"""Provide fake HAProxy sockets, which answer in HAProxy's format, with fewer columns."""

from __future__ import annotations

from dataclasses import dataclass, field

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.observe.drift import proxies
from tests.laboratory import HAPROXY, PG

SERVERS = "# be_name srv_name srv_op_state srv_admin_state srv_uweight srv_iweight srv_check_state"
STATISTICS = "# pxname,svname,slim,status,check_status,"
CONFIGURATION = (
    "global\n    maxconn 900\n\nfrontend rw\n    bind :5000\n    # Au plus.\n    maxconn 50\n"
)
# The columns of SERVERS after the two names.
UP, DOWN = "2 0 1 1", "0 0 1 1"
MAINT, INHERITED_MAINT, DRAIN, WEIGHTLESS = "0 1 1 1", "0 2 1 1", "2 8 1 1", "2 0 0 1"


@dataclass
class Sockets:
    """The sockets of a cluster whose primary is pg1; the fields override their answers."""

    # The keys are the proxy and "backend/server".
    servers: dict[tuple[str, str], str] = field(default_factory=dict)
    unchecked: set[tuple[str, str]] = field(default_factory=set)
    # These are the rows under STATISTICS, for each proxy.
    statistics: dict[str, list[str]] = field(default_factory=dict)
    silent: set[str] = field(default_factory=set)

    def set_everywhere(self, server: str, state: str) -> None:
        """Give a server this state at every load balancer."""
        self.servers |= {(name, server): state for name in HAPROXY}

    def read(self, _topology: object, name: str) -> proxies.Proxy:
        """Answer as the socket does."""
        if name in self.silent:
            raise CitadelleError(f"{name} ne répond pas")
        usual = {"postgresql/postgresql": UP}
        if name in HAPROXY:
            usual = {
                f"{backend}/{node}": UP if (node == PG[0]) == backend.endswith("rw") else DOWN
                for backend in ("rw", "ro", "check_rw", "check_ro")
                for node in PG
            }
        rows = [self._row(name, server, state) for server, state in usual.items()]
        statistics = self.statistics.get(name, ["rw,FRONTEND,50,OPEN,,"])
        lines = ["1", SERVERS, *rows, "", STATISTICS, *statistics, "", CONFIGURATION]
        return proxies.parse(name, "\n".join(lines))

    def _row(self, name: str, server: str, usual: str) -> str:
        check = 2 if (name, server) in self.unchecked else 6 * server.startswith("check_")
        return f"{server.replace('/', ' ')} {self.servers.get((name, server), usual)} {check}"


def install(monkeypatch: pytest.MonkeyPatch) -> Sockets:
    """Put fake sockets in the place of the real ones."""
    sockets = Sockets()
    monkeypatch.setattr(proxies, "read", sockets.read)
    return sockets
