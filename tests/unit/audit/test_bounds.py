"""Test that the audit fails for each missing limit on the resources that a session may use."""

from __future__ import annotations

import pytest

from citadelle.audit.controls import parameters
from citadelle.model.cluster import Cluster
from tests.laboratory import PG
from tests.unit import factory

BOUNDED = {
    "temp_file_limit": "10485760",
    "max_slot_wal_keep_size": "2048",
    "idle_in_transaction_session_timeout": "3600000",
    "reserved_connections": "5",
}
LIMIT = "Max data size  805306368  805306368  bytes\n"


def failing(
    monkeypatch: pytest.MonkeyPatch,
    node: str = "",
    *,
    free: str = "",
    governor: str = "1",
    limit: str = LIMIT,
    **changes: str,
) -> set[str]:
    """Return the controls that fail when one node has these changes."""

    def sql(_cluster: Cluster, asked: str, query: str) -> tuple[str, ...]:
        if query == parameters.GOVERNOR:
            return (governor if asked == node else "1",)
        assert "archive_command" in query
        return (free,) if free and asked == node else ()

    monkeypatch.setattr(parameters, "sql", sql)
    monkeypatch.setattr(
        parameters, "inside", lambda _, asked, *__: limit if asked == node else LIMIT
    )
    monkeypatch.setattr(
        parameters, "parameters", lambda _, asked: BOUNDED | (changes if asked == node else {})
    )
    return {c.identifier for c in parameters.RESOURCE_CONTROLS if not c.check(factory.cluster()).ok}


def test_our_bounds_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    assert failing(monkeypatch) == set()


@pytest.mark.parametrize("node", PG)
def test_setting_that_a_file_may_change_is_seen(monkeypatch: pytest.MonkeyPatch, node: str) -> None:
    """The setting is not on the command line, so another program started this PostgreSQL."""
    found = failing(monkeypatch, node, free="archive_command : configuration file")

    assert found == {"PG-40"}


@pytest.mark.parametrize("node", PG)
@pytest.mark.parametrize(
    "change",
    [{"limit": "Max data size  unlimited  unlimited  bytes\n"}, {"governor": "0"}],
)
def test_memory_without_a_bound_is_seen(
    monkeypatch: pytest.MonkeyPatch, node: str, change: dict[str, str]
) -> None:
    """The missing limit is either the one per session or the one for all sessions."""
    assert failing(monkeypatch, node, **change) == {"PG-41"}


@pytest.mark.parametrize("node", PG)
@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("temp_file_limit", "-1"),
        ("max_slot_wal_keep_size", "-1"),
        ("idle_in_transaction_session_timeout", "0"),
        ("reserved_connections", "0"),
    ],
)
def test_setting_without_a_bound_is_seen(
    monkeypatch: pytest.MonkeyPatch, node: str, name: str, value: str
) -> None:
    """These values are PostgreSQL's defaults."""
    assert failing(monkeypatch, node, **{name: value}) == {"PG-42"}


def test_chosen_lack_of_a_bound_is_told(monkeypatch: pytest.MonkeyPatch) -> None:
    """The control passes, and the report attributes the choice to PG_SETTINGS."""
    monkeypatch.setattr(parameters, "parameters", lambda *_: BOUNDED | {parameters.IDLE_XACT: "0"})
    found = parameters.RESOURCE_CONTROLS[2].check(
        factory.cluster(PG_SETTINGS=f"{parameters.IDLE_XACT}=0")
    )

    assert found.ok
    assert "Choix de PG_SETTINGS" in found.seen
