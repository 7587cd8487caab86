"""Tests of the order in which a soak draws its faults."""

from itertools import islice

from citadelle.lab.faults import soak


def drawn(seed, seconds=3600):
    """One round at most."""
    return [f.name for f in islice(soak.draw(soak.UNAIDED, seed, seconds), 2 * len(soak.UNAIDED))]


def test_a_seed_gives_one_order_of_every_fault():
    """And time ends it."""
    assert drawn(1) == drawn(1) != drawn(2)
    assert {*drawn(1)[::2]} == {fault.name for fault in soak.UNAIDED}
    first = {name.partition("+")[0] for name in drawn(1)[1::2]}
    assert first == {fault.name for fault in (*soak.FIRST_OF_PAIR, *soak.WITH_REPOSITORY)}
    assert len(drawn(1, -1)) == 1
