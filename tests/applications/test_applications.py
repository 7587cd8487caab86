"""Test that unmodified applications work from their databases.yml entries, across a switchover.

They connect through PgBouncer with verify-full. The tests run no SQL themselves, under any role.
"""

from __future__ import annotations

import secrets
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import UTC, datetime

import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients.patroni import Patroni
from tests.applications._applications import ALL, Application
from tests.applications._operator import succeed
from tests.probes import audit, leaks, logs

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]
every_application = pytest.mark.parametrize("name", [one.name for one in ALL])

# At this interval, each application writes several times during the switchover.
PACE_SECONDS = 0.5
# An application in session mode has this long to replace its lost connections.
RECONNECT_SECONDS = 120


@dataclass
class Writes:
    """The acknowledged writes and the errors of one application."""

    application: Application
    acknowledged: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    def one(self) -> str | None:
        """Write one word, and return the error if there is one."""
        word = f"mot{len(self.acknowledged) + len(self.errors)}"
        try:
            self.application.store(word)
        except AssertionError as error:
            self.errors.append(str(error))
            return str(error)
        self.acknowledged.append(word)
        return None

    def until(self, done: threading.Event) -> None:
        """Keep writing until ``done`` is set."""
        while not done.wait(PACE_SECONDS):
            self.one()


@pytest.fixture(scope="module")
def switched(arena, installed) -> dict[str, Writes]:
    """Each application's writes, before and during `invoke switchover`."""
    found = {name: Writes(one.result()) for name, one in installed.items() if not one.exception()}
    assert [writes.one() for writes in found.values()] == [None] * len(found)
    # Synapse keeps its locks in UNLOGGED tables.
    assert "worker_read_write_locks" in succeed(arena, "switchover", "--plan")
    before, done = Patroni(arena).require_leader(), threading.Event()
    with ThreadPoolExecutor(len(ALL)) as pool:
        writers = [pool.submit(writes.until, done) for writes in found.values()]
        try:
            print(succeed(arena, "switchover", "--discard-unlogged"))
        finally:
            done.set()
    for writer in writers:
        writer.result()
    assert Patroni(arena).require_leader() != before
    return found


@every_application
def test_application_stores_and_finds(installed, name):
    application = installed[name].result()
    application.store("premier")

    assert "premier" in application.stored()


def test_tryton_lists_its_database(installed):
    """Tryton tries every database of the cluster, and the others must refuse it."""
    assert installed["tryton"].result().databases() == ["tryton"]


def test_django_searches_by_vector_and_by_distance(installed):
    """Brest has the nearest vector, and is not around Paris."""
    django = installed["django"].result()
    django.store("Paris")
    django.store("Brest", vector=(0, 1, 0), position=(-4.49, 48.39))

    assert django.ask("POST", "/nearest", (0.1, 0.9, 0)) == ["Brest"]
    assert django.stored() & {"Paris", "Brest"} == {"Paris"}


def test_errors_of_applications_leave_no_value(arena, installed):
    """PostgreSQL refuses a second group of one name, and a place that has no name."""
    start, name = datetime.now(UTC), secrets.token_hex(8)
    number = 100_000 + secrets.randbelow(900_000)
    tryton, django = installed["tryton"].result(), installed["django"].result()
    tryton.store(name)
    with pytest.raises(AssertionError):
        tryton.store(name)
    with pytest.raises(AssertionError):
        django.store(None, vector=(number, 0, 0))
    for words in ("res_group", "lieux_place"):
        logs.wait(arena.topology, arena.pg, start, "violates", words)

    assert leaks.places(arena, name, f"[{number},0,0]") == []


@pytest.mark.parametrize("name", ["synapse", "django"])
def test_transaction_mode_sees_no_error(switched, name):
    """PgBouncer holds the application's requests during the switchover."""
    assert switched[name].errors == []
    assert len(switched[name].acknowledged) > 1


@every_application
def test_application_goes_on_after_a_switchover(switched, name):
    """The application is not restarted, and must still have every acknowledged write."""
    writes = switched[name]
    wait_until(lambda: _first_write_error(writes), name, RECONNECT_SECONDS, poll=PACE_SECONDS)

    assert writes.application.stored() >= set(writes.acknowledged)


def _first_write_error(writes: Writes) -> str | None:
    """Write eight times, to go through the kept connections, and return the first error."""
    return next(filter(None, (writes.one() for _ in range(8))), None)


def test_audit_is_clean_afterwards(arena, switched):
    audit.assert_clean(arena)

    assert switched.keys() == {one.name for one in ALL}
