"""Test that the pooler gives PostgreSQL's answer, an error or a warning, never another answer."""

import contextlib
import secrets

import psycopg
import pytest

from citadelle.base.workspace import ROOT
from citadelle.clients import connect
from tests.pgbouncer._differential import Play, Side
from tests.probes.wire_client import Client

DIRECT = {"pooled": "rw", "pooled_ro": "ro", "pooled_session": "rw"}
SEEDS = [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in (2, 8))]
SEEDS += [
    pytest.param(seed, marks=[pytest.mark.slow, pytest.mark.variant])
    for seed in (*range(3, 8), *range(9, 13))
]
STEPS = 1000

pytestmark = pytest.mark.usefixtures("needs_forgotten")


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("entry", DIRECT)
def test_random_sessions_get_the_direct_answers(cluster, entry, seed):
    """A session entry differs in nothing."""
    if cluster.settings.pooling == "strict":
        pytest.skip("POOLING=strict : l'application n'entre pas en direct")
    if cluster.settings.transaction_pooling == "non" and entry != "pooled_session":
        pytest.skip("TRANSACTION_POOLING=non : aucune entrée en mode transaction")
    keys = {service: secrets.randbits(31) for service in (entry, DIRECT[entry])}
    sides = [Side(connect.parameters(cluster, s), f"throwaway_{k}", k) for s, k in keys.items()]
    exact = entry == "pooled_session"
    with contextlib.closing(Client(connect.parameters(cluster, "rw"))) as admin:
        seen = Play(admin, sides, seed).run(STEPS, exact=exact)

    assert seen["executed"] > STEPS / 20, seen
    assert seen["error"]
    assert exact or (seen["warned"] and seen["disconnected"]), seen


def _observed(parameters):
    """Return what a client sees of its connection, by the manual's subjects."""
    given = parameters | {"application_name": "probe", "options": "-c lock_timeout=7s"}
    with psycopg.connect(**given) as client:
        settings = "SELECT name, setting, reset_val FROM pg_settings"
        found = {f"`{name}`": values for name, *values in client.execute(settings)}
        who = "SELECT pg_backend_pid(), current_database(), inet_client_addr()"
        pid, database, address = client.execute(who).fetchone()
        found |= {"PID": pid == client.info.backend_pid, "Adresse": address}
        found["Nom de la base"] = database == client.info.dbname
    with contextlib.suppress(psycopg.OperationalError):
        psycopg.connect(**parameters | {"options": "-c work_mem=7MB"}).close()
        return found | {"Paramètres refusés": False}
    return found | {"Paramètres refusés": True}


def test_manual_lists_what_differs_on_the_session_entry(cluster):
    """No more and no less; every setting is compared, with its default."""
    if cluster.settings.pooling == "strict":
        pytest.skip("POOLING=strict : l'application n'entre pas en direct")
    direct, pooled = (_observed(connect.parameters(cluster, s)) for s in ("rw", "pooled_session"))
    page = (ROOT / "docs/pooler.md").read_text(encoding="utf-8")
    table = page.partition("| Sujet |")[2].partition("\n\n")[0].splitlines()[2:]

    assert {name for name in direct if direct[name] != pooled[name]} == {
        row.split("|")[1].strip() for row in table
    }
