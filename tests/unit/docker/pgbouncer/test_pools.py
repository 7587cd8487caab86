"""Test how a pooler shares its connections among databases (docker/pgbouncer/pools.py)."""

import random

from pgbouncer import pools

SIZES = (2, 30, 40)
IDLE = [pools.Pool(f"b{n}", 1, 0) for n in range(49)]


def test_busy_database_gets_what_idle_ones_leave():
    """The first connection of each pool does not count against the shared ones."""
    said = pools.orders([[*IDLE, pools.Pool("occupée", 2, 100)], []], *SIZES)

    assert said == ["SET default_pool_size = 30", "SET server_idle_timeout = 600"]


def test_first_busy_database_makes_room_for_the_next():
    """Its connections are never idle, so only a RECONNECT frees them."""
    busy = [pools.Pool('a"b', 30, 50), pools.Pool("c", 20, 50)]

    assert pools.orders([[*IDLE, *busy], []], *SIZES) == [
        "SET default_pool_size = 20",
        "SET server_idle_timeout = 1",
        'RECONNECT "a""b"',
    ]


def test_level_is_the_largest_that_fits():
    draw = random.Random(31)  # noqa: S311  # seeded
    for _ in range(300):
        asked = [draw.choice((0, 1, draw.randrange(100))) for _ in range(draw.randrange(60))]
        size = pools.level([pools.Pool("b", 0, one) for one in asked], *SIZES)
        beyond_first = [sum(min(one, n) - 1 for one in asked if one) for n in (size, size + 1)]

        assert size == 2 or beyond_first[0] < 40
        assert size == 30 or beyond_first[1] >= 40


def test_sessions_take_what_is_free_and_no_more():
    """A connection that a client holds is never counted as free."""
    draw = random.Random(46)  # noqa: S311  # seeded
    for _ in range(500):
        found = [pools.Pool(f"b{n}", draw.randrange(40), draw.randrange(30)) for n in range(3)]
        size = pools.session_level([found, [pools.Pool("r", 95, 0)]], 75, 100)
        granted = sum(max(one.held, min(one.held + one.waiting, size)) for one in found)
        wanted = sum(one.held + one.waiting for one in found)

        assert granted <= 100 or size == pools.SESSION_FLOOR
        assert granted == wanted or granted > 100 - len(found)
