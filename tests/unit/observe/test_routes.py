"""Test what a change at HAProxy's socket closes, and which operations it makes refuse."""

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.deploy import render
from citadelle.model.drift import Effect, Repair
from citadelle.observe import drift, routes
from citadelle.observe.drift import proxies
from tests.laboratory import CONTAINERS, HAPROXY
from tests.unit import factory, fake_proxies
from tests.unit.fake_proxies import DRAIN, INHERITED_MAINT, MAINT, WEIGHTLESS

TOPOLOGY = factory.topology()


@pytest.fixture
def sockets(monkeypatch):
    """Install fake proxies whose primary is pg1."""
    return fake_proxies.install(monkeypatch)


def proxy_drift():
    """Return the drift of every proxy."""
    return drift.runtime(TOPOLOGY, proxies.names(TOPOLOGY)).drift


def refusals(target):
    """Return why a switchover to this node would be refused."""
    return [*routes.to_new_primary(TOPOLOGY, target)]


@pytest.mark.usefixtures("sockets")
def test_untouched_proxies_refuse_nothing():
    """A standby is down in the write backend, and that is no drift."""
    routes.require_open(TOPOLOGY)

    assert (proxy_drift(), refusals("pg2"), routes.closed_to(TOPOLOGY, "pg1")) == ([], [], [])


@pytest.mark.parametrize(
    ("server", "state", "undo"),
    [
        ("rw/pg2", MAINT, "set server rw/pg2 state ready"),
        ("rw/pg2", DRAIN, "set server rw/pg2 state ready"),
        ("rw/pg2", WEIGHTLESS, "set server rw/pg2 weight 1"),
        ("check_rw/pg2", MAINT, "set server check_rw/pg2 state ready"),
    ],
)
def test_standby_cut_off_at_one_balancer_is_not_promoted(sockets, server, state, undo):
    """The other standby can still be promoted, and the current primary still gets writes."""
    sockets.servers["haproxy2", server] = state
    (refusal,) = refusals("pg2")

    assert "haproxy2" in refusal
    assert undo in refusal
    assert (refusals("pg3"), routes.closed_to(TOPOLOGY, "pg1")) == ([], [])
    with pytest.raises(CitadelleError, match=undo):
        routes.require_open(TOPOLOGY)


def test_inherited_state_is_undone_where_it_was_set(sockets):
    """A server that tracks another cannot be made ready by itself."""
    sockets.servers |= {
        ("haproxy1", "check_rw/pg1"): MAINT,
        ("haproxy1", "rw/pg1"): INHERITED_MAINT,
    }

    assert [one.undo for one in proxy_drift()] == ["set server check_rw/pg1 state ready"]
    assert len(routes.closed_to(TOPOLOGY, "pg1")) == 1


def test_one_drained_replica_closes_nothing(sockets):
    """The other one serves the reads, before a switchover and after."""
    sockets.set_everywhere("ro/pg3", DRAIN)

    assert [one.effect for one in proxy_drift()] == [Effect.NARROWS] * len(HAPROXY)
    assert (refusals("pg2"), refusals("pg3")) == ([], [])


def test_last_replica_closes_the_reads(sockets):
    """The former primary would serve them again, unless it is drained too."""
    sockets.servers |= {("haproxy1", "ro/pg2"): DRAIN, ("haproxy1", "ro/pg3"): MAINT}

    assert [one.effect for one in proxy_drift()] == [Effect.CLOSES] * 2
    assert refusals("pg2") == []
    sockets.servers["haproxy1", "ro/pg1"] = MAINT
    (refusal,) = refusals("pg2")
    assert "haproxy1 n'aurait plus de réplica" in refusal


def test_target_must_be_checked_reached_and_let_in(sockets):
    """Each cause is named with the proxy that has it."""
    sockets.unchecked.add(("haproxy1", "check_rw/pg2"))
    sockets.statistics["haproxy2"] = ["check_rw,pg2,,DOWN,* L4CON,", "check_rw,pg3,,DOWN,L7STS,"]
    sockets.servers["pg2-gw", "postgresql/postgresql"] = MAINT
    said = "\n".join(refusals("pg2"))

    assert "enable health check_rw/pg2" in said
    assert "haproxy2 ne joint pas pg2" in said
    assert "pg2-gw, serveur postgresql/postgresql : maint" in said
    assert refusals("pg3") == []


@pytest.mark.parametrize(("name", "count"), [("haproxy2", 1), ("pg2-gw", 1), ("pg3-gw", 0)])
def test_unknown_route_is_not_an_open_one(sockets, name, count):
    """Only the proxies on the way to the target count."""
    sockets.silent.add(name)

    assert len(refusals("pg2")) == count


@pytest.mark.parametrize(
    ("row", "effect", "repair", "undo"),
    [
        ("rw,FRONTEND,50,PAUSED,,", Effect.CLOSES, Repair.ON_REQUEST, "enable frontend rw"),
        ("rw,FRONTEND,50,STOP,,", Effect.CLOSES, Repair.MANUAL, "invoke restart haproxy1"),
        ("rw,FRONTEND,0,FULL,,", Effect.CLOSES, Repair.ON_REQUEST, "maxconn frontend rw 50"),
        ("rw,FRONTEND,10,OPEN,,", Effect.NARROWS, Repair.ON_REQUEST, "maxconn frontend rw 50"),
        ("admin,FRONTEND,20,PAUSED,,", Effect.NARROWS, Repair.ON_REQUEST, "enable frontend admin"),
    ],
)
def test_frontend_drift_blocks_a_switchover_only_if_it_closes_writes(
    sockets, row, effect, repair, undo
):
    """Only a change that blocks writes prevents a switchover."""
    sockets.statistics["haproxy1"] = [row]
    (found,) = proxy_drift()

    assert (found.effect, found.repair) == (effect, repair)
    assert undo in found.undo
    assert bool(refusals("pg2")) is (effect is Effect.CLOSES)


@pytest.mark.parametrize("name", ["haproxy1", "pg1-gw"])
def test_every_limit_of_the_delivered_configuration_is_read(name):
    """The first maxconn is that of the process."""
    container = next(one for one in CONTAINERS if one.name == name)
    text = render.files(TOPOLOGY, container, "")["haproxy.cfg"]
    written = [line.split()[1] for line in text.splitlines() if line.startswith("    maxconn ")]
    output = f"1\n{fake_proxies.SERVERS}\n\n{fake_proxies.STATISTICS}\n\n{text}"

    assert [*proxies.parse(name, output).limits.values()] == written[1:] != []


def test_unreadable_answer_is_no_clean_proxy():
    """For example, the socket may refuse the command."""
    with pytest.raises(CitadelleError, match="haproxy1"):
        proxies.parse("haproxy1", "Permission denied\n\n")
