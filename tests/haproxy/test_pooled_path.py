"""Test who PostgreSQL admits from a load balancer's own address."""

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.deploy import compose
from tests.confined import Confined
from tests.target import HAPROXY

LOGIN = 'read -r PGPASSWORD; export PGPASSWORD; exec psql -wXAt "$1" -c "SELECT 1"'


@pytest.mark.parametrize("balancer", HAPROXY)
@pytest.mark.parametrize(
    ("account", "database", "words"),
    [
        ("app", None, "requires a valid client certificate"),
        ("pgbouncer_auth", "postgres", "requires a valid client certificate"),
        # From any other address, this role needs only its password for this database.
        ("monitoring", "postgres", "pg_hba.conf rejects connection"),
    ],
)
def test_right_password_is_not_enough(cluster, balancer, account, database, words):
    """The client shares HAProxy's network namespace and, like HAProxy, has no certificate."""
    topology, s = cluster.topology, cluster.settings
    direct = [node for node in topology.pg if topology.skips_tunnel(balancer, node)]
    if not direct:
        pytest.skip("POOLED_PATH_BETWEEN_MACHINES=tunnel : ce HAProxy ne prend que le tunnel")
    target = (
        f"host={topology.seen(direct[0], 'pg', balancer)} port={s.pg_port} sslmode=require "
        f"user={getattr(s, f'{account}_user')} dbname={database or s.app_database}"
    )
    password = getattr(s, f"{account}_password").reveal()
    image = compose.tools_image(cluster, topology.machine(balancer))
    beside = Confined(image, f"container:{topology.container(balancer)}")
    with pytest.raises(CitadelleError, match=words):
        beside.run("sh", "-c", LOGIN, "sh", target, stdin=f"{password}\n".encode())
