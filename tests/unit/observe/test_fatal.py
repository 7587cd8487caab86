"""Test which line of a component's log is chosen to explain why it does not start."""

import json

import pytest

from citadelle.observe import diagnosis


def logged(kind, message):
    """Return a fatal error of PostgreSQL's log."""
    return json.dumps({"backend_type": kind, "error_severity": "FATAL", "message": message})


@pytest.mark.parametrize(
    ("line", "error", "remedy"),
    [
        (
            '{"level":"panic","msg":"failed","error":"invalid database"}',
            "failed: invalid database",
            "node.rebuild",
        ),
        (logged("startup", "pg_wal/x: No space left"), "pg_wal/x: No space left", "de la place"),
        ("[ALERT]    (1) : config : parsing failed", "config : parsing failed", ".env"),
        ("10:00 UTC [1] FATAL unheard of", "unheard of", "invoke logs"),
    ],
)
def test_cause_is_not_hidden_by_what_follows(line, error, remedy):
    """A client's error, a lost primary, a stop."""
    after = [
        logged("client backend", 'database "corrupt" does not exist'),
        logged("walreceiver", "could not connect to the primary server: Connection refused"),
        "psycopg.OperationalError: FATAL:  the database system is starting up",
    ]

    assert diagnosis.last_error("\n".join([line, *after])) == error
    assert remedy in diagnosis.remedy_for(error, "pg1", has_data=True)
