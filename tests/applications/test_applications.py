"""Test that unmodified applications work from their databases.yml entries, across a switchover.

They connect through PgBouncer with verify-full. The tests run no SQL themselves, under any role.
"""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import pytest

from citadelle.base.progress import wait_until
from citadelle.clients.patroni import Patroni
from tests.applications._applications import ALL, Application
from tests.applications._operator import succeed
from tests.probes import audit

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]
every_application = pytest.mark.parametrize("name", [one.name for one in ALL])

# Between two writes of an application: each writes several times while the primary changes.
PACE_SECONDS = 0.5
# For an application in session mode to replace the connections that it has lost.
RECONNECT_SECONDS = 120


@dataclass
class Writes:
    """What an application was asked to store: acknowledged, or refused with an error."""

    application: Application
    acknowledged: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    def one(self) -> str | None:
        """Ask once; return the error, if any."""
        word = f"mot{len(self.acknowledged) + len(self.errors)}"
        try:
            self.application.store(word)
        except AssertionError as error:
            self.errors.append(str(error))
            return str(error)
        self.acknowledged.append(word)
        return None

    def until(self, done: threading.Event) -> None:
        """Ask again and again."""
        while not done.wait(PACE_SECONDS):
            self.one()


@pytest.fixture(scope="module")
def switched(arena, installed) -> dict[str, Writes]:
    """Each application's writes, before and during `invoke switchover`."""
    found = {name: Writes(one.result()) for name, one in installed.items() if not one.exception()}
    assert [writes.one() for writes in found.values()] == [None] * len(found)
    before, done = Patroni(arena).require_leader(), threading.Event()
    with ThreadPoolExecutor(len(ALL)) as pool:
        writers = [pool.submit(writes.until, done) for writes in found.values()]
        try:
            print(succeed(arena, "switchover"))
        finally:
            done.set()
    for writer in writers:
        writer.result()
    assert Patroni(arena).require_leader() != before
    return found


@every_application
def test_application_stores_and_finds(installed, name):
    """A DICOM instance, a registered user's message, a logged-in user's record, a place."""
    application = installed[name].result()
    application.store("premier")

    assert "premier" in application.stored()


def test_tryton_lists_its_database(installed):
    """It tries every database of the cluster: the others refuse it."""
    assert installed["tryton"].result().databases() == ["tryton"]


def test_django_searches_by_vector_and_by_distance(installed):
    """Brest has the nearest vector, and is not around Paris."""
    django = installed["django"].result()
    django.store("Paris")
    django.store("Brest", vector=(0, 1, 0), position=(-4.49, 48.39))

    assert django.ask("POST", "/nearest", (0.1, 0.9, 0)) == ["Brest"]
    assert django.stored() & {"Paris", "Brest"} == {"Paris"}


@pytest.mark.parametrize("name", ["synapse", "django"])
def test_transaction_mode_sees_no_error(switched, name):
    """Its requests only wait."""
    assert switched[name].errors == []
    assert len(switched[name].acknowledged) > 1


@every_application
def test_application_goes_on_after_a_switchover(switched, name):
    """Without a restart, and with all that it has acknowledged."""
    writes = switched[name]
    wait_until(lambda: _served(writes), name, RECONNECT_SECONDS, poll=PACE_SECONDS)

    assert writes.application.stored() >= set(writes.acknowledged)


def _served(writes: Writes) -> str | None:
    """Return an error until it has written more times in a row than it keeps connections."""
    return next(filter(None, (writes.one() for _ in range(8))), None)


def test_audit_is_clean_afterwards(arena, switched):
    """With what the applications have created."""
    audit.assert_clean(arena)

    assert switched.keys() == {one.name for one in ALL}
