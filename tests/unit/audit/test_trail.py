"""Test that the audit fails when the audit trail lacks a class, a table or a trigger."""

from __future__ import annotations

import pytest

from citadelle.audit.controls import roles, trail
from citadelle.databases.every_database import Answers
from citadelle.model.cluster import Cluster
from tests.laboratory import PG
from tests.unit import factory

PATIENTS = "public.patients"
NAMED = {"TRACE_READS": PATIENTS, "TRACE_WRITES": PATIENTS}


def failing(
    monkeypatch: pytest.MonkeyPatch,
    classes: str = "ddl,role,function",
    missing: tuple[str, ...] = (),
    trigger: tuple[str, ...] = ("citadelle_audit",),
) -> set[str]:
    """Return the controls that fail when the last node, or the catalogue, says this."""

    def sql(_cluster: Cluster, node: str, query: str, _database: str = "") -> tuple[str, ...]:
        if query == trail.CLASSES:
            return (classes if node == PG[-1] else "ddl,role,function",)
        return trigger if query == trail.TRIGGER_ENABLED else missing

    monkeypatch.setattr(trail, "sql", sql)
    monkeypatch.setattr(trail, "in_databases", lambda *_: Answers({"app": ""}))
    monkeypatch.setattr(trail, "leader", lambda _: "pg1")
    cluster = Cluster(factory.topology(**NAMED), factory.NOWHERE)
    return {c.identifier for c in trail.CONTROLS if not c.check(cluster).ok}


def test_named_tables_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    assert failing(monkeypatch) == set()


@pytest.mark.parametrize("classes", ["none", "ddl,role"])
def test_missing_audit_class_is_reported(monkeypatch: pytest.MonkeyPatch, classes: str) -> None:
    """Every node is checked, since any of them may be promoted."""
    assert failing(monkeypatch, classes) == {"PG-19"}


def test_missing_privilege_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """The owner has revoked the privilege, or .env misspells the table."""
    assert failing(monkeypatch, missing=(f"{PATIENTS} DELETE",)) == {"PG-27"}


def test_missing_trigger_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the trigger, a revoked privilege would not be granted again."""
    assert failing(monkeypatch, trigger=()) == {"PG-27"}


@pytest.mark.parametrize(
    ("variables", "more"), [({}, 0), (NAMED, 1), ({"TRACE_READS": "toutes"}, 0)]
)
def test_trigger_s_function_is_demanded_where_tables_are_named(
    variables: dict[str, str], more: int
) -> None:
    """When no table is named, PG-37 reports that function as unexpected."""
    assert len(roles._definers(Cluster(factory.topology(**variables), factory.NOWHERE))) == 2 + more
