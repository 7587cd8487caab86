"""Test that the containers' output reaches the journal once, in bounds, and cannot be forged."""

from __future__ import annotations

import configparser
import json
from pathlib import Path

import pytest
from log import entries, journal, log_files, spool
from log.intake import Intake

# The lines are those of PgBouncer 1.26.1, HAProxy 3.0 and etcd 3.5.
POOLER = "2026-01-02 03:04:05.678 UTC [1] LOG C-0x562e52e4aca0: "
PROXY = "2026-01-02T03:04:05.678901+00:00 192.0.2.7:4000 [02/Jan/2026:03:04:05.678] "
ETCD = '{"level":"warn","ts":"2026-01-02T03:04:05.678901Z","caller":"x.go:1","msg":'
HTTP = '0/-1/-1/-1/0 {} 263 - - LR-- 1/1/0/0/0 0/0 {{{}}} "GET /{{x}} HTTP/1.1"'
WRONG = "closing because: SASL authentication failed (age=0s)"
HERE = "192.0.2.7"


def refusal(user: str = "al", address: str = HERE) -> str:
    """Return PgBouncer's line for a wrong password."""
    return f"{POOLER}app/{user}@{address}:4000 {WRONG}".replace("\n", "\n\t")


@pytest.mark.parametrize(
    ("program", "line", "wanted"),
    [
        ("pgbouncer", refusal(), ("denied", "al", HERE)),
        ("pgbouncer", refusal("al@site.fr\nx"), ("denied", "al@site.fr\nx", HERE)),
        (
            "pgbouncer",
            f"{POOLER}postgres/(nouser)@{HERE}:1 closing because: no such user (age=0s)",
            ("denied", None, HERE),
        ),
        (
            "pgbouncer",
            f"{POOLER}app/al@{HERE}:1 closing because: client close request (age=0s)",
            (None, "al", HERE),
        ),
        ("pgbouncer", f"{POOLER}app/al@{HERE}:1 login attempt: db=app", ("attempted", "al", HERE)),
        # A line with a second address, in the name or in a parameter, is attributed to nobody.
        ("pgbouncer", refusal(f"bob@198.51.100.1:1 {WRONG}"), ("denied", None, None)),
        (
            "pgbouncer",
            f"{POOLER}(nodb)/(nouser)@{HERE}:1 closing because: unsupported startup parameter: "
            f"app/bob@198.51.100.1:1 {WRONG}",
            ("denied", None, None),
        ),
        (
            "haproxy",
            f"{PROXY}admin~ admin/<NOSRV> {HTTP.format(401, 'x#0A#7D#C3#A9')}",
            ("denied", "x\n}é", HERE),
        ),
        ("haproxy", f"{PROXY}admin~ admin/<NOSRV> {HTTP.format(401, '')}", (None, None, HERE)),
        ("haproxy", f"{PROXY}rest~ rest/<NOSRV> {HTTP.format(403, 'w')}", ("denied", "w", HERE)),
        ("haproxy", f"{PROXY}rw rw/<NOSRV> -1/-1/0 0 PR 1/1/0/0/0 0/0", ("rejected", None, HERE)),
        ("haproxy", f"{PROXY}rw rw/pg1 1/0/9 4 -- 1/1/0/0/0 0/0", (None, None, HERE)),
        ("haproxy", f"{PROXY}rest/1: SSL handshake failure", ("rejected", None, HERE)),
        (
            "etcd",
            f'{ETCD}"invalid authentication was requested","user":"root"}}',
            ("denied", "root", None),
        ),
        (
            "etcd",
            f'{ETCD}"rejected connection","remote-addr":"{HERE}:1","error":"tls: bad"}}',
            ("rejected", None, HERE),
        ),
        ("etcd", f'{ETCD}"rejected connection","remote-addr":"x:1","error":"EOF"}}', (None,) * 3),
        ("patroni", "2026-01-02 03:04:05,678 INFO: promoted self to leader", (None,) * 3),
    ],
)
def test_line_says_who_and_from_where(program: str, line: str, wanted: tuple[str, ...]) -> None:
    """The entry keeps the program's own timestamp."""
    found = entries.parse(program, line.encode(), 0)

    assert tuple(map(found.get, ("access", "user", "remote_host"))) == wanted
    assert found["timestamp"] == "2026-01-02 03:04:05.678 UTC"


class Keeper:
    """A pooler's spool, and the keeper that reads it."""

    def __init__(self, root: Path) -> None:
        self.root, self.said = root, list[str]()
        self.output = root / "spool" / "pgbouncer1" / "output"
        self.output.parent.mkdir(parents=True)
        self.start()

    def start(self) -> None:
        """Replace the keeper."""
        settings = configparser.ConfigParser()
        settings["files"] = {"days": "7", "each_mib": "1"}
        sources = {"pgbouncer1": "pgbouncer"}
        self.intake = Intake(
            self.root / "spool", self.root, sources, settings["files"], self.said.append
        )

    def write(self, text: str, turns: int = 2) -> None:
        """Append to the spool, and let the keeper read."""
        with self.output.open("a") as file:
            file.write(text)
        for _ in range(turns):
            while self.intake.turn():
                continue

    def kept(self) -> list[dict[str, str]]:
        """Return the journal's entries."""
        return [json.loads(line) for line in journal.search(self.root, "2000", "timestamp")]


@pytest.fixture
def keeper(tmp_path: Path) -> Keeper:
    """Return a keeper with an empty journal."""
    return Keeper(tmp_path)


def test_a_new_keeper_goes_on_where_the_last_stopped(keeper: Keeper) -> None:
    """No line is stored twice, and none written during the restart is lost."""
    keeper.write(f"{refusal('a')}\n")
    keeper.write(f"{refusal('b')}\n", turns=0)
    keeper.start()
    keeper.write(f"{refusal('c')}\n")

    assert [one["user"] for one in keeper.kept()] == ["a", "b", "c"]
    assert '{entry="pgbouncer1"} 2\n' in (keeper.root / "logins.prom").read_text()


def test_a_line_break_forges_no_line(keeper: Keeper) -> None:
    """This holds even if the keeper reads between the two halves."""
    first, _, second = refusal(f"x\n{refusal('forged', '198.51.100.1')}\n").partition("\n")
    keeper.write(f"{first}\n", turns=1)
    keeper.write(f"{second}\n")

    assert [(one["access"], one.get("user")) for one in keeper.kept()] == [("denied", None)]


def test_what_was_read_is_freed(keeper: Keeper, monkeypatch: pytest.MonkeyPatch) -> None:
    """The writer keeps appending to the same file."""
    monkeypatch.setattr(spool, "FREE_SECONDS", 0)
    keeper.write(f"{refusal()}\n" * 2000, turns=5)
    keeper.write(f"{refusal('last')}\n")

    assert keeper.output.stat().st_blocks * 512 < keeper.output.stat().st_size / 10
    assert (len(keeper.kept()), keeper.kept()[-1]["user"]) == (2001, "last")


def test_a_spool_leads_to_no_other_file(keeper: Keeper) -> None:
    """Its writer could point it at the keeper's key, or at the audit trail."""
    (key := keeper.root / "key").write_text("secret\nsecret\n")
    keeper.output.symlink_to(key)
    keeper.write("")

    assert (keeper.kept(), key.read_text(), len(keeper.said)) == ([], "secret\nsecret\n", 1)


def test_file_dated_in_the_future_does_not_stay_open(tmp_path: Path) -> None:
    """An open file is never pruned, so it would fill the disk."""
    kept = journal.Journal(tmp_path / "pgbouncer1", "pgbouncer", 8)
    (kept.directory / "2999-12-31T235959.json").touch()
    for user in ("first", "second"):
        kept.store([(0, refusal(user).encode())], 0)

    assert log_files.names(kept.directory)[1:] == [f"3000-01-01T00000{n}.json" for n in (0, 1)]


def test_a_flood_erases_no_other_client(tmp_path: Path) -> None:
    """The files fit again, and the lone attempt in the middle of the flood remains."""
    kept, size = journal.Journal(tmp_path / "pgbouncer1", "pgbouncer", 1 << 20), 1 << 18
    flood = [(0, refusal(f"u{n}", "198.51.100.1").encode()) for n in range(600)]
    kept.store([*flood, (0, refusal("lone").encode()), *flood], 0)
    (first,) = log_files.names(kept.directory)
    (kept.directory / f"{first[:10]}T999999.json").touch()

    assert [*journal.bound(kept.directory, 7, size)]
    assert sum(path.stat().st_size for path in kept.directory.iterdir()) < size
    assert len([*journal.search(tmp_path, "2000", '"user":"lone"')]) == 1
