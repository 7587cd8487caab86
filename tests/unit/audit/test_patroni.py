"""Test that the audit detects a Patroni API that allows more than it should."""

from __future__ import annotations

import copy
from collections.abc import Callable
from typing import Any

import httpx
import pytest
import yaml

from citadelle.audit.controls import dcs, patroni
from citadelle.audit.inspection import versions
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, https
from citadelle.deploy import render
from tests.laboratory import PG
from tests.unit import factory

TOPOLOGY = factory.topology()
SHARED: dict[str, Any] = yaml.safe_load(render.dynamic_configuration(TOPOLOGY))
ALERT = "TLSV13_ALERT_CERTIFICATE_REQUIRED\n"


class Readings:
    """The answers of a compliant Patroni; each test changes one."""

    def __init__(self) -> None:
        self.alerts = dict.fromkeys(PG, ALERT)
        self.codes = {(n, m): c for n in PG for m, c in (("PATCH", 401), ("GET", 403))}
        self.versions = dict.fromkeys(PG, "4.1.5")
        self.shared = copy.deepcopy(SHARED)
        self.believed = dict.fromkeys(PG, "rien\n")

    def execute(self, container: str, *_argv: str, stdin: bytes) -> str:
        """Return a pod's TLS alert to an unknown client, or the settings it accepts from etcd."""
        node = container.rpartition("-")[2]
        return self.believed[node] if b"get_dcs" in stdin else self.alerts[node]

    def request(self, *argv: object, server_name: str, **_options: object) -> httpx.Response:
        """Return the gateway's answer to a request for /config."""
        _, method, address, _, path = argv
        assert (address, path) == (TOPOLOGY.inside(server_name, "pg"), "/config")
        return httpx.Response(self.codes[server_name, str(method)])


@pytest.fixture
def readings(monkeypatch: pytest.MonkeyPatch) -> Readings:
    """Return the answers that the controls below are given."""
    found = Readings()
    monkeypatch.setattr(https, "context", lambda *_: None)
    monkeypatch.setattr(https, "request", found.request)
    monkeypatch.setattr(engine, "execute", found.execute)
    monkeypatch.setattr(dcs, "value", lambda _, name: {"config": found.shared}[name])
    monkeypatch.setattr(versions, "reported", lambda *_: found.versions)
    return found


def failing() -> set[str]:
    """Return the controls of Patroni that fail."""
    cluster = factory.cluster()
    return {c.identifier for c in patroni.CONTROLS if not c.check(cluster).ok}


def test_our_patroni_passes(readings: Readings) -> None:
    assert failing() == set()


@pytest.mark.parametrize("node", PG)
@pytest.mark.parametrize("version", ["4.1.0", "3.3.2", "inconnue"])
def test_version_without_the_corrections_is_seen(
    readings: Readings, node: str, version: str
) -> None:
    """An older version does not authenticate each call to etcd; an unknown one may not either."""
    readings.versions[node] = version

    assert failing() == {"PA-01"}


@pytest.mark.parametrize("node", PG)
@pytest.mark.parametrize("said", ["accepté\n", "TLSV1_ALERT_UNKNOWN_CA\n"])
def test_api_open_behind_its_guard_is_seen(readings: Readings, node: str, said: str) -> None:
    """Only a « certificate required » alert proves that the loopback API verifies clients."""
    readings.alerts[node] = said

    assert failing() == {"PA-02"}


@pytest.mark.parametrize("node", PG)
@pytest.mark.parametrize("code", [200, 403])
def test_change_without_a_password_is_seen(readings: Readings, node: str, code: int) -> None:
    """The change is either accepted, or refused for a reason other than the password."""
    readings.codes[node, "PATCH"] = code

    assert failing() == {"PA-03"}


@pytest.mark.parametrize("node", PG)
@pytest.mark.parametrize("code", [200, 401])
def test_load_balancer_that_reads_more_is_seen(readings: Readings, node: str, code: int) -> None:
    """The shared configuration reveals the cluster's layout."""
    readings.codes[node, "GET"] = code

    assert failing() == {"PA-04"}


def _command(shared: dict[str, Any]) -> None:
    shared["postgresql"].setdefault("parameters", {})["archive_command"] = "evil"


def _leader_elsewhere(shared: dict[str, Any]) -> None:
    shared["standby_cluster"] = {"host": "192.0.2.1"}


def _open_listener(shared: dict[str, Any]) -> None:
    shared["postgresql"]["pg_hba"] = ["host all all all trust"]


def _other_lease(shared: dict[str, Any]) -> None:
    shared["ttl"] += 1


@pytest.mark.parametrize(
    "change", [_command, _leader_elsewhere, _open_listener, _other_lease, dict.clear]
)
def test_shared_configuration_that_differs_is_seen(
    readings: Readings, change: Callable[[dict[str, Any]], None]
) -> None:
    change(readings.shared)

    assert failing() == {"PA-05"}


@pytest.mark.parametrize("node", PG)
def test_pod_that_accepts_commands_from_etcd_is_reported(readings: Readings, node: str) -> None:
    """Patroni must not accept a command or an address that was written into etcd."""
    readings.believed[node] = "{'standby_cluster': {'restore_command': 'audit'}}"

    assert failing() == {"PA-06"}


@pytest.mark.parametrize("method", ["PATCH", "GET"])
@pytest.mark.parametrize("code", [502, 503, 504])
def test_gateway_error_is_unverifiable(readings: Readings, method: str, code: int) -> None:
    readings.codes[PG[0], method] = code

    with pytest.raises(CitadelleError, match="pas répondu"):
        failing()


def test_silent_api_is_unverifiable(readings: Readings) -> None:
    readings.alerts[PG[0]] = ""

    with pytest.raises(CitadelleError, match="pas répondu"):
        failing()
