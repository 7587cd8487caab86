"""Test that a recovery says when it could not make a check, since silence would reassure."""

import time
from unittest.mock import Mock

import pytest

from citadelle.backup import repository, timelines
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, etcd, pgbackrest, postgres
from citadelle.clients.patroni import Patroni
from citadelle.commands import backups
from citadelle.databases import declared, state
from citadelle.recovery.dr import assessment, standby
from citadelle.recovery.repair import etcd_repair
from citadelle.recovery.restore import target

UNCHECKED = "il n'a pas été possible de vérifier"


def silent(*_arguments, **_options):
    raise CitadelleError("pas de réponse")


def test_restore_names_the_nodes_whose_unarchived_wal_is_unknown(
    certified_cluster, monkeypatch, capsys
):
    def run_sql(_topology, node, _sql, **_options):
        return "2\n" if node == "pg2" else silent()

    monkeypatch.setattr(Patroni, "leader", lambda _: None)
    monkeypatch.setattr(postgres, "run_sql", run_sql)

    assert not target.archive_pending_wal(certified_cluster, None)

    output = capsys.readouterr().out
    assert "pg2 a du WAL que le dépôt n'a pas" in output
    assert f"Sans réponse de pg1, pg3, {UNCHECKED}" in output


def test_restore_is_silent_when_no_node_has_unarchived_wal(certified_cluster, monkeypatch, capsys):
    monkeypatch.setattr(Patroni, "leader", lambda _: None)
    monkeypatch.setattr(postgres, "run_sql", Mock(return_value="0\n"))

    target.archive_pending_wal(certified_cluster, None)

    assert capsys.readouterr().out == ""


@pytest.mark.parametrize("answers", [True, False])
def test_reset_warns_only_if_the_quarantine_is_unknown(
    certified_cluster, monkeypatch, capsys, answers
):
    monkeypatch.setattr(etcd, "read_keys", Mock(return_value=etcd.Keys()) if answers else silent)

    etcd_repair._refuse_quarantined(certified_cluster)

    assert (UNCHECKED in capsys.readouterr().out) != answers


@pytest.mark.parametrize("answers", [True, False])
def test_reset_warns_only_if_no_node_shows_its_databases(
    certified_cluster, monkeypatch, capsys, answers
):
    def observe(_topology, node):
        return Mock() if answers and node == "pg3" else silent()

    monkeypatch.setattr(declared, "observe", observe)
    monkeypatch.setattr(state, "differences", Mock(return_value=[]))

    assert etcd_repair._other_declarations(certified_cluster) == []
    assert (UNCHECKED in capsys.readouterr().out) != answers


@pytest.mark.parametrize("answers", [True, False])
def test_takeover_warns_only_if_the_keys_are_unreadable(
    certified_cluster, monkeypatch, capsys, answers
):
    monkeypatch.setattr(etcd, "read_keys", Mock(return_value=etcd.Keys()) if answers else silent)

    assert assessment._read_keys(certified_cluster) == etcd.Keys()
    assert (UNCHECKED in capsys.readouterr().out) != answers


@pytest.mark.parametrize("answers", [True, False])
def test_replay_warns_only_if_the_end_of_the_archive_is_unknown(
    certified_cluster, monkeypatch, capsys, answers
):
    position = Mock(timeline=1, lsn=100)
    archived = timelines.Timelines(current=1, ends={}, lsn=100, free=2, strays={}, rivals={})
    monkeypatch.setattr(timelines, "observe", lambda _: archived if answers else None)
    monkeypatch.setattr(standby, "final_position", lambda *_: position)
    monkeypatch.setattr(standby, "FETCH_SECONDS", 0)
    monkeypatch.setattr(etcd, "read_keys", lambda _: etcd.Keys())
    monkeypatch.setattr(engine, "execute", lambda *_: "")

    assert standby.replay_archive(certified_cluster, "pg2")
    assert (UNCHECKED in capsys.readouterr().out) != answers


def test_backup_list_says_that_a_silent_primary_was_not_checked(
    certified_cluster, monkeypatch, capsys
):
    monkeypatch.setattr(pgbackrest, "state", lambda *_: {"clock": time.time()})
    monkeypatch.setattr(repository, "read", lambda *_: repository.Repository((), (), None))
    monkeypatch.setattr(postgres, "run_sql", silent)

    assert backups._observe(certified_cluster, "pg2").failing is None

    assert f"Sans réponse de pg2, {UNCHECKED} son horloge" in capsys.readouterr().out
