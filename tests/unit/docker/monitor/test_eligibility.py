"""Test which standbys the primary keeps from being synchronous (docker/monitor/eligibility.py)."""

import pytest
from monitor import eligibility
from monitor.eligibility import Eligibility, Roles, Standby


class Primary:
    """A primary that writes all the time, with pg2 as its synchronous standby."""

    def __init__(self, candidates=("pg2", "pg3"), wanted=1):
        self.judge, self.position = Eligibility(), 0
        self.flushed = {"pg2": 0, "pg3": 0}
        self.roles = Roles(["pg2"], candidates, wanted)

    def run(self, seconds, stalled=(), lossy=(), absent=()):
        """Return the standbys that are set aside after this time."""
        for _ in range(round(seconds / eligibility.PERIOD_SECONDS)):
            self.position += 1
            self.flushed |= {name: self.position for name in self.flushed if name not in stalled}
            present = self.flushed.keys() - absent
            seen = {name: Standby(self.flushed[name], name in lossy) for name in present}
            self.judge.update(self.position, seen, self.roles)
        return set(self.judge.excluded)


def test_lagging_standby_is_behind_until_it_is_level():
    primary = Primary()
    primary.run(2, stalled=["pg3"])
    assert primary.judge.behind == {"pg3"}

    primary.flushed["pg3"] = primary.position - 1
    primary.run(0.5, stalled=["pg3"])
    assert primary.judge.behind == {"pg3"}

    primary.run(0.5)
    assert primary.judge.behind == set()


def test_standby_that_may_be_promoted_is_never_behind():
    primary = Primary(candidates=["pg2"])

    assert primary.run(60, stalled=["pg2"]) == set()
    assert primary.judge.behind == set()


@pytest.mark.parametrize("mode", [{"wanted": 2}, {"is_strict": True, "candidates": ["pg3"]}])
def test_lagging_standby_is_awaited_where_copies_matter_more(mode):
    primary = Primary()
    primary.roles = primary.roles._replace(**mode)
    primary.run(10, stalled=["pg3"])

    assert primary.judge.behind == set()


def test_standby_that_keeps_stalling_stays_out():
    primary = Primary()
    assert primary.run(3.5, stalled=["pg2"]) == {"pg2"}
    primary.roles = primary.roles._replace(synchronous=["pg3"], candidates=["pg3"])

    for _ in range(20):
        assert primary.run(8.5) == {"pg2"}
        assert primary.run(3.5, stalled=["pg2"]) == {"pg2"}

    assert primary.run(60, absent=["pg2"]) == {"pg2"}
    assert primary.run(20) == set()


def test_relapse_takes_longer_to_forgive():
    primary = Primary()
    primary.run(3.5, stalled=["pg2"])
    primary.run(30)
    primary.run(3.5, stalled=["pg2"])

    assert primary.run(60) == {"pg2"}
    assert primary.run(5) == set()


def test_packet_loss_is_named():
    primary = Primary()
    for _ in range(eligibility.MOST_INCIDENTS):
        assert primary.run(2) == set()
        primary.run(0.5, lossy=["pg2"])

    assert primary.judge.excluded["pg2"].reason == eligibility.LOSES_PACKETS


def test_rare_incidents_are_tolerated():
    primary = Primary()
    for _ in range(20):
        assert primary.run(2, stalled=["pg2"]) | primary.run(20) == set()


@pytest.mark.parametrize(
    ("primary", "trouble"),
    [
        pytest.param(Primary(), {"stalled": ["pg2", "pg3"]}, id="both are late"),
        pytest.param(Primary(), {"stalled": ["pg2"], "absent": ["pg3"]}, id="substitute is down"),
        pytest.param(Primary(wanted=2), {"stalled": ["pg2"]}, id="both must be synchronous"),
    ],
)
def test_standby_keeps_its_place_without_a_sound_substitute(primary, trouble):
    assert primary.run(10, **trouble) == set()


@pytest.mark.parametrize("trouble", [{"absent": ["pg3"]}, {"stalled": ["pg3"]}])
def test_standby_returns_when_its_substitute_fails(trouble):
    primary = Primary()
    primary.run(3.5, stalled=["pg2"])

    assert primary.run(3, **trouble) == set()


def test_damaged_standby_is_replaced_only_while_a_sound_one_follows():
    primary = Primary()
    primary.roles = primary.roles._replace(damaged=["pg2"])
    primary.run(0.5)
    assert primary.judge.replaced == {"pg2"}
    primary.roles = primary.roles._replace(synchronous=["pg3"], candidates=["pg3"])
    primary.run(600)
    assert primary.judge.replaced == {"pg2"}

    primary.run(0.5, absent=["pg3"])
    assert primary.judge.replaced == set()
    primary.run(19)
    assert primary.judge.replaced == set()
    primary.run(2)
    assert primary.judge.replaced == {"pg2"}


@pytest.mark.parametrize(
    ("roles", "stalled"),
    [
        pytest.param({"damaged": ["pg2", "pg3"]}, [], id="damaged too"),
        pytest.param({"candidates": ["pg2"]}, [], id="never synchronous"),
        pytest.param({"wanted": 2}, [], id="both are needed"),
        pytest.param({}, ["pg3"], id="behind"),
    ],
)
def test_damaged_standby_stays_without_a_substitute(roles, stalled):
    primary = Primary()
    primary.run(5, stalled=stalled)
    primary.roles = primary.roles._replace(**{"damaged": ["pg2"]} | roles)

    primary.run(60, stalled=stalled)

    assert primary.judge.replaced == set()


@pytest.mark.parametrize(
    ("synchronous", "damaged", "barred"),
    [
        (["pg2", "pg3"], ["pg2"], {"pg2"}),
        (["pg2", "pg3"], ["pg2", "pg3"], set()),
        (["pg2"], ["pg2"], set()),
    ],
)
def test_damaged_standby_is_barred_only_beside_a_sound_one(synchronous, damaged, barred):
    assert Roles(synchronous, ["pg2", "pg3"], damaged=damaged).not_to_promote() == barred
