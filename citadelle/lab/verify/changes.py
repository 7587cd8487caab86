"""Find the stages that the changes since a commit concern (`nox -s verify -- --changed REV`)."""

from __future__ import annotations

import subprocess
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from pathlib import Path

from citadelle.base.errors import CitadelleError
from citadelle.lab.verify.stages import PAGES, SEQUENTIAL, STAGES, STATIC, Sources

# What a changed file selects beyond the quick stages. The first pattern that matches decides, and
# `*` also matches `/`. "stage" selects a whole stage, and "stage:name" its module test_name.py.
# A path that matches no pattern selects everything: so do the code that every command runs, the
# dependencies, the Dockerfile and the Compose model. A file of tests/, or a page that a test
# executes, selects the modules that use it. Any file of the product selects all the unit tests.
TABLE = {
    # Documentation, which the quick unit tests check.
    "*.md": "",
    "docs/theme/*": "unit",
    "docs/*": "",
    "LICENSE": "",
    ".ci/*": "",
    ".github/*": "",
    ".gitignore": "",
    # The test lab.
    "citadelle/lab/verify/*": "",
    "citadelle/lab/report/*": "e2e:bench chaos:stress attacks:wire",
    "citadelle/lab/restore_drill.py": "backup:drill",
    "citadelle/lab/bench/*": "e2e:bench",
    "config/bench/*": "e2e:bench",
    "citadelle/lab/faults/*": "chaos:chaos chaos:stalls chaos:takeover",
    "citadelle/lab/load/*": "chaos:stress busy",
    "citadelle/lab/wan/*": "multidc",
    "docker/wan/*": "multidc",
    "citadelle/lab/wire/*": "attacks:wire",
    # Air gap and servers.
    "citadelle/airgap/*": "airgap_rpms airgap",
    "config/airgap/*": "airgap_rpms",
    "docker/dnf/*": "airgap_rpms",
    "scripts/airgap-*": "airgap engine",
    "scripts/install_local_tools.sh": "machines engine",
    "scripts/server/*": "machines",
    "citadelle/clients/engine/podman.py": "engine machines",
    "citadelle/clients/engine/whole_*": "e2e:streams databases:transfers machines:cluster_streams",
    "citadelle/clients/engine/*": "lifecycle engine",
    "citadelle/clients/ssh/*": "machines chaos:two_operators",
    "citadelle/machines/*": "lifecycle machines",
    "citadelle/apply/degraded/*": "life:absent_nodes machines",
    "citadelle/apply/checks/refusals.py": "life:absent_nodes machines",
    "citadelle/apply/state/hba_rules.py": "life:absent_nodes machines",
    "citadelle/apply/*maintenance*": "machines",
    "citadelle/apply/procedures/other_clusters.py": "machines",
    "citadelle/apply/nodes/node_moves.py": "machines",
    "citadelle/backup/former_repositories.py": "machines",
    "citadelle/clients/oneoff/volume_transfer.py": "machines",
    "citadelle/deploy/placement.py": "machines",
    "citadelle/deploy/migration/*": "compat lifecycle:environment machines:citadelle_upgrade",
    "config/keepalived/*": "machines",
    "docker/vip/*": "machines",
    "citadelle/deploy/images/*": "e2e:update lifecycle:next_year airgap_rpms airgap",
    "docker/apt/*": "e2e:update lifecycle:next_year current:upgrade",
    "config/paquets-verifies.json": "",
    # Commands of one subject.
    "citadelle/commands/airgap.py": "airgap_rpms airgap",
    "citadelle/commands/backups.py": "backup",
    "citadelle/commands/restore.py": "backup",
    "citadelle/commands/db/dumps.py": "databases:transfers backup:preproduction",
    "citadelle/commands/db/*": "databases",
    "citadelle/commands/machines.py": "machines",
    # Security.
    "citadelle/audit/*": "security attacks",
    "citadelle/commands/secrets.py": "current:team",
    "citadelle/pki/site/*": "site:authority",
    "citadelle/pki/*": "security current:rotation",
    "citadelle/apply/procedures/rotation.py": "current:rotation lifecycle:backup_key",
    "citadelle/apply/procedures/departure.py": "lifecycle:backup_key",
    "citadelle/apply/procedures/backup_key.py": "lifecycle:backup_key",
    "citadelle/commands/trace.py": "databases:trail_answer attacks:trail_tables site:logs",
    "citadelle/observe/trail/*": "databases:trail_answer attacks:trail_tables site:logs",
    "docker/monitor/trail_record.py": "databases:trail_answer attacks:trail_tables",
    "docker/log/*": "security attacks site:logs databases:trail_answer",
    "config/log/*": "security attacks site:logs",
    # Changes made by hand.
    "citadelle/model/drift.py": "e2e security databases chaos:diagnoses",
    "citadelle/databases/drift/*": "e2e security databases attacks:broken compat",
    "citadelle/databases/access.py": "e2e watch databases",
    "citadelle/observe/drift/*": "e2e security databases:drift chaos:diagnoses chaos:switchover",
    "citadelle/observe/routes.py": "chaos:diagnoses chaos:switchover chaos:roll machines",
    "citadelle/observe/probe.py": "e2e databases:drift chaos:diagnoses chaos:entries",
    "citadelle/apply/procedures/revert.py": "e2e databases chaos:routing chaos:switchover",
    # Backups and databases.
    "citadelle/backup/*": "backup chaos:history lifecycle:backup_key",
    "citadelle/databases/kept_databases.py": "e2e:doctor backup:one_database databases:replace",
    "citadelle/recovery/access/*": "backup life current:upgrade",
    "citadelle/recovery/restore/from_dump.py": "databases:replace",
    "citadelle/recovery/restore/one_database.py": "backup busy:core databases:replace",
    "citadelle/recovery/restore/table_*": "backup databases:table_restore",
    "citadelle/recovery/restore/*": "backup busy:core chaos:history",
    "config/backup/*": "backup chaos:history lifecycle:backup_key",
    "docker/backup/mask/*": (
        "backup:masking backup:mask_cases backup:mask_rules backup:mask_many_tables"
    ),
    "docker/backup/*": "backup chaos:history lifecycle:backup_key",
    "citadelle/databases/dump/*": "databases backup:one_database",
    "citadelle/databases/comparison/*": "databases backup:one_database current:import",
    "citadelle/databases/copying.py": "databases backup:one_database",
    "citadelle/databases/masking/*": (
        "backup:masking backup:mask_cases backup:mask_rules backup:preproduction "
        "backup:mask_many_tables applications:masked_copy"
    ),
    "citadelle/databases/sealed_writer.py": "backup:masking backup:preproduction",
    "citadelle/databases/driver_examples.py": "clients machines",
    "citadelle/databases/imports/*": (
        "current:import databases:import_obstacles databases:import_meaning"
    ),
    "citadelle/databases/*": "databases",
    "citadelle/model/catalog*": "databases",
    "citadelle/recovery/upgrade/*": "current:upgrade",
    # Failover and changes to a running cluster.
    "citadelle/recovery/resumption.py": "backup current:upgrade chaos:repairs",
    "citadelle/recovery/dr/*": "chaos:takeover chaos:repairs chaos:history",
    "citadelle/recovery/repair/*": "chaos:repairs chaos:restraint",
    "citadelle/apply/switchover/*": "chaos:switchover chaos:pooled_switchover chaos:roll busy",
    "citadelle/apply/state/unlogged.py": "chaos:switchover chaos:roll",
    "citadelle/apply/nodes/*": "chaos:nodes chaos:roll chaos:repairs site:disks",
    "citadelle/apply/components/etcd_*": "chaos:nodes chaos:roll chaos:repairs",
    "citadelle/apply/procedures/leave.py": "chaos:nodes site:disks",
    "citadelle/apply/*": "lifecycle chaos:roll busy:changes busy:core compat",
    "citadelle/observe/operations/*": "chaos:takeover backup current life machines",
    "citadelle/observe/doctor*": (
        "e2e chaos:restraint databases:remedies databases:remedies_sql databases:doctor_bloat "
        "databases:doctor_locks databases:doctor_queries databases:doctor_sequences "
        "databases:replica_identity"
    ),
    "citadelle/shared/thresholds.py": "watch e2e:doctor databases:remedies_sql chaos:switchover",
    "citadelle/commands/doctor_lists.py": "e2e:doctor",
    "citadelle/observe/remedies.py": "databases:remedies databases:remedies_sql",
    "citadelle/observe/notify_queue.py": "watch:diagnostic databases:remedies_sql",
    "citadelle/observe/*": "e2e watch chaos:restraint",
    "docker/failover/*": "chaos",
    "docker/monitor/*": "chaos",
    "docker/overrides/*": "patroni chaos",
    "config/patroni/*": "patroni security chaos",
    "docker/etcd/*": "etcd security chaos:repairs",
    "config/etcd/*": "etcd security chaos:repairs",
    # The path of a connection.
    "config/haproxy/*": "haproxy security chaos:routing chaos:chaos",
    "config/gateway/*": "haproxy patroni security attacks",
    "config/pgbouncer/*": "pgbouncer clients chaos:pooled_switchover",
    "docker/pgbouncer/balancer.py": "chaos:chaos chaos:degraded",
    "docker/pgbouncer/lost_sessions.py": "chaos:degraded",
    "docker/pgbouncer/*": "pgbouncer clients databases:fifty",
    "docker/extension/log.c": "security:leaks security:trail watch sanitizers",
    "docker/extension/trail.c": "security:leaks security:trail security:trail_tables sanitizers",
    "docker/extension/collations.c": "backup:collations current:upgrade sanitizers",
    "docker/extension/slots.c": "databases:links chaos:takeover sanitizers",
    "docker/extension/read_only.c": "databases:access databases:access_sql pgbouncer",
    "docker/extension/secret_settings.c": "databases:access databases:access_sql",
    "docker/extension/*": (
        "patroni pgbouncer clients applications sanitizers chaos:commit site:people"
    ),
    # Monitoring.
    "config/watch/*": "watch chaos:watch attacks:alerts",
    "docker/watch/*": "watch",
    "config/clients/*": "watch clients machines",
}
# By stage, the test modules to run; an empty set stands for the whole stage.
Concerned = dict[str, set[str]]


def since(revision: str, root: Path) -> list[str]:
    """Return the paths that differ from a commit, uncommitted and untracked files included."""

    def git(*arguments: str) -> list[str]:
        try:
            output = subprocess.check_output(
                ["git", "-C", root, *arguments], stderr=subprocess.PIPE
            )
        except (OSError, subprocess.CalledProcessError):
            raise CitadelleError(
                f"--changed : « {revision} » n'est pas un commit d'un clone git de ce projet ; "
                "voir « git log --oneline »."
            ) from None
        return [*filter(None, output.decode(errors="replace").split("\0"))]

    commit = f"{revision}^{{commit}}"
    changed = git("diff", "--name-only", "--no-renames", "-z", "--end-of-options", commit, "--")
    return sorted({*changed, *git("ls-files", "--others", "--exclude-standard", "-z")})


def is_listed(path: str) -> bool:
    """Tell whether a path selects less than everything."""
    return path.startswith("tests/") or any(fnmatchcase(path, pattern) for pattern in TABLE)


def concerned(paths: Iterable[str], sources: Sources) -> Concerned:
    """Return the stages, and the modules in them, that some changed paths select."""
    selected = {pair for path in paths for pair in _selected(path, sources)}
    found: Concerned = {}
    for stage, module in selected:
        whole = (stage, "") in selected or stage in SEQUENTIAL
        found.setdefault(stage, set()).update([] if whole else [module])
    return found


def _selected(path: str, sources: Sources) -> Iterator[tuple[str, str]]:
    """Yield the stages that one path selects, each with a module or with an empty name for all."""
    if not is_listed(path):
        yield from ((stage, "") for stage in STAGES)
    elif path.startswith("tests/") or path in PAGES:
        yield from [("unit", "")] if path.startswith("tests/unit/") else []
        for stage in (stage for stage in STAGES if stage not in STATIC):
            users = (m for m in sources.modules(stage) if path in sources.test_inputs(stage, m))
            yield from ((stage, module) for module in users)
    else:
        row = next(row for pattern, row in TABLE.items() if fnmatchcase(path, pattern))
        yield from [("unit", "")] if path in sources.product else []
        for stage, _, name in (word.partition(":") for word in row.split()):
            yield stage, name and sources.module(stage, name)
