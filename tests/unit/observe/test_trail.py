"""Test that PostgreSQL's log lines become audit trail events, and that forged lines do not."""

from __future__ import annotations

import json
import time
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.model.parsing import timestamps
from citadelle.observe import show, trail
from citadelle.observe.trail import events

LINE = {
    "timestamp": "2026-01-02 03:04:05.678 UTC",
    "user": "dr_martin",
    "dbname": "app",
    "pid": 12,
    "remote_host": "192.0.2.7",
    "session_id": "a.b",
    "line_num": 3,
    "error_severity": "LOG",
    "file_name": "pgaudit.c",
    "application_name": "dossiers",
    "backend_type": "client backend",
}
READ = "AUDIT: OBJECT,4,1,READ,SELECT,TABLE,public.patients,{},{}"


def entry(message: str, **other: object) -> dict[str, Any]:
    """Return a line of the log."""
    return {**LINE, "message": message, **other}


def event_of(message: str, **other: object) -> trail.Event:
    """Return the event that a log line records."""
    found = trail.parse_event("pg2", entry(message, **other))
    assert found
    return found


def test_read_says_table_statement_and_parameters() -> None:
    """An auditor needs the parameters to know which patient's record was read."""
    found = event_of(READ.format('"SELECT ""nom"", id FROM patients WHERE id = $1"', "4711"))

    assert (found.kind, found.target) == ("lecture", "SELECT public.patients")
    assert found.text == 'SELECT "nom", id FROM patients WHERE id = $1  [4711]'
    assert " pg2 dr_martin app 192.0.2.7 dossiers : lecture SELECT public.patients\n" in str(found)


def test_truncated_line_is_still_an_event() -> None:
    """A truncated line has an unclosed quote, and lacks its last fields."""
    found = event_of(
        'AUDIT: SESSION,4,1,READ,SELECT,TABLE,public.patients,"SELECT ""x', truncated=True
    )

    assert (found.target, found.text) == ("SELECT public.patients", 'SELECT "x')


@pytest.mark.parametrize("state", ["28P01", "28000", "42501"])
def test_refusal_is_an_event(state: str) -> None:
    """Failed logins and denied privileges are both events."""
    found = event_of("permission denied", state_code=state, file_name="aclchk.c")

    assert (found.kind, found.target) == ("refus", state)


@pytest.mark.parametrize(
    "other",
    [
        {"file_name": "pl_exec.c"},  # RAISE LOG 'AUDIT: …'
        {"backend_type": "parallel worker"},
        {"file_name": "xlog.c", "state_code": "57P01"},
    ],
)
def test_forged_duplicate_or_unrelated_line_is_not_an_event(other: dict[str, str]) -> None:
    """A forged line, a parallel worker's duplicate and an unrelated line are not events."""
    assert trail.parse_event("pg1", entry(READ.format("SELECT 1", "<none>"), **other)) is None


def test_pgaudit_s_own_errors_are_no_acts() -> None:
    """« pgaudit stack is not empty » does not describe a user's action."""
    assert trail.parse_event("pg1", entry("pgaudit stack is not empty")) is None


def test_shown_act_drives_no_terminal() -> None:
    """A client can put escape sequences in its application name."""
    found = event_of(READ.format("SELECT 1", "<none>"), application_name="x\x1b[2J\nfaux")

    assert "x\\u001b[2J\\nfaux" in str(found)


def test_whole_line_is_harmless_json() -> None:
    """A terminal treats U+009B as an escape, and RFC 8259 allows it unescaped."""
    found = event_of(READ.format("SELECT 'é\x9b2J'", "<none>")).json

    assert "é\\u009b2J" in found
    assert json.loads(found)["message"].endswith("SELECT 'é\x9b2J',<none>")


@pytest.mark.parametrize(("text", "hours"), [("24h", 24), ("7j", 168), ("30min", 0.5)])
def test_since_accepts_a_duration(text: str, hours: int) -> None:
    found = datetime.now(UTC) - trail.parse_since(text)

    assert abs(found - timedelta(hours=hours)) < timedelta(seconds=5)


def test_since_accepts_a_local_date() -> None:
    """The date is read in the operator's own time zone."""
    assert trail.parse_since("2026-01-31T08:00") == datetime(2026, 1, 31, 8).astimezone()


@pytest.fixture
def in_paris(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "Europe/Paris")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("in_paris")
@pytest.mark.parametrize(
    ("since", "until"),
    [
        ("2026-03-01", "2026-03-31"),
        ("01/03/2026", "31/03/2026"),
        ("1er mars 2026", "31\xa0mars 2026"),
        ("01/03/2026 0 h", "01/04/2026 0 h"),
    ],
)
def test_march_includes_its_last_day_and_the_change_of_clocks(since, until):
    assert trail.parse_since(since) == datetime(2026, 2, 28, 23, tzinfo=UTC)
    assert trail.parse_until(until) == datetime(2026, 3, 31, 22, tzinfo=UTC)


@pytest.mark.parametrize("text", ["patients", "dpi.public.patients", "a.b,c.d", 'a."b'])
def test_table_needs_exactly_its_schema_and_its_name(text):
    with pytest.raises(CitadelleError, match=r"comme public\.patients"):
        trail.parse_table(text)


def test_period_that_ends_before_it_begins_is_refused():
    """With only --until, an empty answer would read as "nobody"."""
    with pytest.raises(CitadelleError, match="24h par défaut"):
        trail.Question(trail.parse_since("24h"), trail.parse_until("2026-03-31"))


def test_table_is_refused_with_a_kind_that_names_none():
    with pytest.raises(CitadelleError, match="avec --about"):
        trail.Question(trail.parse_since("1h"), kind="droit", table=trail.parse_table("a.b"))


def test_since_is_explained() -> None:
    with pytest.raises(CitadelleError, match="attendu 30min, 24h, 7j"):
        trail.parse_since("tantôt")


def test_postgresql_s_line_is_readable() -> None:
    """A JSON line is shown in the plain log format, with its line breaks escaped."""
    text = json.dumps(entry('role "x\ny" does not exist', error_severity="FATAL", detail="d"))
    found = show.log_line(f"pg1-log  | {text}\n")

    assert found.startswith("pg1-log  | 2026-01-02 03:04:05.678 UTC 12 dr_martin app 192.0.2.7 ")
    assert found.endswith('FATAL:  role "x\\ny" does not exist (d)')


def test_any_line_is_harmless() -> None:
    """A pooler also logs names that its clients choose."""
    assert show.log_line("pgbouncer1  | user=\x1b[31m\n") == "pgbouncer1  | user=\\u001b[31m"


@pytest.mark.parametrize("said", ['LOG user={"timestamp":', '\t{"timestamp": "", "message": ""}'])
def test_a_client_s_json_is_no_line_of_postgresql(said: str) -> None:
    """JSON that a client injects into a pooler's log is shown as plain text."""
    assert show.log_line(f"pgbouncer1  | {said}\n") == f"pgbouncer1  | {said}"


@pytest.mark.parametrize(
    ("node", "names"), [("", []), ("pg1", ["pg1", "pg1-log"]), ("pg1-gw", ["pg1-gw"])]
)
def test_node_maps_to_its_log_containers(node: str, names: list[str]) -> None:
    """PostgreSQL's own log is read from the node's log container."""
    assert show.log_containers(node) == names


def test_operator_is_that_of_the_login() -> None:
    """Only a local login names an operator, and a later application_name does not change it."""
    login = "connection authorized: user=postgres database=app application_name=exploitant:al@poste"
    read = READ.format("SELECT 1", "<none>")
    lines = [
        entry(login, remote_host="[local]", file_name="postinit.c"),
        entry(read, remote_host="[local]", application_name="autre"),
        entry(login, session_id="c.d", file_name="postinit.c"),
        entry(read, session_id="c.d", application_name="exploitant:al@poste"),
    ]

    entered, signed, _, other = events.parse_events(("pg1", line) for line in lines)

    assert (entered.kind, entered.operator) == ("connexion", "al@poste")
    assert (signed.operator, other.operator) == ("al@poste", "")
    assert "[local] exploitant:al@poste : lecture" in str(signed)
    assert json.loads(signed.json)["operator"] == "al@poste"


def test_printed_time_names_the_same_instant_to_a_restore():
    """This holds whatever the workstation's time zone and TIME_ZONE are."""
    day, clock, *_ = str(event_of(READ.format("SELECT 1", "<none>"))).split()
    now = datetime.now(ZoneInfo("Indian/Reunion"))

    assert timestamps.parse(f"{day} {clock}", now) == datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
