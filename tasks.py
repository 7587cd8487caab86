"""Build the Invoke namespace from the tasks defined in ``citadelle/commands/``.

A task's name comes from its decorator. To follow `invoke up`, read `rolling.up`, then
``citadelle/apply/executor.py``.
"""

from invoke.collection import Collection

from citadelle.base import environment, terminal
from citadelle.commands import (
    airgap,
    backups,
    certificates,
    chaos,
    cluster,
    diagnostic,
    disks,
    dr,
    logged,
    machines,
    options,
    proofs,
    repairs,
    restore,
    rolling,
    rotate,
    secrets,
    terminals,
    trace,
    tune,
    upgrade,
    watch,
)
from citadelle.commands.db import (
    dumps,
    extension_task,
    manage,
    password_task,
    replication,
    reports,
    roles,
    transfers,
)

# These tasks are typed alone, as in `invoke up`.
namespace = Collection(
    # These prepare, start and stop a cluster.
    cluster.env_,
    cluster.build,
    cluster.start,
    cluster.down,
    cluster.destroy,
    # These examine it, or restart one container.
    cluster.status_,
    cluster.doctor,
    diagnostic.logs,
    trace.trace,
    cluster.render,
    cluster.restart,
    # These change it while it runs.
    rolling.plan,
    rolling.up,
    rolling.switchover,
    rolling.roll,
    rolling.update,
    upgrade.upgrade,
    rotate.rotate,
    tune.tune,
    # These open a client, a shell or a diagnostic tool.
    terminals.psql,
    terminals.etcdctl,
    terminals.patronictl,
    terminals.sh,
    terminals.tools,
    diagnostic.top,
    diagnostic.pgbadger_,
    # These test it.
    proofs.bench,
    proofs.stress,
    proofs.audit,
    chaos.wan,
    # These concern its servers and their failures.
    machines.flows,
    repairs.failover,
)

# These are typed after their group, as in `invoke backup.list`.
GROUPS = {
    "certs": (
        certificates.certs,
        certificates.certs_list,
        certificates.certs_check,
        certificates.certs_renew,
        certificates.certs_timer,
        certificates.certs_request,
        certificates.certs_import,
        certificates.certs_revert,
    ),
    "machines": (
        machines.machines_check,
        machines.machines_prepare,
        machines.machines_drain,
        machines.machines_resume,
        machines.machines_reboot,
    ),
    "disks": (
        disks.disks_list,
        disks.disks_forget,
        disks.disks_accept,
    ),
    "node": (
        cluster.node_remove,
        repairs.node_rebuild,
    ),
    "etcd": (repairs.etcd_repair,),
    "prove": (
        proofs.prove_wire,
        proofs.prove_wan,
    ),
    "chaos": (
        chaos.chaos_list,
        chaos.chaos_run,
        chaos.chaos_soak,
        chaos.chaos_restore,
    ),
    "dr": (
        dr.promote,
        dr.failback,
    ),
    "drill": (
        dr.drill_remote,
        dr.drill_node,
        dr.drill_link,
        dr.drill_site,
        restore.drill_restore,
    ),
    "secrets": (
        secrets.secrets_list,
        secrets.secrets_encrypt,
        secrets.secrets_decrypt,
        secrets.secrets_show,
        secrets.secrets_set,
        secrets.secrets_add,
        secrets.secrets_remove,
    ),
    "vault": (
        backups.vault_export,
        backups.vault_import,
    ),
    "backup": (
        backups.backup,
        backups.backup_list,
        backups.backup_check,
        backups.backup_verify,
        backups.backup_export,
        backups.backup_fetch,
    ),
    "restore": (
        restore.restore,
        restore.restore_back,
        restore.restore_cancel,
        restore.restore_drop,
        restore.restore_tunnel,
        restore.restore_forget,
    ),
    "db": (
        manage.db_add,
        password_task.db_password,
        extension_task.db_extension,
        replication.db_import,
        replication.db_slot,
        roles.db_role,
        reports.db_rights,
        transfers.db_load,
        transfers.db_clone,
        transfers.db_drop,
        reports.db_list,
        reports.db_show,
        dumps.db_dump,
        dumps.db_mask,
    ),
    "watch": (
        watch.watch_try,
        watch.watch_silence,
        watch.watch_checks,
    ),
    "airgap": (
        airgap.airgap_rpms,
        airgap.airgap_wheels,
        airgap.airgap_export,
    ),
}
for _name, _tasks in GROUPS.items():
    namespace.add_collection(Collection(_name, *_tasks))

options.add_aliases(namespace)
logged.record(namespace)

# The `invoke` program runs no other code of ours before a task, so the process is prepared here.
logged.follow_debug_flag()
terminal.replace_unprintable()
environment.prepare()
environment.forbid_core_files()
