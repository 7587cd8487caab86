"""Tell from the site's files where APP_USER may enter, and give the account that replaces it."""

from __future__ import annotations

from ipaddress import ip_address, ip_network

import pytest

from citadelle.databases import access
from citadelle.model.cluster import Cluster
from tests.probes import workstation


def monitoring(cluster: Cluster) -> dict[str, str]:
    """Return the login of the monitoring account, which every entry admits from any address."""
    s = cluster.settings
    return {"user": s.monitoring_user, "password": s.monitoring_password.reveal()}


def is_admitted(cluster: Cluster, address: str) -> bool:
    """Tell whether databases.yml lets the application connect from an address."""
    s = cluster.settings
    for one in s.catalog.accesses():
        if one.database == s.app_database and s.app_user in one.accounts:
            networks = one.networks or ["0.0.0.0/0"]
            return any(ip_address(address) in ip_network(network) for network in networks)
    return False


def enters_directly(cluster: Cluster, address: str) -> bool:
    """Tell whether it may also bypass PgBouncer, which POOLING=strict leaves to a slot's reader."""
    s = cluster.settings
    reads_a_slot = any(slot.role == s.app_user for slot in s.catalog.slots)
    return is_admitted(cluster, address) and (s.pooling != "strict" or reads_a_slot)


def obstacle(cluster: Cluster) -> str:
    """Return why the site's files keep the application from writing from here, or ""."""
    for pooler in cluster.pgbouncer:
        if not is_admitted(cluster, address := workstation.address(cluster, pooler)):
            return f"databases.yml n'admet pas {cluster.settings.app_user} depuis {address}"
    return access.application_refusal(cluster.settings, {})


def require(cluster: Cluster) -> None:
    """Skip a test that only the application can run, if it cannot work from this machine."""
    if reason := obstacle(cluster):
        pytest.skip(reason)


def service(cluster: Cluster, *, read_only: bool = False) -> str:
    """Return the application's most direct service, or skip the test if it has none."""
    require(cluster)
    if cluster.settings.pooling == "strict":
        return "pooled_ro" if read_only else "pooled_session"
    return "ro" if read_only else "rw"
