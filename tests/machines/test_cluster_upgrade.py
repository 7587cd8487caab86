"""Test a major PostgreSQL upgrade on several machines, also when one crashes midway."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, postgres
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.observe.operations import upgrade_state
from citadelle.recovery.upgrade import upgrade
from citadelle.recovery.upgrade.pg_upgrade import DataDirectory
from tests.current.test_upgrade import AS_BEFORE
from tests.machines._cluster import BACK_SECONDS, ensure_primary, problems
from tests.machines._laboratory import Laboratory

pytestmark = pytest.mark.slow


@pytest.fixture
def old(cluster: Cluster) -> Iterator[Cluster]:
    """A PostgreSQL 17 cluster for which any minor version of 18 is accepted as safe."""
    found = Cluster.load(cluster.home)
    ensure_primary(found, "pg1")
    # Earlier modules leave databases of their own.
    listed = "SELECT datname FROM pg_database WHERE datallowconn;"
    for database in postgres.run_sql(found.topology, "pg1", listed).splitlines():
        postgres.run_sql(found.topology, "pg1", AS_BEFORE, database=database)
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(upgrade_state.FIXED, "18", 0)
        yield found


def test_upgrade_and_rollback(old: Cluster) -> None:
    """The images are sent to the machines, and the data are upgraded in place."""
    upgrade.run(old, "18", Steps())
    new = Cluster.load(old.home)
    assert Patroni(new).major() == "18"
    upgrade.roll_back(new, Steps())

    assert (Patroni(old).major(), problems(old)) == ("17", None)


def test_power_cut(lab: Laboratory, old: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the primary's machine dies mid-upgrade, the replica that was kept on 17 takes over."""
    work = DataDirectory.upgrade

    def cut(files: DataDirectory, before: str, after: str) -> None:
        lab.hosts["srv1"].cut_power()
        work(files, before, after)

    monkeypatch.setattr(DataDirectory, "upgrade", cut)
    with pytest.raises(CitadelleError, match="PostgreSQL 17 sert sur pg2"):
        upgrade.run(old, "18", Steps())
    connect.write(old, "rw")

    lab.hosts["srv1"].boot()
    upgrade.roll_back(old, Steps())
    wait_until(lambda: problems(old), "srv1 de retour", BACK_SECONDS)
