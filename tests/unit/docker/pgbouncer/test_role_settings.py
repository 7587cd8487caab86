"""Test when a pooler renews its connections (docker/pgbouncer/role_settings.py)."""

import contextlib
import json
from types import SimpleNamespace

import pytest
from pgbouncer import role_settings

STATES = (*role_settings.CONNECTED, "sv_login", "cl_waiting")
SERVING, PAUSED, UNUSED = {"sv_idle": 1}, {"paused": 1, "cl_waiting": 9}, {}
RESUMED = {"sv_login": 1, "cl_waiting": 9}


class Pooler:
    """A fake pooler that takes the next state each period, and ends a login after any delay."""

    def __init__(self, states, audited):
        self.states, self.audited, self.now = states, audited, 0.0
        self.reconnected, self.reads = [], 0

    def sleep(self, seconds):
        """Advance the clock."""
        self.now += seconds

    def ask(self, order):
        """Answer for the console and for PostgreSQL."""
        period, late = divmod(self.now, role_settings.PERIOD_SECONDS)
        state = self.states[min(int(period), len(self.states) - 1)]
        state = SERVING if late and state is RESUMED else state
        common = {key: str(state.get(key, 0)) for key in (*STATES, "paused")}
        if order.startswith("RECONNECT"):
            self.reconnected.append(order.split()[1])
        elif order == role_settings.SETTINGS:
            self.reads += 1
            return [{"settings": json.dumps([])}]
        common |= {"port": "1", "user": "app", "pgaudit.log": self.audited}
        return [common | {"name": name, "database": name} for name in ("app", "postgres")]

    def call(self, _function, _argument):
        """Return a counter that never moves."""
        return b"0"


@pytest.fixture
def watch_pooler(monkeypatch):
    """Watch a pooler for one session, and return it."""

    def watch(*states, audited="ddl,role"):
        pooler = Pooler(states, audited)
        clock = SimpleNamespace(monotonic=lambda: pooler.now, sleep=pooler.sleep)
        monkeypatch.setattr(role_settings, "time", clock)
        monkeypatch.setattr(role_settings, "account", list)
        monkeypatch.setattr(role_settings, "connect", lambda *_: contextlib.nullcontext(pooler))
        role_settings.Watch().follow("1")
        return pooler

    return watch


def test_switchover_causes_no_reconnect(watch_pooler):
    """A RECONNECT among the logins that follow RESUME could have clients refused."""
    assert watch_pooler(SERVING, PAUSED, RESUMED, SERVING).reconnected == []


def test_unused_entry_forgets_its_settings_once(watch_pooler):
    """Nothing is read while no connection to the primary is open."""
    pooler = watch_pooler(SERVING, UNUSED)

    assert (pooler.reconnected, pooler.reads) == (['"app"'], 1)


def test_unchanged_catalog_is_read_once_when_reads_are_audited(watch_pooler):
    """The catalog is read again only when its counters have moved."""
    assert watch_pooler(SERVING, audited="ddl,role,read,function").reads == 1


def test_many_entries_cost_only_those_with_a_pool():
    """An entry that begins a login while the others are reconnected is skipped."""
    names, sent = [f"base{number:03}" for number in range(500)], []

    def ask(order):
        if order != "SHOW POOLS":
            return sent.append(order.split('"')[1])
        rows = [dict.fromkeys(STATES, "0") | {"database": name} for name in names[:50]]
        return [*rows[:-1], rows[-1] | {"sv_login": str(int(bool(sent)))}]

    watch = role_settings.Watch(unwatched={*names})
    watch._forget_unused(SimpleNamespace(ask=ask), [{"name": n, "paused": "0"} for n in names])

    assert (sent, watch.unwatched) == (names[:49], {names[49]})
