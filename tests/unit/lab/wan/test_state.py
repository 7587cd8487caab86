"""Test that the state of the simulated link is read back from the namespaces, never stored."""

from __future__ import annotations

import pytest

from citadelle.clients.oneoff import namespace
from citadelle.lab.wan.cross_site import TABLE
from citadelle.lab.wan.emulation import CUT, DELAY_LINE, NETEM, Impairment, LinkState
from tests.laboratory import NODES
from tests.unit.lab.wan.test_cross_site import REMOTE, TWO

SLOW = Impairment(DELAY_LINE, "", "latency=40ms jitter=10ms")
# This is the longest comment that nft accepts (NFTNL_UDATA_COMMENT_MAXLEN).
LONGEST = 128


def state(placed: Impairment, *missing: str, lines: frozenset[str] = frozenset(NODES)) -> LinkState:
    """Return a state in which all nodes run, and all but ``missing`` have the impairment."""
    seen = {node: None if node in missing else placed for node in NODES}
    if placed.tool == CUT:
        seen = {node: seen[node] if node in REMOTE else None for node in NODES}
    return LinkState(TWO, seen, lines)


@pytest.mark.parametrize(
    "placed", [SLOW, Impairment(CUT), Impairment(CUT, "dc2"), Impairment(NETEM, "dc2", "loss=1%")]
)
def test_read_back_from_the_comment(placed: Impairment) -> None:
    """The text imitates nft's listing, with another table before ours."""
    text = namespace.table(TABLE, [], [], str(placed)).replace("  comment", "\tcomment")
    assert Impairment.read(f"table inet other {{\n}}\n{text}") == placed


def test_foreign_table_is_ignored() -> None:
    """Another table's comment is not taken for ours."""
    other = namespace.table("inet other", [], [], str(SLOW))
    assert Impairment.read(other) is None


def test_longest_comment_fits() -> None:
    worst = Impairment(
        DELAY_LINE, "d" * 40, "latency=4999.5ms jitter=4999.5ms loss=99.99% rate=9999999kbit"
    )
    assert len(str(worst)) < LONGEST


def test_complete_impairment_has_no_problem() -> None:
    """An impairment that is in place on every expected node has no problem."""
    assert state(SLOW).problems() == []
    assert state(Impairment(CUT)).problems() == []


def test_absent_impairment_is_not_a_problem() -> None:
    """The absence of any impairment is not a problem."""
    assert LinkState(TWO, dict.fromkeys(NODES), frozenset()).problems() == []


def test_recreated_node_is_reported() -> None:
    """A recreated node has lost its rules."""
    assert state(SLOW, "pg3").problems() == ["pg3 : rien (recréé ou redémarré depuis)"]


def test_cut_is_expected_at_one_end() -> None:
    """The nodes of the preferred datacentre need no rule for a cut."""
    assert state(Impairment(CUT), "etcd3").problems() == [
        "etcd3 : rien (recréé ou redémarré depuis)"
    ]


def test_stopped_node_is_reported() -> None:
    found = state(SLOW)
    seen = {node: placed for node, placed in found.seen.items() if node != "pg3"}

    assert LinkState(TWO, seen, found.lines).problems() == ["pg3 : arrêté"]


def test_dead_line_is_told() -> None:
    """A dead delay line lets packets through at once, which would falsify measurements."""
    lines = frozenset(NODES) - {"pg1"}
    problems = state(SLOW, lines=lines).problems()

    assert problems == ["pg1 : ligne à retard morte, tout passe sans attendre"]


def test_netem_needs_no_line() -> None:
    """With netem, the kernel delays the packets itself."""
    assert state(Impairment(NETEM, "", "loss=1%"), lines=frozenset()).problems() == []


def test_interrupted_between_two_commands() -> None:
    """Some nodes have the old impairment, and others the new one."""
    found = state(SLOW)
    other = Impairment(DELAY_LINE, "", "latency=80ms")
    problems = LinkState(TWO, {**found.seen, "pg3": other}, found.lines).problems()

    assert [problem.partition(" :")[0] for problem in problems] == ["pg3"]


def test_title_names_the_emulation_tool() -> None:
    """An operator who compares figures must know whether netem or the delay line was used."""
    assert "netem" in Impairment(NETEM, "", "loss=1%").title(TWO).partition("noyau n'a")[0]
    assert "NFQUEUE" in SLOW.title(TWO)
    assert "coupé" in Impairment(CUT).title(TWO)
