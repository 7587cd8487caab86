"""Make Patroni and patronictl trust etcd for cluster state, but not for addresses or commands.

An attacker with an etcd member, or Patroni's etcd password, can write what every pod reads, and
Patroni 4.1.6 trusts all of it: commands (``restore_command``, ``create_replica_methods``), a
parameter name with a line break, or an address to which it then sends passwords. Here a value is
accepted only where patroni.yml expects one: the shared settings, and the state of its members.
"""

from __future__ import annotations

import json
import logging
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import yaml
from patroni.dcs.etcd3 import AuthFailed, AuthNotEnabled, Etcd3, Etcd3Error, PatroniEtcd3Client
from patroni.utils import Retry

from citadelle.shared.etcd_keys import QUARANTINE
from overrides import filters, method, override, require

logger = logging.getLogger(__name__)
CONFIGURATION = Path("/etc/citadelle/patroni.yml")


def _init_nearest(dcs: Etcd3, config: dict[str, Any], mpp: object) -> None:
    # Without « shared », as in patronictl.yml, the operator sees /config as it is.
    dcs._members, dcs._shared = config["members"], config.get("shared")
    dcs._warned = dcs._history = None
    # promotion.py reads this, the highest timeline number that a node has used.
    dcs.timeline_taken = 0
    _patroni_init(dcs, config, mpp)
    # Patroni would choose any etcd member. The first in its file is on this machine, if there is
    # one here, so the failure of another machine does not delay this node's promotion.
    dcs._client.set_base_uri(f"https://{config['hosts'][0]}")
    # After a silent network, a random pause of up to 0.8 s could leave no time for the last
    # attempt, and the primary would step down well before its retry_timeout.
    dcs._retry.max_jitter = 0
    dcs._client.authenticate = partial(_authenticate, dcs)
    # `_request_login` updates this from etcd's answers. The token cannot be tested later, because
    # it is also unset while either thread logs in.
    dcs._without_users = not dcs._client._token


def _authenticate(dcs: Etcd3, **options: Any) -> bool:  # noqa: ANN401  # Patroni's
    """Log in again; with the password that was delivered since, if the known one is refused.

    `invoke rotate` changes it while Patroni runs: a primary that etcd refuses steps down.
    """
    client = dcs._client
    request = options.get("auth_request_func") or client.call_rpc
    options["auth_request_func"] = partial(_request_login, dcs, request)
    try:
        return bool(_patroni_authenticate(client, **options))
    except AuthFailed:
        delivered = yaml.safe_load(CONFIGURATION.read_text(encoding="utf-8"))["etcd3"]
        if delivered["password"] == client.password:
            raise
        client.password = delivered["password"]
        return bool(_patroni_authenticate(client, **options))


def _request_login(dcs: Etcd3, request: Callable[..., object], *arguments: object) -> object:
    """Send a login request, and record whether etcd has authentication enabled."""
    try:
        answer = request(*arguments)
    except AuthNotEnabled:
        dcs._without_users = True
        raise
    dcs._without_users = False
    return answer


def _load_if_it_has_users(dcs: Etcd3, path: str) -> object:
    """Refuse an etcd without users: it has lost its data, and any node could become leader."""
    if dcs._without_users:
        dcs.retry(dcs._client.authenticate)
    found = _patroni_load(dcs, path)
    if dcs._without_users:
        raise Etcd3Error("etcd a perdu ses données : « invoke up »")
    return found


def _from_filtered_nodes(dcs: Etcd3, nodes: dict[str, dict[str, Any]]) -> object:
    if dcs._shared and QUARANTINE + dcs._name in nodes:
        # Exit before PostgreSQL starts: pg_rewind would erase what a forced promotion gave up.
        sys.exit(f"{dcs._name} est en quarantaine : voir « invoke status ».")
    dcs.timeline_taken = filters.taken(nodes)
    dcs._history = nodes.get("history", {}).get("value")
    kept = {key: node for key, node in nodes.items() if not key.startswith(dcs._MEMBERS)}
    for name, addresses in dcs._members.items():
        if node := nodes.get(dcs._MEMBERS + name):
            value = json.dumps(filters.member(filters.parsed(node["value"]), addresses))
            kept[dcs._MEMBERS + name] = node | {"value": value}
    if dcs._shared and (node := nodes.get(dcs._CONFIG)):
        kept[dcs._CONFIG] = node | {"value": json.dumps(_filtered_config(dcs, node))}
    return _patroni_from_nodes(dcs, kept)


def _set_changed_history(dcs: Etcd3, value: str) -> bool:
    """Write only a change: after a skipped timeline, Patroni would write it at each round."""
    if value == dcs._history:
        return True
    return bool(_patroni_set_history(dcs, value))


def _filtered_config(dcs: Etcd3, node: dict[str, Any]) -> object:
    """Return the accepted part of /config, and warn about the rest once for each revision."""
    found = filters.parsed(node["value"])
    accepted = filters.shared(found, dcs._shared | {"pause": False})
    if found != accepted and dcs._warned != node["mod_revision"]:
        dcs._warned = node["mod_revision"]
        logger.warning("etcd : /config dépasse ce que partage patroni.yml, ignoré : %r", found)
    return accepted


require(Etcd3, "_client", "_name", "_CONFIG", "_MEMBERS", "retry", "_retry")
require(Retry, "max_jitter")
require(PatroniEtcd3Client, "_token", "password", "call_rpc", "set_base_uri")
_patroni_authenticate = method(PatroniEtcd3Client, "authenticate", "e934e12e820e")
_patroni_init = override(Etcd3, "__init__", "32dbbea59253", _init_nearest)
_patroni_load = override(Etcd3, "_postgresql_cluster_loader", "d78e91656a80", _load_if_it_has_users)
_patroni_from_nodes = override(Etcd3, "_cluster_from_nodes", "ed82461ada46", _from_filtered_nodes)
_patroni_set_history = override(Etcd3, "set_history_value", "5b5a0710c780", _set_changed_history)
