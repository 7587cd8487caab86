"""Test the doctor's advice for given figures; reading the figures is tested on a real cluster."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from citadelle.model.drift import Drift, Effect
from citadelle.model.finding import Finding, Severity
from citadelle.observe import doctor, judgement
from citadelle.observe.doctor_advice import Facts
from tests.unit import factory
from tests.unit.observe.test_status import replica, status_with

# These are the figures of a healthy, idle server.
QUIET: Facts = {
    "databases": [
        {
            "name": "app",
            "closed": False,
            "invalid": False,
            "reachable": True,
            "declared": True,
            "kept_from": "",
        }
    ],
    "drift": [],
    "prepared": [],
    "catalog_locks": [],
    "notifications": [],
    "partitioned_indexes": [],
    "detachments": [],
    "extensions": [],
    "stopped": [],
    "put_aside": [],
    "holders": [],
    "blockers": [],
    "bloat": [],
    "keys_ahead": [],
    "keys_unread": [],
    "unidentified": [],
    "lost": [],
    "logins": [],
    "needs": [],
    "serializable": [],
    "tunnelled": [],
    "single_entries": [],
    "shortage": [],
    "unseen": [],
    "identifiers": [{"name": "app", "age": 150_000_000, "multixact_age": 5, "reachable": True}],
    "unfrozen": [{"base": "app", "kind": "age", "name": "public.actes", "worker": 4242}],
    "feedback": [],
    "slots": [{"name": "pg2", "active": True, "status": "reserved", "bytes": 16_000_000}],
    "transactions": [
        {"pid": 7, "name": "app_owner", "state": "active", "seconds": 20, "base": "app", "age": 0}
    ],
    "connections": [{"used": 40, "most": 300}],
    "pools": [{"name": "pgbouncer1/app", "base": "app", "maxwait": "0", "cl_waiting": "0"}],
    "tables": [{"base": "app", "name": "t", "live": 10**6, "dead": 150_000, "analyzed": True}],
    "indexes": [],
    "sequences": [
        {
            "base": "app",
            "name": "public.t_id_seq",
            "column": "",
            "used": 0.1,
            "widen": "ALTER",
            "declared": True,
        }
    ],
    "spills": [{"name": "app", "bytes": 10**9, "seconds": 86400}],
    "reads": [{"cached": 99, "read": 1}],
}
WAITING = {"maxwait": "3", "cl_waiting": "12"}
SESSIONS = {"base": "app", "name": "app_owner", "sessions": 20, "seconds": 4}
IDLE = SESSIONS | {"locked": False, "pids": [41, 42], "application": "facturation"}
BLOCKER = SESSIONS | {"pid": 41, "state": "idle in transaction", "heads": [41]}
BLOCKER |= {"stopped": 20, "statements": []}
LOCKED_OUT = Drift("database", "app", "CONNECTION LIMIT", "0", "aucune", Effect.CLOSES)


def advised(**rows: dict[str, Any]) -> list[Finding]:
    """Return the advice on a quiet server of which some rows differ."""
    changed = {name: [(QUIET[name] or [{}])[0] | row] for name, row in rows.items()}
    return [advice for rule in doctor.RULES for advice in rule(QUIET | changed)]


def test_quiet_server_needs_nothing() -> None:
    assert advised() == []


@pytest.mark.parametrize(
    ("rows", "words", "severity"),
    [
        ({"identifiers": {"multixact_age": 1_300_000_000}}, "de multixacts", Severity.URGENT),
        ({"identifiers": {"age": 600_000_000}}, "600 millions", Severity.WARNING),
        ({"identifiers": {"age": 1_300_000_000}}, "sans gel", Severity.URGENT),
        (
            {"feedback": {"name": "pg2", "age": 2 * 10**6, "active": True}},
            "pg2 retient VACUUM",
            Severity.WARNING,
        ),
        ({"slots": {"active": False, "bytes": 2**30}}, "1024 Mio", Severity.WARNING),
        ({"slots": {"status": "lost", "bytes": None}}, "a perdu", Severity.WARNING),
        ({"transactions": {"seconds": 7200}}, "2 h 00 min", Severity.WARNING),
        ({"connections": {"used": 280}}, "280", Severity.WARNING),
        ({"pools": WAITING}, "12 clients", Severity.WARNING),
        ({"tables": {"dead": 900_000}}, "lignes mortes", Severity.WARNING),
        ({"tables": {"analyzed": False}}, "jamais analysées", Severity.NOTICE),
        (
            {"indexes": {"base": "DPI", "name": "i", "leftover": True}},
            "DPI, index invalide : i",
            Severity.WARNING,
        ),
        (
            {"unseen": {"base": "DPI", "reason": "lock timeout"}},
            "DPI : pas examinée",
            Severity.WARNING,
        ),
        ({"databases": {"closed": True, "declared": False}}, "app : fermée", Severity.NOTICE),
        ({"sequences": {"used": 0.93}}, "93 %", Severity.WARNING),
        (
            {"sequences": {"column": "t.parent", "used": 0.9998}},
            "colonne t.parent",
            Severity.URGENT,
        ),
        ({"drift": {"drift": LOCKED_OUT}}, "app, CONNECTION LIMIT : 0", Severity.URGENT),
        ({"blockers": BLOCKER | {"seconds": 30}}, "41 (app_owner", Severity.URGENT),
        ({"spills": {"bytes": 10**11}}, "93 Gio", Severity.NOTICE),
        ({"reads": {"cached": 10**7, "read": 10**8}}, "9 %", Severity.NOTICE),
    ],
)
def test_each_exceeded_threshold_gives_advice(
    rows: dict[str, dict[str, Any]], words: str, severity: Severity
) -> None:
    """Each figure over its threshold gives one piece of advice, with a reason and a remedy."""
    (found,) = advised(**rows)

    assert words in found.text
    assert found.severity == severity
    assert found.reason
    assert found.remedy


@pytest.mark.parametrize("closed", [True, False])
@pytest.mark.parametrize(
    ("declared", "kept_from", "drop"),
    [(True, "", False), (True, "app", False), (False, "", False), (False, "app", True)],
)
def test_drop_is_advised_only_on_a_restore_s_record(declared, kept_from, drop, closed):
    """Neither a name nor a connection limit says that a database is no longer needed."""
    row = {"name": "app_avant_20261230_120000", "closed": closed}
    found = advised(databases=row | {"declared": declared, "kept_from": kept_from})

    assert any("db.drop" in advice.remedy for advice in found) is drop


@pytest.mark.parametrize("shortage", [{"pools": WAITING}, {"connections": {"used": 280}}])
def test_idle_transactions_are_named_once_clients_wait(shortage):
    """Even recent ones are named, and a larger pool is then no longer advised."""
    (named,) = [one for one in advised(holders=IDLE, **shortage) if one.severity == Severity.URGENT]

    assert "app_owner : 20 transactions ouvertes" in named.text
    assert "facturation" in named.text
    assert "pg_terminate_backend(41), pg_terminate_backend(42)" in named.remedy
    assert advised(pools=WAITING)[0] not in advised(holders=IDLE, **shortage)


def test_idle_transactions_that_hinder_nobody_are_not_named():
    """This holds even while the clients of another database wait."""
    elsewhere = WAITING | {"base": "labo"}

    assert advised(holders=IDLE, blockers=BLOCKER) == []
    assert advised(holders=IDLE, pools=elsewhere) == advised(pools=elsewhere)


@pytest.mark.parametrize("effect", [Effect.CLOSES, Effect.WIDENS, Effect.NARROWS])
def test_runtime_drift_is_told_once(effect):
    """`status` reports the same drift, which the doctor must not list twice."""
    drift = Drift("haproxy", "haproxy1", "serveur ro/pg3", "drain", "ready", effect)
    closing = [*judgement.closing_drift([drift])]
    found = doctor.advise(replace(status_with(), runtime_drift=[drift], diagnosed=closing), QUIET)

    assert sum("ro/pg3" in advice.text for advice in found) == 1


def test_most_urgent_first() -> None:
    """What keeps the cluster from being healthy comes before what can wait."""
    later = QUIET | {"reads": [{"cached": 10**7, "read": 10**8}]}
    found = doctor.advise(status_with(), later)

    assert [advice.severity for advice in found] == sorted(advice.severity for advice in found)
    assert found[0].severity == Severity.FAILURE


def test_json_keeps_its_documented_keys_and_words():
    found = [*advised(lost={"text": "x"}), *advised(connections={"used": 280})]
    found += advised(tables={"analyzed": False})
    rows = [doctor.as_json(one) for one in found]

    assert [row["urgency"] for row in rows] == ["now", "soon", "later"]
    assert [*rows[0]] == ["urgency", "seen", "reason", "remedy"]


def test_names_drive_no_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    """A table's name may contain escape sequences or markup."""
    row = QUIET["tables"][0] | {"name": '"\x1b]0;x\x07[red]"', "dead": 10**6}
    doctor.show([advice for rule in doctor.RULES for advice in rule(QUIET | {"tables": [row]})])

    said = capsys.readouterr().out
    assert "\x1b]" not in said
    assert "[red]" in said


@pytest.mark.parametrize(
    ("mode", "near", "expected"),
    [
        ("asynchrone", [], [Severity.URGENT]),
        ("asynchrone", [replica()], [Severity.NOTICE]),
        ("secours", [replica()], []),
    ],
)
def test_remote_replica_is_proposed_as_the_second_copy(mode, near, expected):
    topology = factory.topology(REMOTE_REPLICATION=mode, SYNCHRONOUS_STRICT="non")
    seen = status_with(*near, replica("replica", name="pg3"), topology=topology)

    assert [a.severity for a in doctor.advise(seen, QUIET) if "=secours" in a.remedy] == expected


def test_wraparound_advice_names_the_table_and_its_worker():
    old = [QUIET["identifiers"][0] | {"age": 600_000_000}]
    found = doctor.advise(status_with(), QUIET | {"identifiers": old})

    assert "public.actes ; le VACUUM du pid 4242" in " ".join(advice.reason for advice in found)
