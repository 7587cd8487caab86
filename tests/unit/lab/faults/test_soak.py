"""Tests of the order in which a soak draws its faults."""

from itertools import islice

from citadelle.lab.faults import soak
from citadelle.lab.faults.catalogue import named


def drawn_faults(seed, seconds=3600):
    """Return the names of the faults drawn in at most one round."""
    return [f.name for f in islice(soak.draw(soak.UNAIDED, seed, seconds), 2 * len(soak.UNAIDED))]


def test_a_seed_gives_one_order_of_every_fault():
    """The draw also stops when its time is up."""
    assert drawn_faults(1) == drawn_faults(1) != drawn_faults(2)
    assert {*drawn_faults(1)[::2]} == {fault.name for fault in soak.UNAIDED}
    first = {name.partition("+")[0] for name in drawn_faults(1)[1::2]}
    assert first == {fault.name for fault in (*soak.FIRST_OF_PAIR, *soak.WITH_REPOSITORY)}
    assert len(drawn_faults(1, -1)) == 1


def test_pair_requires_that_the_probes_reach_an_isolated_primary():
    """A second primary would otherwise go unseen in a pair, and not in the fault alone."""
    first = soak.FIRST_OF_PAIR[0]

    assert soak.overlap(first, *named("pod-isole")).watched
    assert not soak.overlap(first, *named("pod-tue")).watched
