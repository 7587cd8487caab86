"""Test who PostgreSQL admits from a load balancer's own address."""

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.deploy import images
from tests.confined import Confined
from tests.laboratory import HAPROXY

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
def test_right_password_is_not_enough(topology, balancer, account, database, words):
    """The client shares HAProxy's network namespace and, like HAProxy, has no certificate."""
    s, network = topology.settings, f"container:{topology.container(balancer)}"
    target = (
        f"host={topology.address(topology.pg[0], 'pg')} port={s.pg_port} sslmode=require "
        f"user={getattr(s, f'{account}_user')} dbname={database or s.app_database}"
    )
    password = getattr(s, f"{account}_password").reveal()
    beside = Confined(images.name(topology, "pg"), network)
    with pytest.raises(CitadelleError, match=words):
        beside.run("sh", "-c", LOGIN, "sh", target, stdin=f"{password}\n".encode())
