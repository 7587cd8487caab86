"""Enable etcd's authentication before Patroni starts, and keep its passwords in line with .env."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.clients.etcd import Etcd, EtcdError, prefix, range_of
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.variables import Secret
from citadelle.model.topology import Topology
from citadelle.model.topology.credentials import PATRONI_USER

PATRONI_ROLE = "patroni"
# etcd's authpb.Permission.Type: READ 0, WRITE 1, READWRITE 2.
READWRITE = 2
# etcd returns this message for a wrong password.
AUTH_FAILED = "invalid user ID or password"


def ensure_auth(cluster: Cluster) -> bool:
    """Create the users and the role, enable authentication, and return whether anything changed.

    The current state is checked first, because any write to the auth store, even an identical one,
    would invalidate the tokens of a running cluster.

    Raises:
        CitadelleError: when etcd's root password is not the one of .env.
    """
    etcd = Etcd(cluster)
    settings = cluster.settings
    root = settings.etcd_root_password.reveal()
    patroni = settings.etcd_patroni_password.reveal()
    enabled = _auth_enabled(etcd)
    if enabled:
        _login_root(etcd, root)
    changed = _ensure_users(etcd, {"root": root, PATRONI_USER: patroni}, check=enabled)
    changed |= _ensure_role(etcd, cluster.topology)
    changed |= _grant(etcd, "root", "root") | _grant(etcd, PATRONI_USER, PATRONI_ROLE)
    if not enabled:
        etcd.call("/auth/enable", {})
    return changed or not enabled


def is_blank(cluster: Cluster) -> bool:
    """Tell whether etcd has never been set up, or has lost its data."""
    return not _auth_enabled(Etcd(cluster))


def refuses_root(cluster: Cluster) -> bool:
    """Tell whether etcd answers and rejects the root password of .env."""
    try:
        Etcd(cluster).login("root", cluster.settings.etcd_root_password.reveal())
    except CitadelleError as error:
        return AUTH_FAILED in str(error)
    return False


def change_root(cluster: Cluster, old: Secret) -> None:
    """Change root's password from ``old`` to that of .env, unless this is already done."""
    etcd = Etcd(cluster)
    new = cluster.settings.etcd_root_password.reveal()
    try:
        etcd.login("root", new)
    except EtcdError:
        _login_root(etcd, old.reveal())
        etcd.call("/auth/user/changepw", {"name": "root", "password": new})


def _auth_enabled(etcd: Etcd) -> bool:
    """Tell whether authentication is enabled. If so, even this request requires a user."""
    try:
        return bool(etcd.call("/auth/status", {}).get("enabled"))
    except EtcdError as error:
        if "user name is empty" in str(error):
            return True
        raise


def _login_root(etcd: Etcd, password: str) -> None:
    try:
        etcd.login("root", password)
    except EtcdError:
        raise CitadelleError(
            "etcd refuse ETCD_ROOT_PASSWORD : remettez l'ancien dans .env ; pour en changer, "
            "« invoke rotate --passwords »."
        ) from None


def _ensure_users(etcd: Etcd, users: dict[str, str], *, check: bool) -> bool:
    known = etcd.call("/auth/user/list", {}).get("users", [])
    changed = False
    for user, password in users.items():
        if user not in known:
            _add(etcd, "/auth/user/add", {"name": user, "password": password})
        elif (user != "root" or not check) and not _accepts(etcd, user, password, check=check):
            etcd.call("/auth/user/changepw", {"name": user, "password": password})
        else:
            continue
        changed = True
    return changed


def _add(etcd: Etcd, path: str, body: dict[str, object]) -> None:
    """Add a user or a role, and accept that it already exists.

    After a timeout, the request is retried on the next member although the first one may have
    applied it. This has been seen on a loaded machine.
    """
    try:
        etcd.call(path, body)
    except EtcdError as error:
        if "already exists" not in str(error):
            raise


def _accepts(etcd: Etcd, user: str, password: str, *, check: bool) -> bool:
    """Tell whether a password is valid. It cannot be checked before authentication is enabled."""
    if not check:
        return False
    try:
        etcd.call("/auth/authenticate", {"name": user, "password": password})
    except EtcdError:
        return False
    return True


def _ensure_role(etcd: Etcd, topology: Topology) -> bool:
    wanted = range_of(prefix(topology)) | {"permType": "READWRITE"}
    if PATRONI_ROLE not in etcd.call("/auth/role/list", {}).get("roles", []):
        _add(etcd, "/auth/role/add", {"name": PATRONI_ROLE})
    granted = etcd.call("/auth/role/get", {"role": PATRONI_ROLE}).get("perm", [])
    if granted == [wanted]:
        return False
    _revoke(etcd, (p for p in granted if p != wanted))
    permission = range_of(prefix(topology)) | {"permType": READWRITE}
    etcd.call("/auth/role/grant", {"name": PATRONI_ROLE, "perm": permission})
    return True


def _revoke(etcd: Etcd, permissions: Iterable[dict[str, Any]]) -> None:
    for permission in permissions:
        key = {"key": permission["key"], "range_end": permission.get("range_end", "")}
        etcd.call("/auth/role/revoke", {"role": PATRONI_ROLE, **key})


def _grant(etcd: Etcd, user: str, role: str) -> bool:
    roles = etcd.call("/auth/role/list", {}).get("roles", [])
    if role not in roles:
        _add(etcd, "/auth/role/add", {"name": role})
    if role in etcd.call("/auth/user/get", {"name": user}).get("roles", []):
        return False
    etcd.call("/auth/user/grant", {"user": user, "role": role})
    return True
