"""etcd for Patroni and patronictl: who is there and how each is, not where he lives or what to run.

Whoever holds a member of etcd, or Patroni's password there, writes what every pod reads, and
Patroni 4.1.5 believes all of it: commands (``restore_command``, ``create_replica_methods``), the
name of a parameter that goes on after a line break, an address to which it then shows passwords.

Here a value is believed where patroni.yml expects one: the settings that it shares, and what its
members say of themselves. Installed in the place of Patroni's own module, kept beside it.
"""

from __future__ import annotations

import json
import logging
import re
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import yaml
from patroni.dcs import etcd3_patroni

logger = logging.getLogger(__name__)
CONFIGURATION = Path("/etc/citadelle/patroni.yml")
WORD = re.compile(r"\w*")
# What Patroni writes of a member (Ha.touch_member, 4.1.5), without its two addresses.
STATE = frozenset(
    {"checkpoint_after_promote", "pause", "pending_restart", "pending_restart_reason"}
    | {"receive_lsn", "replay_lsn", "replication_state", "role", "scheduled_restart", "state"}
    | {"tags", "timeline", "version", "xlog_location"}
)


def shared(found: Any, ours: Any) -> Any:  # noqa: ANN401  # JSON
    """Return ``found`` as far as ``ours`` has the same names and the same types of plain values."""
    if isinstance(ours, dict):
        given = found if isinstance(found, dict) else {}
        return {name: shared(given[name], value) for name, value in ours.items() if name in given}
    if isinstance(ours, list):  # nothing in it is the operator's to change
        return ours
    plain = type(found) is type(ours) and (not isinstance(found, str) or WORD.fullmatch(found))
    return found if plain else ours


def member(found: Any, addresses: dict[str, str]) -> dict[str, Any]:  # noqa: ANN401  # JSON
    """Return what a member says of its state; its addresses are those that we know."""
    given = found if isinstance(found, dict) else {}
    return {name: given[name] for name in STATE & given.keys()} | addresses


def _json(text: str) -> Any:  # noqa: ANN401  # JSON
    try:
        return json.loads(text)
    except ValueError:
        return None


def taken(nodes: dict[str, dict[str, Any]]) -> int:
    """Return the highest timeline of a member, or that docker/monitor/history.py has noted."""
    noted = f"timelines/{nodes.get('initialize', {}).get('value')}"
    rows = (_json(n["value"]) for k, n in nodes.items() if k == noted or k.startswith("members/"))
    numbers = (row.get("timeline") for row in rows if isinstance(row, dict))
    return max((number for number in numbers if isinstance(number, int)), default=0)


class Etcd3(etcd3_patroni.Etcd3):  # type: ignore[misc]  # Patroni is in the image alone
    """Patroni's own class, which it finds by this name, with keys that were read with suspicion."""

    def __init__(self, config: dict[str, Any], mpp: Any) -> None:  # noqa: ANN401  # Patroni's
        # Without « shared », as in patronictl.yml, the operator sees /config as it is.
        self._members, self._shared = config["members"], config.get("shared")
        self._warned = self._history = None
        # The highest number that a node has used, for promotion.py.
        self.timeline_taken = 0
        super().__init__(config, mpp)
        # Patroni takes any member. The first in its file lives on this machine, if one does: no
        # other machine's death costs it the seconds in which it would be promoted.
        self._client.set_base_uri(f"https://{config['hosts'][0]}")
        self._client.authenticate = self._authenticate
        # By etcd's last answer. Not by the token, which is gone while either thread logs in.
        self._without_users = not self._client._token

    def _authenticate(self, **options: Any) -> bool:  # noqa: ANN401  # Patroni's
        """Log in again; with the password that was delivered since, if the known one is refused.

        `invoke rotate` changes it while Patroni runs: a primary that etcd refuses steps down.
        """
        client, login = self._client, type(self._client).authenticate
        request = options.get("auth_request_func") or client.call_rpc
        options["auth_request_func"] = partial(self._noted, request)
        try:
            return bool(login(client, **options))
        except etcd3_patroni.AuthFailed:
            delivered = yaml.safe_load(CONFIGURATION.read_text(encoding="utf-8"))["etcd3"]
            if delivered["password"] == client.password:
                raise
            client.password = delivered["password"]
            return bool(login(client, **options))

    def _noted(self, request: Callable[..., Any], *arguments: object) -> Any:  # noqa: ANN401  # JSON
        try:
            answer = request(*arguments)
        except etcd3_patroni.AuthNotEnabled:
            self._without_users = True
            raise
        self._without_users = False
        return answer

    def _postgresql_cluster_loader(self, path: str) -> Any:  # noqa: ANN401  # Patroni's
        """Refuse an etcd without users: it has lost its data, and the first to come would lead."""
        if self._without_users:
            self.retry(self._authenticate)
        found = super()._postgresql_cluster_loader(path)
        if self._without_users:
            raise etcd3_patroni.Etcd3Error("etcd a perdu ses données : « invoke up »")
        return found

    def _cluster_from_nodes(self, nodes: dict[str, dict[str, Any]]) -> Any:  # noqa: ANN401  # Patroni's
        if self._shared and f"quarantine/{self._name}" in nodes:
            # Before PostgreSQL starts: pg_rewind would erase what `invoke failover` gave up.
            sys.exit(f"{self._name} est en quarantaine : voir « invoke status ».")
        self.timeline_taken = taken(nodes)
        self._history = nodes.get("history", {}).get("value")
        kept = {key: node for key, node in nodes.items() if not key.startswith(self._MEMBERS)}
        for name, addresses in self._members.items():
            if node := nodes.get(self._MEMBERS + name):
                value = json.dumps(member(_json(node["value"]), addresses))
                kept[self._MEMBERS + name] = node | {"value": value}
        if self._shared and (node := nodes.get(self._CONFIG)):
            kept[self._CONFIG] = node | {"value": json.dumps(self._believed(node))}
        return super()._cluster_from_nodes(kept)

    def set_history_value(self, value: str) -> bool:
        """Write only a change: after a skipped timeline, Patroni would write it at each round."""
        return value == self._history or bool(super().set_history_value(value))

    def _believed(self, node: dict[str, Any]) -> Any:  # noqa: ANN401  # JSON
        found = _json(node["value"])
        believed = shared(found, self._shared | {"pause": False})
        if found != believed and self._warned != node["mod_revision"]:
            self._warned = node["mod_revision"]
            logger.warning("etcd : /config dépasse ce que partage patroni.yml, ignoré : %r", found)
        return believed
