"""Test that real drivers behave the same on plain PostgreSQL and on ports 5000 and 6432.

Each connects as `db.show` says. Known differences are listed in differences.yml: a new
difference fails the test, and so does one that has disappeared.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import cache

import pytest

from citadelle.model.cluster import Cluster
from tests.clients import _differences, _places
from tests.clients._drivers import NEWEST, PACKAGED, PSYCOPG, Driver, work
from tests.clients._plain import Plain

ENTRANCES = {"5000": "rw", "6432": "pooled", "session": "pooled_session"}
PLAIN = "plain"
# These results are stated, because the same error at every endpoint would otherwise pass.
POOLED = {
    "psycopg": "{('Asia/Tokyo',)}",
    "asyncpg": "True",
    "pgx": "[7s 7s 7s 7s 7s 7s]",
    "pgx5": "[7s 7s 7s 7s 7s 7s]",
    "jdbc": "[7s read committed, serializable]",
    "node-pg": "7s,7s,7s,7s,7s,7s",
}
DRIVERS = [
    pytest.param(PSYCOPG, "", id="psycopg", marks=pytest.mark.essential),
    *(pytest.param(driver, "pinned", id=driver.name) for driver in PACKAGED),
    *(pytest.param(driver, "newest", id=f"newest-{driver.name}") for driver in NEWEST),
]
Outcomes = Callable[[Driver, str], dict[str, dict[str, str]]]

pytestmark = [
    pytest.mark.usefixtures("needs_forgotten"),
    pytest.mark.disposable(reason="They take every connection, and expect the default settings."),
]


@pytest.fixture(scope="module")
def outcomes(cluster: Cluster, plain: Plain, drivers_image: Callable[[str], str]) -> Outcomes:
    """A function that runs a driver's workload at all endpoints and caches the results."""
    places = {name: _places.entrance(cluster.topology, svc) for name, svc in ENTRANCES.items()}
    places[PLAIN] = _places.plain(plain)

    @cache
    def of(driver: Driver, versions: str) -> dict[str, dict[str, str]]:
        image = drivers_image(versions) if versions else ""
        with ThreadPoolExecutor(len(places)) as pool:
            done = pool.map(lambda place: work(cluster, driver, place, image), places.values())
            return dict(zip(places, done, strict=True))

    return of


@pytest.mark.parametrize("entrance", ENTRANCES)
@pytest.mark.parametrize(("driver", "versions"), DRIVERS)
@pytest.mark.ci
def test_work_is_as_with_plain_postgresql(
    cluster: Cluster, outcomes: Outcomes, driver: Driver, versions: str, entrance: str
) -> None:
    """Only the documented differences are allowed."""
    found = outcomes(driver, versions)
    plain, here = found[PLAIN], found[entrance]
    if entrance == "session":
        plain = {name: got for name, got in plain.items() if name != "crowd"}
    differences = {name: here.get(name, "") for name in plain if here.get(name) != plain[name]}

    assert plain
    assert plain.get("migrated", "5").strip("[]") in ("5", "5.0")
    assert plain.get("pooled") == POOLED.get(driver.name)
    assert differences == _differences.expected(entrance, driver.name)
