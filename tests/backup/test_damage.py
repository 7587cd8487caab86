"""Test that with a damaged repository no command reports success and each names what is missing."""

import re
import subprocess
from datetime import datetime
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from citadelle.apply import startup
from citadelle.apply.components import teardown
from citadelle.backup import backups, repository
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, pgbackrest
from citadelle.observe import status
from citadelle.recovery.restore import in_place, side_copy
from citadelle.recovery.restore.copies import Copy, Request
from tests.backup._repository import PLACE, damaged, now, refused, segment_file, shell, sql, take
from tests.busy._operations import succeed
from tests.operator import argv, change_env, environment

TRUNCATE = "truncate --size=100"
TABLE = ("restore", "--aside", "--table", "public.batches", "--to")


@pytest.fixture(scope="module")
def batches(arena):
    """Take a backup, insert four batches of 100 rows in separate segments, and drop the table."""
    sql(arena, "CREATE TABLE batches (n int)")
    take(arena, "full")
    segments = []
    for _ in range(4):
        insert = "INSERT INTO batches SELECT generate_series(1, 100)"
        segments.append(sql(arena, f"{insert} RETURNING pg_walfile_name(pg_current_wal_lsn() + 1)"))
        backups.flush(arena)
    moment = now(arena)
    sql(arena, "DROP TABLE batches")
    backups.flush(arena)
    return SimpleNamespace(moment=moment, third=segments[2], file=segment_file(arena, segments[2]))


def count_and_drop_batches(arena):
    """Return the number of restored rows, and drop their table again."""
    found = sql(arena, "SELECT count(*) FROM batches")
    sql(arena, "DROP TABLE batches")
    return found


@pytest.mark.parametrize("how", [TRUNCATE, pytest.param("rm", marks=pytest.mark.variant)])
def test_segment_is_named_with_the_last_moment(arena, batches, how):
    """The failed restore leaves no copy.

    The time that it suggests restores the first two batches.
    """
    # The keeper is paused, or it would close the gap with a backup from which the other tests would
    # then start.
    keeper = pgbackrest.jobs_container(arena.topology)
    engine.cli.docker("kill", "--signal=STOP", keeper)
    try:
        with damaged(arena, batches.file, how):
            said = refused(arena, *TABLE, batches.moment)
            assert batches.third in said
            assert not side_copy.exists(arena)
            succeed(arena, *TABLE, re.search(r'--to "(.+?)"', said)[1])
    finally:
        engine.cli.docker("restart", "--time=0", keeper)

    assert count_and_drop_batches(arena) == 200


def test_latest_does_not_stop_at_a_damaged_segment(arena, batches):
    """PostgreSQL would mistake the damaged segment for the end of the WAL."""
    with damaged(arena, batches.file, TRUNCATE):
        assert batches.third in refused(arena, "restore", "--aside", "--to", "dernier")


def test_restore_outlives_its_command_its_container_and_an_outage(arena, batches):
    """The same command resumes the replay, and stops at the target."""
    copy = side_copy.copy_of(arena)

    def elsewhere():
        return None if copy.request() and batches.third in engine.logs(copy.name) else "pas encore"

    with damaged(arena, batches.file, "chmod 0"):
        with subprocess.Popen(argv(*TABLE, batches.moment), env=environment(arena.home)) as first:
            wait_until(elsewhere, "Rejeu devant le segment illisible", 120)
            first.kill()
        assert copy.running()
        engine.cli.docker("kill", copy.name)
        engine.cli.docker("wait", copy.name)
        copy.resume()
        wait_until(elsewhere, "Rejeu repris", 120)
    assert '"files"' not in engine.logs(copy.name)

    assert "Reprise de la restauration" in succeed(arena, *TABLE, batches.moment)
    assert count_and_drop_batches(arena) == 400


def test_table_that_is_refused_keeps_its_copy_and_says_so(arena, batches):
    """The next attempt reuses the copy."""
    sql(arena, "CREATE TABLE batches (); CREATE MATERIALIZED VIEW frozen AS TABLE batches")
    said = refused(arena, *TABLE, batches.moment)
    assert "public.frozen" in said
    assert "reste en marche" in said
    sql(arena, "DROP TABLE batches CASCADE")

    assert "Reprise de la restauration" in succeed(arena, *TABLE, batches.moment)
    assert (count_and_drop_batches(arena), side_copy.exists(arena)) == (400, False)


def test_nothing_is_recreated_before_the_answer(arena, batches):
    """A pending change of .env is not applied before the operator confirms."""

    def containers():
        return {one["Id"] for one in engine.api.inspect("container", *teardown.services(arena))}

    before = containers()
    change_env(arena.home, HAPROXY_IDLE_MINUTES="77")
    try:
        assert "Rien n'a été remplacé" in refused(
            arena, "restore", "--to", batches.moment, stdin="\n"
        )
    finally:
        change_env(arena.home, HAPROXY_IDLE_MINUTES=str(arena.settings.haproxy_idle_minutes))

    assert containers() == before


def test_restore_in_place_that_falls_short_gives_today_s_data_back(arena, batches):
    sql(arena, "CREATE TABLE today AS SELECT 7 AS n")
    shown = repository.format_time(datetime.fromisoformat(batches.moment), arena.settings)
    with damaged(arena, batches.file, TRUNCATE):
        said = refused(arena, "restore", "--to", batches.moment, stdin=f"revenir au {shown}\n")

    assert batches.third in said
    assert sql(arena, "SELECT n FROM today") == 7
    assert (status.observe(arena).problems(), in_place.nodes_with_former_data(arena)) == ([], [])
    sql(arena, "DROP TABLE today")


@pytest.mark.essential
def test_missing_files_are_seen_at_once(arena):
    """Dependent backups are reported too, and the next backup does not build on them."""
    full, later = take(arena, "full")["label"], take(arena, "incr")["label"]
    with damaged(arena, f"{PLACE}/backup/main/{full}/bundle", "rm -r"):
        said = refused(arena, "backup.check", code=1)
        assert take(arena, "incr")["type"] == "full"

    assert f"{full} est abîmée (bundle/" in said
    assert f"{later} est abîmée (elle dépend de {full})" in said
    pgbackrest.check(arena.topology)
    assert not [*backups.damage_warnings(repository.observe(arena.topology))]


def test_scheduled_verification_reads_every_backup(arena, batches):
    """An old backup and a segment are corrupted without any change of size."""
    old = pgbackrest.state(arena.topology)["backups"][0]["label"]
    spoil = "sh -c 'dd if=/dev/zero of=$0 bs=1 seek=200 count=32 conv=notrunc status=none'"

    def unmeasured():
        measures = shell(arena, f"cat {PLACE}/backup/main/measures.prom")
        return "rien" if "citadelle_repository_damaged 0" in measures else None

    with damaged(arena, batches.file, spoil):
        assert batches.third in refused(arena, "backup.verify", code=1)
    with damaged(arena, f"{PLACE}/backup/main/{old}/bundle/1", spoil):
        shell(arena, f"""echo '{{"date": 1}}' > {PLACE}/backup/main/verified.json""")
        told = lambda: " ".join(status.observe(arena).warnings())  # noqa: E731
        wait_until(lambda: None if old in told() else "rien", "Vérification", 180, poll=3)
        wait_until(unmeasured, "Mesure", 60)

    backups.verify(arena, print)
    assert not [*backups.damage_warnings(repository.observe(arena.topology))]


def test_primary_that_does_not_start_leaves_a_way_back(arena, monkeypatch):
    """`restore.cancel` serves today's data again."""
    moment = datetime.fromisoformat(now(arena))
    sql(arena, "CREATE TABLE today AS SELECT 7 AS n")
    with monkeypatch.context() as patch:
        patch.setattr(Copy, "wait", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            in_place.run(arena, Request(moment), print, Steps())
    monkeypatch.setattr(startup, "start_primary", Mock(side_effect=CitadelleError("non")))
    with pytest.raises(CitadelleError, match=r"restore\.cancel"):
        in_place.run(arena, Request(moment), pytest.fail, Steps())

    succeed(arena, "restore.cancel")

    assert (sql(arena, "SELECT n FROM today"), status.observe(arena).problems()) == (7, [])
    sql(arena, "DROP TABLE today")
