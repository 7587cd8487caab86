"""Test that the pooler gives PostgreSQL's answer, an error or a warning, never another answer."""

import contextlib
import secrets

import pytest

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
    keys = {service: secrets.randbits(31) for service in (entry, DIRECT[entry])}
    sides = [Side(connect.parameters(cluster, s), f"throwaway_{k}", k) for s, k in keys.items()]
    exact = entry == "pooled_session"
    with contextlib.closing(Client(connect.parameters(cluster, "rw"))) as admin:
        seen = Play(admin, sides, seed).run(STEPS, exact=exact)

    assert seen["executed"] > STEPS / 20, seen
    assert seen["error"]
    assert exact or (seen["warned"] and seen["disconnected"]), seen
