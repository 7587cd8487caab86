"""Test that a client can log in to PostgreSQL at the pod's address, over TLS only.

Other roles, here and through HAProxy, are tested in tests/security (test_passwords.py,
test_superuser.py, test_internal_roles.py), and older TLS versions in its test_protocols.py.
"""

from __future__ import annotations

import psycopg
import pytest

from citadelle.model.cluster import Cluster
from tests.probes import application, postgres
from tests.target import PG


@pytest.mark.parametrize("node", PG)
def test_client_logs_in_over_tls_13(cluster: Cluster, node: str) -> None:
    """This shows that the refusals below do not come from a dead port."""
    options = postgres.direct(cluster, node) | application.monitoring(cluster)
    with psycopg.connect(**options, autocommit=True) as found:
        sql = "SELECT version FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
        assert found.execute(sql).fetchone() == ("TLSv1.3",)


@pytest.mark.parametrize("node", PG)
@pytest.mark.parametrize("kind", ["app", "monitoring", "postgres"])
def test_clear_text_is_refused(cluster: Cluster, kind: str, node: str) -> None:
    """Even the right password is refused without TLS."""
    s = cluster.settings
    login = {
        "user": getattr(s, f"{kind}_user"),
        "password": getattr(s, f"{kind}_password").reveal(),
    }
    options = postgres.direct(cluster, node) | login | {"sslmode": "disable"}
    with pytest.raises(psycopg.OperationalError, match=r"pg_hba\.conf rejects.*no encryption"):
        psycopg.connect(**options)
