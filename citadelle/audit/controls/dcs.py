"""Controls on etcd: authentication, users, permissions, version and leases."""

from __future__ import annotations

import base64
import functools
import json
import re
from collections.abc import Iterator
from typing import Any

from citadelle.audit.control import Control, Finding
from citadelle.audit.inspection import versions
from citadelle.audit.reads import cached, conclude, http_status, inside_command, no_answer, on_each
from citadelle.clients import etcd, https
from citadelle.clients.etcd import Etcd, EtcdError
from citadelle.clients.etcd_users import PATRONI_ROLE
from citadelle.deploy.images import ETCD_MINIMUM
from citadelle.model.cluster import Cluster
from citadelle.model.topology.credentials import PATRONI_USER

MANUAL = "Manuel etcd 3.5, Role-based access control"

# Patroni holds one lease per node, and each restart leaves one behind until it expires.
LEASES = 50
# With these errors, a member says that it could not process a request, not that it refuses it.
UNAVAILABLE = re.compile(
    "timed out|deadline exceeded|context canceled|no leader|leader changed|too many requests"
    "|server stopped|connection error"
)


@cached
def _session(cluster: Cluster, user: str) -> Etcd:
    s = cluster.settings
    secret = s.etcd_root_password if user == "root" else s.etcd_patroni_password
    found = Etcd(cluster)
    found.login(user, secret.reveal())
    return found


def value(cluster: Cluster, name: str) -> Any:  # noqa: ANN401  # JSON
    """Return the decoded JSON value of one of the cluster's keys in etcd."""
    key = etcd.key_of(etcd.prefix(cluster.topology) + name)
    [found] = _session(cluster, "root").call("/kv/range", key)["kvs"]
    return json.loads(base64.b64decode(found["value"]))


def _command(arguments: str, user: str = "root") -> str:
    """Return the auditor's command; the task keeps the password off etcdctl's command line."""
    return f'invoke etcdctl --user {user} --arguments "{arguments}"'


def _refusal(call: functools.partial[dict[str, Any]]) -> str:
    """Return etcd's error message for a call, or an empty string if it succeeds."""
    try:
        call()
    except EtcdError as error:
        if UNAVAILABLE.search(str(error)):
            raise no_answer("etcd", str(error)) from error
        return str(error)
    return ""


def _authentication(cluster: Cluster) -> Finding:
    anonymous = Etcd(cluster)
    body = etcd.range_of(etcd.prefix(cluster.topology))
    reason = _refusal(functools.partial(anonymous.call, "/kv/range", body))
    faults = (
        [] if "user name is empty" in reason else [f"lecture sans mot de passe : {reason or 'OK'}"]
    )
    good = f"lecture avec un certificat, sans mot de passe : refus (« {reason} »)"
    return conclude(faults, good, _command("auth status"))


def _users(cluster: Cluster) -> Finding:
    call = _session(cluster, "root").call
    wanted = {"root": ["root"], PATRONI_USER: [PATRONI_ROLE]}
    names = call("/auth/user/list", {}).get("users", [])
    found = {name: call("/auth/user/get", {"name": name}).get("roles", []) for name in names}
    faults = [f"utilisateurs et rôles : {found}"] if found != wanted else []
    good = "deux utilisateurs, root et patroni, un rôle chacun"
    return conclude(faults, good, _command("user list"))


def _role(cluster: Cluster) -> Finding:
    prefix = etcd.prefix(cluster.topology)
    granted = _session(cluster, "root").call("/auth/role/get", {"role": PATRONI_ROLE}).get("perm")
    wanted = [etcd.range_of(prefix) | {"permType": "READWRITE"}]
    faults = [f"droits du rôle {PATRONI_ROLE} : {granted}"] if granted != wanted else []
    good = f"une seule plage, lecture et écriture : {prefix} (barre finale comprise)"
    return conclude(faults, good, _command(f"role get {PATRONI_ROLE}"))


def _outside_prefix(cluster: Cluster) -> Finding:
    call = _session(cluster, PATRONI_USER).call
    scope = cluster.name
    ranges: dict[str, dict[str, object]] = {
        f"/service/{scope}2/": etcd.range_of(f"/service/{scope}2/"),
        "toutes les clés": {"key": "AA==", "range_end": "AA=="},
    }
    tries = {name: ("/kv/range", body) for name, body in ranges.items()}
    tries["liste des utilisateurs"] = ("/auth/user/list", {})

    def faults() -> Iterator[str]:
        for name, (path, body) in tries.items():
            reason = _refusal(functools.partial(call, path, body))
            if "permission denied" not in reason:
                yield f"{PATRONI_USER} lit {name} : {reason or 'accordé'}"

    good = f"{', '.join(tries)} : « permission denied »"
    return conclude(faults(), good, _command("get --prefix / --keys-only", PATRONI_USER))


def _profiler(cluster: Cluster) -> Finding:
    tls = https.context(cluster.home, "dcs-client")
    port = cluster.settings.etcd_client_port

    def faults(node: str) -> Iterator[str]:
        address = cluster.topology.inside(node, "dcs")
        answer = https.request(tls, "GET", address, port, "/debug/pprof/", server_name=node)
        if http_status(node, answer) != 404:  # noqa: PLR2004  # HTTP
            yield f"/debug/pprof/ : {answer.status_code}"

    folder = (cluster.home.pki / "dcs-client").relative_to(cluster.home.path)
    first = cluster.etcd[0]
    command = (
        f"curl --resolve {first}:{port}:{cluster.topology.address(first, 'dcs')} "
        f"--cacert {folder}/ca.crt --cert {folder}/operator.crt --key {folder}/operator.key "
        f"https://{first}:{port}/debug/pprof/"
    )
    return conclude(on_each(cluster.etcd, faults), "/debug/pprof/ : 404", command)


def _version(cluster: Cluster) -> Finding:
    """Check etcd's version: its package index is undated, so nothing else reveals a rollback."""
    found = versions.reported(cluster, "etcd")
    least = versions.numbers(ETCD_MINIMUM)
    faults = [f"{name} : {text}" for name, text in found.items() if versions.numbers(text) < least]
    command = inside_command(cluster, cluster.etcd[0], "etcd", "--version")
    return conclude(faults, f"au moins {ETCD_MINIMUM}", command)


def _leases(cluster: Cluster) -> Finding:
    """Count the leases: in etcd 3.5, a client certificate is enough to fill a member with them."""
    count = len(_session(cluster, "root").call("/lease/leases", {}).get("leases", []))
    faults = [f"{count} baux : quelqu'un en crée sans fin"] if count > LEASES else []
    good = f"{count} baux (quelques-uns par nœud PostgreSQL ; au plus {LEASES})"
    return conclude(faults, good, _command("lease list"))


CONTROLS = (
    Control("ET-01", "Un certificat seul ne donne rien", (MANUAL,), _authentication),
    Control("ET-02", "Deux utilisateurs, un rôle chacun", (MANUAL,), _users),
    Control("ET-03", "Le rôle de Patroni se limite à son préfixe", (MANUAL,), _role),
    Control("ET-04", "Patroni ne lit ni n'administre rien d'autre", (MANUAL,), _outside_prefix),
    Control("ET-05", "Pas de profileur", (), _profiler),
    Control("ET-06", "Pas d'etcd plus ancien que celui du projet", (), _version),
    Control("ET-07", "Pas plus de baux que Patroni n'en demande", (), _leases),
)
