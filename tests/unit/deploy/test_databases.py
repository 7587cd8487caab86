"""Test that several databases share the resources of one, with no HAProxy or PostgreSQL change."""

from __future__ import annotations

import pytest

from citadelle.deploy import reloadable, render
from citadelle.deploy.reloadable import Effect
from citadelle.model.topology.roles import Role
from tests.laboratory import CONTAINERS
from tests.unit import factory
from tests.unit.env_files import refusal

MORE = {"EXTRA_DATABASES": "dossiers, archives"}
POOLER = next(c for c in CONTAINERS if c.role is Role.PGBOUNCER)


@pytest.mark.parametrize("container", CONTAINERS, ids=lambda c: c.name)
def test_new_database_restarts_nothing(container: object) -> None:
    """A new database changes only files that are read again."""
    assert isinstance(container, type(POOLER))
    one, more = (render.files(factory.topology(**c), container, "") for c in ({}, MORE))
    changed = {path for path in more if one[path] != more[path]}

    assert all(reloadable.effect(container.role, path) is not Effect.RESTART for path in changed)


@pytest.mark.parametrize("name", ["app", "app_ro", "replicator", "monitoring", "citadelle_backup"])
def test_taken_name_is_refused(name: str) -> None:
    """The names belong to a database, a PgBouncer entry or a role."""
    assert f"« {name} » est déjà le nom" in refusal(EXTRA_DATABASES=name)


def test_derived_role_name_collision_is_refused() -> None:
    """A second account for `dossiers` would otherwise take over another application's role."""
    assert "autre compte" in refusal(EXTRA_DATABASES="dossiers,dossiers_bis")
    assert "autre compte" in refusal(APP_USER="app", MONITORING_USER="app_lecture")
