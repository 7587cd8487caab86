"""Test what is reported of the changes made through a PgBouncer's console."""

import pytest

from citadelle.model.drift import Effect
from citadelle.observe.drift import poolers

# The image's file comes second, and wins.
FILES = """[pgbouncer]
auth_type = scram-sha-256
query_wait_timeout = 60
default_pool_size = 20
server_reset_query_always = 1
;; image.ini
server_reset_query_always = 0
"""
# These answers are in PgBouncer's format, with fewer rows and columns.
SETTINGS = """key,value,default,changeable
auth_type,scram-sha-256,md5,yes
default_pool_size,20,20,yes
query_wait_timeout,60,120,yes
server_reset_query,DISCARD ALL,DISCARD ALL,yes
server_reset_query_always,0,0,yes
"""
DATABASES = "name,paused,disabled\nDPI-Prod,0,0\napp,0,0\npgbouncer,0,0\n"
STATE = "key,value\nactive,yes\npaused,no\nsuspended,no\n"
PAUSED = ("DPI-Prod,0,0", "DPI-Prod,1,0")
DISABLED = ("app,0,0", "app,0,1")
PATIENT = ("query_wait_timeout,60", "query_wait_timeout,600")


def pooler(*changes, armed=""):
    """Return a pooler whose answer has some texts replaced."""
    output = poolers.SEPARATOR.join((armed, FILES, SETTINGS, DATABASES, STATE))
    for old, new in changes:
        output = output.replace(old, new)
    return poolers.parse("pgbouncer1", output)


@pytest.mark.parametrize(
    "changes",
    [
        [],
        [("default_pool_size,20", "default_pool_size,7")],
        [("query_wait_timeout,60", "query_wait_timeout,60.0")],
    ],
)
def test_usual_state_is_no_drift(changes):
    """The pools are sized by demand, and a number has several spellings."""
    assert [*pooler(*changes).drift()] == []


@pytest.mark.parametrize(
    ("change", "effect", "undo"),
    [
        (PAUSED, Effect.CLOSES, 'RESUME "DPI-Prod"'),
        (DISABLED, Effect.CLOSES, "ENABLE app"),
        (("active,yes", "active,no"), Effect.CLOSES, "RESUME"),
        (("auth_type,scram-sha-256", "auth_type,trust"), Effect.WIDENS, "RELOAD"),
        (("server_reset_query,DISCARD ALL", "server_reset_query,"), Effect.WIDENS, "RELOAD"),
        (PATIENT, Effect.NONE, "RELOAD"),
    ],
)
def test_console_command_is_drift(change, effect, undo):
    """Each has its effect on access, and the command that undoes it."""
    assert [(one.effect, one.undo) for one in pooler(change).drift()] == [(effect, undo)]


def test_pause_of_a_running_command_is_no_drift():
    """Reverting it would release clients in the middle of a switchover."""
    held = pooler(PAUSED, PATIENT, DISABLED, armed="armed\n")

    assert [one.undo for one in held.drift()] == ["ENABLE app"]
    assert held.paused == ["DPI-Prod"]
