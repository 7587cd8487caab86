"""Test when the monitor terminates the sessions of a standby, and which ones."""

from types import SimpleNamespace

import pytest
from monitor import readers

SESSIONS = {
    readers.LOCK_HOLDERS: ["holder"],
    readers.SLOW_SESSIONS: ["slow"],
    readers.CLIENT_SESSIONS: ["slow", "idle"],
}
STALLED = {
    "pid": 1,
    "receiver": 2,
    "received": None,
    "replayed": 0,
    "backlog": 100,
    "locked": False,
    "awaits_wal_or_disk": False,
}


class Standby:
    """Answers the monitor's queries, and notes when each session was first terminated."""

    def __init__(self, row):
        self.row, self.now, self.terminated = row, 0, {}

    def execute(self, query, values=None):
        if query == readers.REPLAY:
            position = self.now if self.row.get("advances") else 0
            return SimpleNamespace(fetchone=lambda: self.row | {"replayed": position})
        if query == readers.TERMINATE:
            return self.terminated.setdefault(values[0], self.now)
        return [{"pid": name} for name in SESSIONS[query]]


@pytest.mark.parametrize(
    ("promoting", "row", "terminated"),
    [
        (False, {}, {}),
        (False, {"locked": True}, {}),
        (False, {"receiver": None}, {"slow": 0.5}),
        (False, {"receiver": None, "awaits_wal_or_disk": True}, {}),
        (False, {"backlog": 2**30}, {"slow": 2.25}),
        (False, {"backlog": 2**30, "advances": True}, {}),
        (True, {"advances": True}, {}),
        (True, {"advances": True, "locked": True}, {"holder": 0}),
        (True, {}, {"slow": 0.5, "idle": 4.25}),
        (True, {"awaits_wal_or_disk": True}, {"slow": 4.25, "idle": 4.25}),
    ],
)
def test_sessions_end_only_when_replay_cannot_wait(
    monkeypatch, tmp_path, promoting, row, terminated
):
    standby = Standby(STALLED | row)
    monkeypatch.setattr(readers, "PGDATA", tmp_path)
    monkeypatch.setattr(readers, "time", SimpleNamespace(monotonic=lambda: standby.now))
    monkeypatch.setattr(readers, "os", SimpleNamespace(kill=lambda *_: None))
    watcher = readers.Readers(SimpleNamespace(connect=lambda: standby), locks=None)
    watcher.synchronous = True
    if promoting:
        (tmp_path / "promote").touch()

    while standby.now < 10:
        standby.now += watcher.turn()
        (tmp_path / "promote").unlink(missing_ok=True)

    assert standby.terminated == terminated
