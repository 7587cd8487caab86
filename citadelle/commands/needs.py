"""Declare what each command needs. Options that change those needs have a row of their own.

`update --check` and a `--plan` without a row need nothing. A command that works on one database
also names it to `cluster_lock`, and long work takes the declarations only for its last step
(`locks.holding`).
"""

from __future__ import annotations

from citadelle.base.needs import (
    DECLARATIONS,
    DUMP_COPY,
    LOADER,
    NODES,
    REPOSITORY,
    SIDE_COPY,
    TRIAL,
    Needs,
)

NOTHING = None
FOLDER = Needs((DECLARATIONS,), local=True, any_version=True)
NEW_FOLDER = Needs((DECLARATIONS,), local=True, any_version=True, creates=True)
SQL = Needs((DECLARATIONS,), any_version=True)
RELOAD = Needs((DECLARATIONS,))
CHANGE = Needs((NODES, DECLARATIONS))
URGENT_CHANGE = Needs((NODES, DECLARATIONS), urgent=True)
FAULTS = Needs((NODES, DECLARATIONS), any_version=True)
LOAD = Needs((LOADER,), interruptible=True)

# These commands change something without taking a lock, so `cluster_lock` does not keep their log.
CHANGES_WITHOUT_LOCK = (
    "airgap.export",
    "backup.verify",
    "bench",
    "certs.timer",
    "db.dump",
    "db.mask",
    "machines.prepare",
    "prove.wire",
    "stress",
    "watch.silence",
    "watch.try",
)

# A cluster that is older than 1.6.0 accepts these commands, and those that are for any version.
FOR_OLDER_CLUSTERS = ("up", "down", "destroy")

NEEDS: dict[str, Needs | None] = {
    # These commands may end an outage.
    "start": Needs((NODES,), urgent=True, any_version=True),
    "failover": Needs((NODES,), urgent=True, any_version=True),
    "dr.promote": Needs((NODES,), urgent=True, any_version=True),
    "chaos.restore": Needs((NODES,), urgent=True, any_version=True),
    "restart": Needs((NODES,), urgent=True),
    "etcd.repair": Needs((NODES,), urgent=True),
    "up": URGENT_CHANGE,
    "switchover": URGENT_CHANGE,
    "node.rebuild": URGENT_CHANGE,
    "etcd.repair --reset": URGENT_CHANGE,
    "machines.resume": URGENT_CHANGE,
    "disks.accept": URGENT_CHANGE,
    "disks.forget": URGENT_CHANGE,
    "upgrade --back": URGENT_CHANGE,
    "restore": URGENT_CHANGE,
    "restore.cancel": URGENT_CHANGE,
    "restore.forget": URGENT_CHANGE,
    "restore --aside": Needs((SIDE_COPY,), urgent=True),
    "restore --base": Needs((SIDE_COPY,), urgent=True),
    "restore.drop": Needs((SIDE_COPY,), urgent=True),
    "restore.back": Needs((DECLARATIONS,), urgent=True),
    "db.slot --drop": Needs((DECLARATIONS,), urgent=True, any_version=True),
    "backup.fetch": Needs((DECLARATIONS, REPOSITORY), urgent=True),
    # These commands change the nodes at a chosen time.
    "down": CHANGE,
    "roll": CHANGE,
    "update": CHANGE,
    "rotate": CHANGE,
    "node.remove": CHANGE,
    "machines.drain": CHANGE,
    "machines.reboot": CHANGE,
    "dr.failback": CHANGE,
    "upgrade --keep": CHANGE,
    "rotate --backup-key": Needs((NODES, DECLARATIONS, REPOSITORY)),
    "bench --backup": Needs((NODES, DECLARATIONS, REPOSITORY, TRIAL)),
    "upgrade": Needs((NODES, DECLARATIONS, REPOSITORY, LOADER)),
    "destroy": Needs((NODES, DECLARATIONS, REPOSITORY, LOADER, SIDE_COPY, DUMP_COPY)),
    # These commands inject faults; `wan --off` needs nothing, since a cut may block any command.
    "chaos.run": FAULTS,
    "chaos.soak": FAULTS,
    "wan": FAULTS,
    "prove.wan": FAULTS,
    "drill.remote": CHANGE,
    "drill.node": CHANGE,
    "drill.link": CHANGE,
    "drill.site": CHANGE,
    # These commands may take hours.
    "backup": Needs(any_version=True),
    "backup.export": Needs((REPOSITORY,), any_version=True),
    "backup.fetch --repair": Needs((REPOSITORY,)),
    "db.dump --recipient": Needs((DUMP_COPY,)),
    "drill.restore": Needs((TRIAL,)),
    "upgrade --rehearse": Needs((TRIAL,)),
    "db.load": LOAD,
    "db.clone": LOAD,
    # These commands change the declarations, and restart nothing.
    "certs.renew": RELOAD,
    "db.add": RELOAD,
    "db.drop": RELOAD,
    "tune --write": RELOAD,
    "stress --profile": RELOAD,
    "chaos.run --profile": RELOAD,
    "chaos.soak --profile": RELOAD,
    "db.password": SQL,
    "db.extension": SQL,
    "db.import": SQL,
    "env": NEW_FOLDER,
    "certs": NEW_FOLDER,
    "vault.import": NEW_FOLDER,
    "certs.request": FOLDER,
    "certs.import": FOLDER,
    "certs.revert": FOLDER,
    "vault.export": FOLDER,
    "secrets.encrypt": FOLDER,
    "secrets.decrypt": FOLDER,
    "secrets.set": FOLDER,
    "secrets.add": FOLDER,
    "secrets.remove": FOLDER,
    "build": Needs(local=True, any_version=True),
    # These commands enter every database, and must not meet a half-loaded one.
    "db.extension --update": Needs((DECLARATIONS, LOADER), any_version=True),
    "db.role --drop": Needs((DECLARATIONS, LOADER)),
    # It holds nothing, but creates missing volumes and delivers the repository's key.
    "restore --plan": Needs(),
    # These commands run beside any other.
    "airgap.export": NOTHING,
    "airgap.rpms": NOTHING,
    "airgap.wheels": NOTHING,
    "audit": NOTHING,
    "backup.check": NOTHING,
    "backup.list": NOTHING,
    "backup.verify": NOTHING,
    "bench": NOTHING,
    "certs.check": NOTHING,
    "certs.list": NOTHING,
    "certs.timer": NOTHING,
    "chaos.list": NOTHING,
    "db.dump": NOTHING,
    "db.list": NOTHING,
    "db.mask": NOTHING,
    "db.rights": NOTHING,
    "db.role": NOTHING,
    "db.show": NOTHING,
    "db.slot": NOTHING,
    "disks": NOTHING,
    "doctor": NOTHING,
    "etcdctl": NOTHING,
    "flows": NOTHING,
    "logs": NOTHING,
    "machines.check": NOTHING,
    "machines.prepare": NOTHING,
    "patronictl": NOTHING,
    "pgbadger": NOTHING,
    "plan": NOTHING,
    "prove.wire": NOTHING,
    "psql": NOTHING,
    "render": NOTHING,
    "restore.tunnel": NOTHING,
    "secrets": NOTHING,
    "secrets.show": NOTHING,
    "sh": NOTHING,
    "status": NOTHING,
    "stress": NOTHING,
    "tools": NOTHING,
    "top": NOTHING,
    "trace": NOTHING,
    "tune": NOTHING,
    "watch.checks": NOTHING,
    "watch.silence": NOTHING,
    "watch.try": NOTHING,
}
