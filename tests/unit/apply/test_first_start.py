"""Test that no empty cluster is created in the place of an earlier one."""

import pytest

from citadelle.apply import startup
from citadelle.apply.checks import first_start
from citadelle.apply.components import lifecycle
from citadelle.apply.record import workstation
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from citadelle.clients import pgbackrest
from citadelle.machines import preflight
from tests.unit import factory


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """Return a cluster that has no volume and no backup, in a folder that applied nothing."""
    monkeypatch.setattr(preflight, "nodes_with_data", lambda _: set())
    monkeypatch.setattr(pgbackrest, "state", lambda _: {"backups": []})
    return factory.cluster(Home(tmp_path))


def refused():
    return pytest.raises(CitadelleError, match=r"invoke restore --to dernier(.|\n)*invoke destroy")


def start(cluster):
    """Do what `up` does until it would create the data."""
    first_start.check_volumes(cluster)
    first_start.begin(cluster.home)
    cluster.home.applied.write_text("digest")
    first_start.check_creation(cluster)


def test_first_start_may_be_interrupted_and_run_again(cluster):
    start(cluster)
    start(cluster)


def test_up_after_a_vault_import_is_refused_before_anything_starts(cluster, monkeypatch):
    """The folder has no .env here, like a vault whose files this version cannot read yet."""
    monkeypatch.setattr(startup.operations, "check", lambda *_: None)
    monkeypatch.setattr(lifecycle, "running", lambda _: set())
    monkeypatch.setattr(startup.disk_moves, "resume", lambda *_: False)
    monkeypatch.setattr(startup, "prepare", lambda *_: pytest.fail("The cluster was started."))
    workstation.adopt(cluster.home)

    with refused():
        startup.start(cluster, Steps())


def test_vault_of_a_cluster_that_has_its_data_is_accepted(cluster, monkeypatch):
    monkeypatch.setattr(preflight, "nodes_with_data", lambda _: {"pg2"})
    workstation.adopt(cluster.home)

    first_start.check_volumes(cluster)


def test_empty_volumes_of_a_former_cluster_are_not_initialized(cluster, monkeypatch):
    monkeypatch.setattr(preflight, "nodes_with_data", lambda _: set(cluster.pg))
    start(cluster)
    first_start.end(cluster.home)

    with refused():
        start(cluster)


def test_backups_show_a_former_cluster_to_a_folder_without_a_record(cluster, monkeypatch):
    monkeypatch.setattr(pgbackrest, "state", lambda _: {"backups": [{"label": "20260101F"}]})

    with refused():
        start(cluster)


def test_destroy_allows_a_new_cluster(cluster):
    workstation.adopt(cluster.home)
    workstation.forget(cluster.home)

    start(cluster)
