"""Test which processes docker/postgres/governor.py may end for using too much memory, and when."""

from __future__ import annotations

import resource
from pathlib import Path
from types import SimpleNamespace

import pytest
from postgres import governor

APPLICATION = "postgres: citadelle: app_owner app 10.209.67.1(50412) SELECT"


def process(place: Path, number: int, title: str, mebibytes: int = 2, mapped: int = 0) -> Path:
    """Write what the kernel says of a process (proc(5))."""
    folder = place / str(number)
    folder.mkdir()
    (folder / "cmdline").write_text(title)
    sizes = f"VmData:\t {(mapped or mebibytes) * 1024} kB\nRssAnon:\t {mebibytes * 1024} kB\n"
    (folder / "status").write_text(f"Name:\tpostgres\n{sizes}")
    return folder


@pytest.mark.parametrize(
    ("title", "role"),
    [
        (APPLICATION, "app_owner"),
        ("postgres: citadelle: postgres postgres [local] idle", "postgres"),
        ("postgres: citadelle: parallel worker for PID 71 ", ""),
        ("postgres: citadelle: autovacuum worker app", ""),
    ],
)
def test_session_may_be_ended(tmp_path: Path, title: str, role: str) -> None:
    """Client backends may be ended, and so may the workers that run a client's functions."""
    folder = process(tmp_path, 71, title, 2, mapped=3)

    assert governor.session(folder) == (folder, role, 2 * 2**20, 3 * 2**20, False)


@pytest.mark.parametrize(
    "title",
    [
        "postgres: citadelle: walsender replicator 10.209.65.5(50412) streaming 0/7",
        "postgres: citadelle: checkpointer ",
        "postgres: citadelle: startup recovering 000000010000000000000007",
        "postgres: citadelle: autovacuum launcher ",
        "/usr/lib/postgresql/17/bin/postgres\0-c\0ssl=on",
        "/opt/patroni/bin/python3\0/opt/patroni/bin/patroni",
    ],
)
def test_server_process_is_not_a_session(tmp_path: Path, title: str) -> None:
    """Ending one of these would disrupt PostgreSQL for every client."""
    assert governor.session(process(tmp_path, 71, title)) is None


def test_a_name_that_is_no_text_stops_nobody(tmp_path: Path) -> None:
    """PostgreSQL shows a client's user name in the process title before authenticating it."""
    folder = process(tmp_path, 71, APPLICATION)
    (folder / "cmdline").write_bytes(b"postgres: citadelle: \xff app 10.209.67.1(50412) startup")

    assert governor.session(folder).held == 2 * 2**20


def test_process_that_is_gone_holds_nothing(tmp_path: Path) -> None:
    """A process may exit between two polls."""
    assert governor.session(tmp_path / "71") is None


def test_greedy_role_pays_for_its_many_sessions(tmp_path: Path) -> None:
    """Another role's session is spared, although it is the largest one."""
    other = APPLICATION.replace("app_owner", "rapports")
    found = [process(tmp_path, n, APPLICATION, 20 + n) for n in range(1, 10)]
    found.append(process(tmp_path, 10, other, 100))

    assert governor.greediest(map(governor.session, found)).process == tmp_path / "9"


@pytest.mark.parametrize(
    ("folder", "usage", "limit"),
    [
        (".", "memory.current", "memory.max"),
        ("memory", "memory.usage_in_bytes", "memory.limit_in_bytes"),
    ],
)
def test_page_cache_is_not_counted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, folder: str, usage: str, limit: str
) -> None:
    """The kernel reclaims the page cache by itself."""
    place = tmp_path / folder
    place.mkdir(exist_ok=True)
    (place / limit).write_text("3000000\n")
    (place / usage).write_text("2500000\n")
    (place / "memory.stat").write_text("anon 1\ninactive_file 1000000\nactive_file 500000\n")
    monkeypatch.setattr(governor, "CGROUP", tmp_path)
    memory = governor.Memory()

    assert (memory.limit, memory.held()) == (3_000_000, 1_000_000)


def test_container_without_a_bound_has_the_machine_s(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel then writes "max" instead of a number."""
    (tmp_path / "memory.max").write_text("max\n")
    monkeypatch.setattr(governor, "CGROUP", tmp_path)

    assert governor.Memory().limit > 2**30


class Machine:
    """A fake container of 1,000 MiB, which records the sessions that are limited or ended."""

    def __init__(self, place: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.held = 0
        self.bounds: dict[int, int] = {}
        self.ended: list[str] = []
        self.shares = governor.Shares(
            SimpleNamespace(limit=1000 * 2**20, held=lambda: self.held * 2**20)
        )
        monkeypatch.setattr(governor, "Path", lambda name: place if name == "/proc" else Path(name))
        monkeypatch.setattr(governor, "end", lambda process, _: self.ended.append(process.name))
        monkeypatch.setattr(resource, "prlimit", self._bound)

    def _bound(self, number: int, _: int, limits: tuple[int, int]) -> None:
        self.bounds[number] = limits[0] >> 20


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    """Return a container with three sessions, two of which have mapped more than they use."""
    process(tmp_path, 1, APPLICATION, 200, mapped=240)
    process(tmp_path, 2, APPLICATION, 150, mapped=220)
    process(tmp_path, 3, APPLICATION, 10)
    return Machine(tmp_path, monkeypatch)


def test_large_sessions_stop_growing_while_memory_is_short(machine: Machine) -> None:
    """With 110 MiB mapped but unused, memory is short at 600 MiB held and not at 500."""
    machine.held = 500
    machine.shares.look()
    before = dict(machine.bounds)
    machine.bounds.clear()
    machine.held = 600
    machine.shares.look()
    short = dict(machine.bounds)
    machine.held = 100
    machine.shares.look()

    free = dict.fromkeys((1, 2, 3), 250)
    assert (before, short, machine.bounds) == (free, {1: 240, 2: 220}, free)
    assert machine.ended == []


@pytest.mark.parametrize(("held", "ended"), [(900, ["1"]), (1000, ["1", "2"])])
def test_as_many_are_ended_as_needed(machine: Machine, held: int, ended: list[str]) -> None:
    """A session may take seconds to notice the signal, so its memory already counts as freed."""
    machine.held = held
    for _ in range(4):
        machine.shares.look()

    assert machine.ended == ended


@pytest.mark.parametrize(("before", "after", "ended"), [(876, 79, []), (772, 950, ["1"])])
def test_memory_change_during_a_poll_is_counted(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, before: int, after: int, ended: list[str]
) -> None:
    """Memory freed during a poll spares the sessions, and memory taken then counts at once."""
    read = governor.session

    def slowly(folder: Path) -> governor.Session | None:
        machine.held = after
        return read(folder)

    monkeypatch.setattr(governor, "session", slowly)
    machine.held = before
    machine.shares.look()

    assert machine.ended == ended


@pytest.fixture
def spills(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Give two sessions temporary files of 2 and 3 MiB, the latter shared with workers."""
    sessions = tmp_path / "proc"
    sessions.mkdir()
    for number in (71, 72):
        process(sessions, number, APPLICATION)
    monkeypatch.setattr(governor, "Path", lambda name: sessions if name == "/proc" else Path(name))
    folder = tmp_path / "pgsql_tmp"
    (folder / "pgsql_tmp72.0.fileset").mkdir(parents=True)
    (folder / "pgsql_tmp71.4").write_bytes(bytes(2 * 2**20))
    for part in ("i0of8.p0.0", "i0of8.p1.0", "o0of8.p0.0"):
        (folder / "pgsql_tmp72.0.fileset" / part).write_bytes(bytes(2**20))
    return folder


@pytest.mark.parametrize(("free", "ended"), [(6, []), (4, ["72"])])
def test_temporary_files_leave_room_for_the_wal(
    spills: Path, monkeypatch: pytest.MonkeyPatch, free: int, ended: list[str]
) -> None:
    """When they exceed the free space, the session that has the most is ended first."""
    found: list[str] = []
    monkeypatch.setattr(governor, "end", lambda process, _: found.append(process.name))
    disk = SimpleNamespace(f_bavail=free, f_frsize=2**20)
    monkeypatch.setattr(governor.os, "statvfs", lambda _: disk)
    governor.leave_room(spills)

    assert found == ended


@pytest.mark.parametrize(("buffers", "mebibytes"), [(128, 2672), (1000, 1800), (3000, 1000)])
def test_one_session_may_take_the_share_of_all_sessions(buffers: int, mebibytes: int) -> None:
    """That share is what the buffers leave, and at least a quarter of the memory."""
    limit, settings = 4000 * 2**20, f"work_mem = '64MB'\nshared_buffers = '{buffers}MB'\n"
    soft, hard = governor.Shares(SimpleNamespace(limit=limit)).follow(settings)

    assert (round(soft / 2**20), hard) == (mebibytes, limit)
