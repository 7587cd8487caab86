"""Test where a history file is found to leave each earlier timeline."""

from citadelle.apply.nodes import divergence

REASON = "no recovery target specified"
FAILOVERS = f"1\t0/9000000\t{REASON}\n\n2\t0/10000000\t{REASON}\n"


def test_each_failover_ends_one_timeline():
    assert divergence.forks(FAILOVERS) == {1: "0/9000000", 2: "0/10000000"}


def test_restore_to_before_a_failover_ends_the_earlier_timelines_too():
    """A node that stayed on the first timeline may have commits that the restore has given up."""
    history = f"{FAILOVERS}\n3\t0/5000000\tbefore 2027-01-08 10:00:00+00\n"

    assert divergence.forks(history) == dict.fromkeys((1, 2, 3), "0/5000000")
