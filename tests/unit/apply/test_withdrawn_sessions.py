"""Test which open sessions end, by the access rules that the templates really give."""

import pytest

from citadelle.apply.components.withdrawn_sessions import Judge
from citadelle.apply.state import hba_rules
from citadelle.apply.state.sessions import Rights, Session, Snapshot
from citadelle.deploy import render
from tests.unit import factory

FILE = """
databases: {dpi: , labo: }
roles:
  marie: {databases: {dpi: read-only, labo: connect}, networks: [10.20.0.0/16]}
"""
GROUPS = frozenset({"marie", "dpi:read-only", "labo:connect"})
MARIE = Rights(login=True, groups=GROUPS, databases=frozenset({"dpi", "labo", "former"}))
INSIDE, OUTSIDE = "10.20.0.7", "10.21.0.7"
IN_DPI, IN_LABO = Session(1, "marie", "dpi", INSIDE), Session(2, "marie", "labo", INSIDE)


@pytest.fixture(params=["ouvert", "strict"])
def topology(request):
    strict = {"POOLING": "strict"} if request.param == "strict" else {}
    return factory.topology(databases=FILE, **strict)


def rules(topology, node, file):
    container = next(one for one in topology.containers if one.name == node)
    return hba_rules.parse(render.files(topology, container, "")[file])


def judge(topology, marie=MARIE, revoked=()):
    roles = {"marie": marie, "dpi:read-write": Rights(databases=frozenset({"dpi"}))}
    primary = Snapshot(roles, (), rules(topology, "pg1", "pg_hba.conf"))
    return Judge(topology.settings, primary, revoked)


def refused(sessions, **changes):
    found = judge(factory.topology(databases=FILE), **changes)
    return list(found.refused(Snapshot({}, sessions, found.primary.rules)))


def test_only_the_sessions_that_could_not_be_opened_again_end():
    ended = [
        Session(3, "marie", "dpi", OUTSIDE),
        Session(4, "marie", "former", INSIDE),
        Session(5, "", "dpi", INSIDE),
    ]
    load = Session(6, "citadelle_load", "citadelle_load", "127.0.0.1")

    assert refused([IN_DPI, IN_LABO, load, *ended]) == ended


def test_a_lock_ends_every_session_and_a_closed_database_only_its_own():
    both = [IN_DPI, IN_LABO]

    assert refused(both, marie=MARIE._replace(login=False)) == both
    assert refused(both, marie=MARIE._replace(databases=frozenset({"labo"}))) == [IN_DPI]


def test_a_lost_role_ends_the_sessions_that_may_have_taken_it():
    both = [IN_DPI, IN_LABO]

    assert refused(both, revoked=[("marie", "dpi:read-write")]) == [IN_DPI]
    assert refused(both, revoked=[("labo:connect", "nurses")]) == both
    assert refused(both, revoked=[("marie", "dpi:read-only"), ("paul", "nurses")]) == []


def test_a_pooler_s_client_is_judged_by_its_own_address_and_by_postgresql(topology):
    entries = {"dpi": "dpi", "dpi_ro": "dpi", "labo_session": "labo"}
    kept = [Session(1, "marie", "dpi", INSIDE), Session(2, "marie", "dpi_ro", INSIDE)]
    ended = [
        Session(3, "marie", "dpi", OUTSIDE),
        Session(4, "marie", "labo_session", INSIDE),
        Session(5, "marie", "former", INSIDE),
    ]
    found = judge(topology, MARIE._replace(databases=frozenset({"dpi", "former"})))
    pooler_rules = rules(topology, "pgbouncer1", "pgbouncer_hba.conf")
    addresses = [str(address) for address in topology.balancer_addresses()]
    backends = [Session(6, "marie", "dpi", address) for address in addresses]

    assert list(found.refused_clients(kept + ended, pooler_rules, entries, addresses)) == ended
    assert not list(found.refused(Snapshot({}, backends, found.primary.rules)))


def test_a_replica_is_late_only_while_it_gives_more_than_the_primary(topology):
    replica = Snapshot({"marie": MARIE}, (), ())

    assert judge(topology, MARIE._replace(login=False)).is_late(replica)
    assert judge(topology, MARIE._replace(groups=frozenset({"marie"}))).is_late(replica)
    assert not judge(topology, MARIE._replace(groups=GROUPS | {"nurses"})).is_late(replica)
