"""Run ``--profile mixte`` from the command line, as an operator does."""

import json

import pytest

from citadelle.base.pages import REPORTS
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from tests.busy._operations import succeed
from tests.operator import change_env, invoke

KINDS = ["transaction", "report", "update", "listen", "bulk"]
OBJECTS = "SELECT datname FROM pg_database UNION ALL SELECT rolname FROM pg_roles ORDER BY 1"

pytestmark = pytest.mark.disruptive


@pytest.fixture(autouse=True)
def nothing_is_left(arena):
    """Check that the test leaves no database, role or line of ``.env`` behind."""

    def state():
        objects = postgres.run_sql(arena.topology, Patroni(arena).require_leader(), OBJECTS)
        return objects, hash(arena.home.env_file.read_text())

    before = state()
    yield
    assert state() == before


def test_stress_reports_each_kind_of_client_on_screen_in_json_and_in_html(arena):
    said = succeed(arena, "stress", "--profile", "Mixte", "--duration", "3", "--rate", "50")
    found = json.loads((REPORTS / "stress.json").read_text())["mixed"]

    assert [client["name"] for client in found["clients"]] == KINDS
    assert (found["replication"], found["archive"]) == ([], [])
    for client in found["clients"]:
        assert client["title"] in said
        assert client["title"] in (REPORTS / "stress.html").read_text()


@pytest.mark.slow
def test_chaos(arena):
    """The chosen fault has no time target, so a slow machine cannot miss one."""
    succeed(arena, "chaos.run", "--profile", "mixte", "--fault", "primaire-saccade", "--yes")
    (run,) = json.loads((REPORTS / "chaos.json").read_text())["runs"]

    assert [client["name"] for client in run["mixed"]["clients"]] == KINDS
    assert "Session LISTEN" in (REPORTS / "chaos.html").read_text()


@pytest.mark.parametrize(
    ("name", "value"), [("PGBOUNCER_MAX_CLIENTS", "4999"), ("POOLING", "strict")]
)
def test_pending_change_is_not_applied_on_the_way(arena, name, value):
    """The first change needs a restart, and the second only a reload."""
    change_env(arena.home, **{name: value})
    done = invoke(arena.home, "stress", "--profile", "mixte", "--duration", "1")
    change_env(arena.home, **{name: str(getattr(arena.settings, name.lower()))})

    assert done.returncode == 2
    assert "Des changements attendent" in done.stderr
