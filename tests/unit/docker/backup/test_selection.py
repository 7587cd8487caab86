"""Test which databases a selective plan leaves out, and the space that it asks for."""

import json

import pytest
from backup.restore import selection

from citadelle.recovery.restore import target

MANIFEST = """
[db]
[a]={b={"db-id":20001,"db-last-system-id":99999}
dpi={"db-id":20002,"db-last-system-id":99999}
dropped meanwhile={"db-id":20003,"db-last-system-id":99999}
postgres={"db-id":5,"db-last-system-id":99999}

[target:file]
pg_data/base/5/PG_VERSION={"size":3}
pg_data/base/20001/1259.1={"reference":"20270101-000000F","repo-size":9,"size":100}
pg_data/base/20002/PG_VERSION={"size":3}
pg_data/base/20003/1259={"size":50}
pg_data/base/20004/PG_VERSION={"size":3}
pg_tblspc/16400/PG_17_202406281/20001/PG_VERSION={"size":3}
"""
WHOLE = {"label": "20270102-000000F", "size": 1000}


@pytest.fixture
def plan(monkeypatch):
    databases = selection.parse_manifest(MANIFEST.splitlines())
    monkeypatch.setattr(selection, "_read_backup", lambda _: databases)
    return selection.narrow(WHOLE, ["dpi"], "postgres")


def test_only_other_databases_that_the_backup_fully_lists_are_excluded(plan):
    assert plan["excluded"] == {"20001": {"name": "[a]={b", "size": 103}}
    assert plan["size"] == 897


def test_later_command_has_its_database_checked_even_under_a_new_name(plan):
    assert target.including(plan, "dpi") == plan
    assert target.including(plan, "renamed") == plan | {"databases": ["dpi", "renamed"]}


@pytest.mark.parametrize("database", ["dpi", ""])
def test_whole_plan_of_an_earlier_release_is_resumed_unchanged(database):
    assert target.including(WHOLE, database) == WHOLE


def test_plan_fits_in_one_argument_and_excludes_the_largest_databases(monkeypatch):
    databases = {str(10**9 + n): {"name": "é" * 31, "size": n << 30} for n in range(3000)}
    monkeypatch.setattr(selection, "_read_backup", lambda _: databases)

    plan = selection.narrow(WHOLE, ["dpi"], "postgres")

    assert len(json.dumps(plan)) < 120 * 1024
    assert max(databases) in plan["excluded"]
