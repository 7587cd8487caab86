"""Run `invoke bench --backup` on a small table, for its report and for what it leaves."""

import json

from citadelle.base.pages import REPORTS
from citadelle.clients import connect, engine
from citadelle.lab.bench import backup_bench
from tests.busy._operations import succeed


def test_every_path_has_a_figure_and_nothing_is_left(arena):
    containers = engine.cli.docker("ps", "--all", "--format", "{{.Names}}").split()
    succeed(arena, "bench", "--backup=20", "--rounds=1")
    report = json.loads((REPORTS / "bench_backup.json").read_text())
    rates = {(row["workload"], row["path"]): row["rate"] for row in report["medians"]}

    assert rates.keys() >= {
        ("données du cluster", "pg_basebackup"),
        ("sauvegarde", "pgBackRest seul"),
        ("sauvegarde", "invoke backup"),
        ("restauration", "pgBackRest seul"),
        ("restauration", "invoke restore"),
    }
    assert min(rates.values()) > 0
    assert {*engine.cli.docker("ps", "--all", "--format", "{{.Names}}").split()} <= {*containers}
    with connect.connection(arena, "rw") as session:
        assert session.execute("SELECT to_regclass('citadelle_bench')").fetchone() == (None,)


def test_reference_does_not_wait_for_the_archive(arena):
    """That wait would count as copying time. PostgreSQL reports it in a notice, however short."""
    replica = next(node for node in arena.pg if arena.topology.is_remote(node))
    arguments = (str(arena.settings.pg_port), arena.settings.replicator_user)
    copy = ("sh", "-euc", f"exec 2>&1; {backup_bench.BASE}", "sh", *arguments)

    assert engine.execute(arena.topology.container(replica), *copy, seconds=600) == ""
