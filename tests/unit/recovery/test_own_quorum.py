"""A restore and a failback stop unless they can tell if the remote site has its own quorum."""

import shutil
from dataclasses import replace
from types import SimpleNamespace

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from citadelle.clients.etcd import Etcd, EtcdError, Member
from citadelle.observe.operations import dr_state, records
from citadelle.recovery.dr import failback, fence, quorum
from citadelle.recovery.restore import in_place

# This record was copied before the promotion recreated the quorum.
TAKEOVER = dr_state.Takeover("pg3", "dc1", "2026-01-28T12:00:00+00:00", 2, "au plus 3 s")


@pytest.fixture
def cluster(certified_cluster, tmp_path, monkeypatch):
    """Return a cluster that can neither confirm nor deny the record of a takeover."""
    home = Home(shutil.copytree(certified_cluster.home.path, tmp_path / "site"))
    TAKEOVER.save(home)
    monkeypatch.setattr(records, "of_takeover", lambda *_: records.Verdict.UNKNOWN)
    monkeypatch.setattr(in_place.startup, "prepare", lambda *_: None)
    return replace(certified_cluster, home=home)


@pytest.fixture
def etcd3(monkeypatch):
    """Return the state of the remote member, which leads a quorum of its own."""
    state = SimpleNamespace(leader=True, members=["etcd3"], error="")

    def call(*_):
        if state.error:
            raise EtcdError(state.error)
        return {"token": "token", "members": [{"name": name} for name in state.members]}

    monkeypatch.setattr(
        Etcd, "member", lambda _self, node: Member(node, state.leader, state.leader)
    )
    monkeypatch.setattr(Etcd, "call", call)
    return state


@pytest.mark.parametrize(
    ("error", "reason"),
    [("", "a encore son propre quorum"), ("request timed out", "ne dit pas.*request timed out")],
)
def test_restore_stops_and_keeps_the_record_unless_the_sites_are_one_cluster(
    cluster, etcd3, error, reason
):
    etcd3.error = error

    with pytest.raises(CitadelleError, match=reason):
        in_place._prepare(cluster, Steps())

    assert dr_state.load(cluster.home) == TAKEOVER


def test_restore_sets_the_record_aside_when_the_sites_are_one_cluster(cluster, etcd3):
    etcd3.members = ["etcd1", "etcd2", "etcd3"]

    in_place._prepare(cluster, Steps())

    assert dr_state.load(cluster.home) is None


def test_failback_starts_no_former_member_when_the_remote_leader_refuses_the_login(
    cluster, etcd3, monkeypatch
):
    etcd3.error = "request timed out"
    monkeypatch.setattr(failback, "_require_reachable", lambda _cluster: None)
    monkeypatch.setattr(fence, "lift", lambda *_: pytest.fail("The former quorum was started."))

    with pytest.raises(CitadelleError, match="ne dit pas s'il a son propre quorum"):
        failback.run(cluster, Steps(), lambda phrase: phrase)

    assert dr_state.load(cluster.home) == TAKEOVER


def test_member_without_a_quorum_is_not_asked_for_a_login(cluster, etcd3):
    """The failback of a promotion that stopped before it recreated the quorum must go on."""
    etcd3.leader, etcd3.error = False, "no leader"

    assert not quorum.has_own_quorum(cluster, "etcd3")
