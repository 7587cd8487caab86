"""Test the client of Patroni's REST API."""

from unittest.mock import Mock

import httpx

from citadelle.base import waiting
from citadelle.clients import https
from citadelle.clients.patroni import Patroni
from tests.unit import factory


def test_configuration_is_changed_once_the_first_leader_has_written_it(monkeypatch):
    """After a restore into an empty etcd, the node is the primary one HA loop before that."""
    answers = [
        httpx.Response(502, html="<h1>Error response</h1>"),
        httpx.Response(200, json={"synchronous_mode_strict": True}),
        httpx.Response(200, json={"synchronous_mode_strict": False}),
    ]
    request = Mock(side_effect=answers)
    monkeypatch.setattr(https, "context", Mock())
    monkeypatch.setattr(waiting, "POLL_SECONDS", 0)
    monkeypatch.setattr(Patroni, "require_leader", lambda _: "pg1")
    monkeypatch.setattr(Patroni, "request", request)

    assert Patroni(factory.CLUSTER).ensure_configuration({"synchronous_mode_strict": False})
    assert [call.args[1] for call in request.call_args_list] == ["GET", "GET", "PATCH"]


def test_primary_that_misses_one_request_is_still_found(monkeypatch):
    replica = httpx.Response(503, json={"state": "running", "role": "replica"})
    primary = httpx.Response(200, json={"state": "running", "role": "primary"})
    answers = [httpx.ReadTimeout("timed out"), replica, replica, primary]
    monkeypatch.setattr(https, "context", Mock())
    monkeypatch.setattr(Patroni, "request", Mock(side_effect=answers))

    assert Patroni(factory.CLUSTER).require_leader() == "pg1"
