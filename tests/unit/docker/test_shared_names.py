"""Test that citadelle/ and docker/, which cannot import each other, agree on paths and patterns."""

import re
from datetime import UTC, datetime

import pytest
from backup import keeper
from backup.archives import collector, ordering, sealed_dump, storage
from backup.repository import contents, copy_reports, processes, stanzas, timelines, wal_index
from backup.restore import replay, selection
from log import journal, log_files, search, spool
from monitor import archive, counters, node, nosync, readers, replica, stale, trail_record
from pod import resolver
from postgres import disks, launch

from citadelle.apply.maintenance import node_maintenance
from citadelle.apply.nodes import disk_moves
from citadelle.apply.switchover import candidate
from citadelle.audit.inspection import privileges
from citadelle.backup import export, restore_source
from citadelle.base.workspace import ROOT
from citadelle.clients import etcd, pgbackrest, pgbouncer, repository_records
from citadelle.clients.oneoff import jobs
from citadelle.databases import sealed_writer
from citadelle.databases.dump import encrypted, loader
from citadelle.machines import data_volumes
from citadelle.model.env import identity
from citadelle.model.network import dns_names, ldap_auth, pools
from citadelle.model.parsing import backup_keys
from citadelle.model.topology import disk_layout, kept_logs
from citadelle.observe import diagnosis
from citadelle.observe.operations import restore_state
from citadelle.observe.trail import readers as trail_readers
from citadelle.recovery.dr import standby
from citadelle.recovery.restore import copies, one_database

# Each row has the value in citadelle/, then its copies.
CONSTANTS = {
    "data volume": (data_volumes.DATA, privileges.DATA, disks.DATA, archive.KEPT.parent),
    "data directory": (data_volumes.PGDATA, diagnosis.PGDATA, node.PGDATA, replay.DATA),
    "WAL disk": (disk_layout.WAL, disks.WAL, launch.WAL, replica.WAL_DISK),
    "former WAL": (disk_moves.FORMER_WAL, f"/{node.PGDATA.name}/{disks.FORMER}"),
    "segment size": (standby.SEGMENT_BYTES, 2**copies.SEGMENT_BITS, wal_index.SEGMENT_BYTES),
    "switchover marker": (candidate.END_READERS, readers.SWITCHOVER),
    "failed fetch marker": (standby.FAILED, replica.FETCH_FAILED.name),
    "restore state": (copies.STATE_FOLDER, replay.FOLDER),
    "repository": (restore_source.REPOSITORY_PATH, privileges.REPOSITORY, stanzas.ROOT),
    "first stanza": (pgbackrest.STANZA, backup_keys.FIRST, stanzas.FIRST),
    "manifest suffix": (
        encrypted.MANIFEST_SUFFIX,
        sealed_writer.PARTS["manifest"],
        sealed_dump.MANIFEST_SUFFIX,
    ),
    "manifest format": (encrypted.MANIFEST_FORMAT, sealed_dump.FORMAT),
    "roles suffix": (sealed_writer.PARTS["roles"], sealed_dump.ROLES_SUFFIX),
    "age header": (identity.AGE_HEADER, ordering.AGE_HEADER.rstrip()),
    "PostgreSQL log": (privileges.LOG, log_files.DIRECTORY),
    "spool": (kept_logs.SPOOL, spool.DIRECTORY, trail_record.SPOOL),
    "journal": (kept_logs.JOURNAL, journal.DIRECTORY),
    "logs of removed nodes": (kept_logs.REMOVED, journal.REMOVED),
    "searched volumes": (trail_readers.MOUNTS, search.ROOT),
    "record of the trail": (search.RECORD, trail_record.FOLDER),
    "last check of the trail": (search.CHECKED, trail_record.CHECKED),
    "resolver account": (dns_names.RESOLVER_UID, resolver.RESOLVER_UID),
    "LDAP relay domain": (ldap_auth.RELAY_DOMAIN, launch.DIRECTORY["LOCALDOMAIN"]),
    "LDAP settings": (f"{privileges.CONF}/{ldap_auth.CONFIGURATION}", launch.DIRECTORY["LDAPCONF"]),
}
# These files are read as text, because they are not Python, need Patroni, or inline the value.
LITERALS = [
    ("docker/register", f"packages={jobs.PROGRAMS_FOLDER}\n"),
    ("docker/failover/start", f"'^{restore_state.SETTLED} ' {restore_state.RECORD};"),
    ("docker/failover/start", f" {data_volumes.PGDATA} "),
    ("docker/monitor/delta-restore", f" {data_volumes.PGDATA}/postmaster.pid"),
    ("docker/monitor/delta-restore", " ".join(pgbackrest.COMMAND)),
    ("docker/monitor/fetch-wal", " ".join(pgbackrest.COMMAND)),
    ("docker/monitor/fetch-wal", f"allowed {standby.FETCH} "),
    ("docker/monitor/fetch-wal", f"failed={replica.FETCH_FAILED}\n"),
    ("docker/monitor/fetch-wal", f'"{archive.KEPT}/'),
    ("docker/backup/pgbackrest-push", " ".join(pgbackrest.COMMAND)),
    ("docker/backup/pgbackrest-push", f" {archive.KEPT} "),
    ("docker/overrides/promotion.py", f'\nSYNC = Path("{node_maintenance.SYNC}")'),
    ("docker/overrides/promotion.py", f'CLOSED = Path("{standby.PROMOTE_FLAG}")'),
    ("docker/overrides/promotion.py", f'Path("{nosync.NOFAILOVER}")'),
    ("docker/overrides/api.py", f'Path("{stale.STALE}")'),
    ("docker/overrides/own_writes.py", f'Path("{stale.PATRONI_COUNT}")'),
    ("docker/overrides/etcd3.py", f'"{etcd.QUARANTINE}'),
    ("docker/pgbouncer/console.py", f'"{pgbouncer.SOCKET_DIRECTORY}/.s.PGSQL'),
    ("docker/extension/pool.c", f'"{pools.NEXT_CLIENT}"'),
    ("docker/log/capture", f"spool={kept_logs.SPOOL}/"),
    ("docker/log/keep", f"meta mark {dns_names.MARK} "),
    ("docker/pod/resolver.py", f"meta mark set {dns_names.MARK} "),
    ("docker/pod/resolve", f"--reuid {dns_names.RESOLVER_UID} "),
    ("citadelle/backup/backups.py", f"'{archive.KEPT}'"),
    ("citadelle/machines/data_volumes.py", f'/{archive.KEPT.name}"'),
    ("citadelle/clients/pgbackrest.py", f"cd {processes.LOCKS} "),
    ("citadelle/audit/inspection/privileges.py", f'"{contents.COPIES}"'),
    ("citadelle/audit/controls/known_limits.py", f'"{keeper.DRILL_RESULT.parent}"'),
]
ROTATED_STANZA = datetime(2030, 1, 2, 3, 4, 5, tzinfo=UTC).strftime(backup_keys.NAME)


@pytest.mark.parametrize("name", CONSTANTS)
def test_copies_of_a_constant_are_equal(name):
    first, *others = CONSTANTS[name]

    assert {str(value) for value in others} == {str(first)}


@pytest.mark.parametrize(("file", "literal"), LITERALS)
def test_file_spells_the_shared_value(file, literal):
    assert literal in (ROOT / file).read_text()


@pytest.mark.parametrize(
    ("prefix", "in_citadelle", "in_docker"),
    [
        ("succession/", "observe/status.py", "failover/agent.py"),
        ("health/", "observe/diagnosis.py", "monitor/health.py"),
        ("copies/", "recovery/repair/rebuild.py", "monitor/repair.py"),
        ("timelines/", "apply/nodes/election.py", "monitor/history.py"),
        ("timelines/", "apply/nodes/election.py", "overrides/filters.py"),
    ],
)
def test_both_sides_use_the_same_etcd_prefix(prefix, in_citadelle, in_docker):
    for path in (ROOT / "citadelle" / in_citadelle, ROOT / "docker" / in_docker):
        assert re.search('["}]' + prefix, path.read_text()), path


@pytest.mark.parametrize(
    ("call", "file"),
    [
        (jobs.PROGRAMS_FOLDER + r"/(\w+/[\w.-]+)", "{}"),
        (r'\bprogram_command\("([^"]+)"', "{}"),
        (r'\bprogram\("([\w/]+)"', "backup/{}.py"),
        (r'"-Psm",\s+"backup\.mask\.(\w+)"', "backup/mask/{}.py"),
    ],
)
def test_programs_that_citadelle_starts_exist(call, file):
    sources = [*ROOT.glob("citadelle/**/*.py"), *ROOT.glob("config/**/*.j2")]
    names = {name for path in sources for name in re.findall(call, path.read_text())}

    assert names
    for name in names:
        assert (ROOT / "docker" / file.format(name)).is_file()


@pytest.mark.parametrize(
    ("read", "written"),
    [
        (repository_records.BackupRow, contents.BackupRow),
        (repository_records.Gap, contents.Gap),
        (repository_records.TimelineSummary, contents.TimelineSummary),
        (repository_records.CopyStatus, copy_reports.CopyStatus),
        (repository_records.ArchiveRow, collector.ArchiveRow),
        (repository_records.MissingRow, collector.MissingRow),
        (repository_records.ExcludedDatabase, selection.Database),
        (repository_records.ReplayPlan, selection.Plan),
    ],
)
def test_workstation_reads_only_keys_that_the_repository_writes(read, written):
    assert read.__annotations__.keys() <= written.__annotations__.keys()


def test_repository_recognises_the_stanza_of_a_rotated_key():
    assert stanzas.NAME.fullmatch(ROTATED_STANZA)


@pytest.mark.parametrize(
    "folder",
    [stanzas.archive(stanzas.FIRST), stanzas.backups(ROTATED_STANZA), storage.STORE],
    ids=str,
)
def test_export_accepts_the_folders_of_the_repository(folder):
    assert export.NAME.fullmatch(f"{export.REPOSITORY}{folder.relative_to(stanzas.ROOT)}/file")


def test_both_sides_read_the_same_forks_in_a_history_file():
    history = "1\t0/5000A00\tno recovery target specified\n\n12\t1F/C0\tbefore LSN 1F/C0\n"
    forks = [(parent, f"{high}/{low}") for parent, high, low in copies.FORK.findall(history)]

    assert forks == timelines.FORK.findall(history) == [("1", "0/5000A00"), ("12", "1F/C0")]


@pytest.mark.parametrize("database", [loader.LOADER, loader.REPLACED, one_database.STAGING])
def test_monitor_does_not_analyze_temporary_databases(database):
    """Its session would prevent a load or a restore from renaming them."""
    [excluded] = re.findall(r"datname !~ '([^']+)'", counters.DATABASES)

    assert re.search(excluded, database)
