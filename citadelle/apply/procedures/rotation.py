"""Rotate passwords, certificates and certificate authorities while the cluster serves.

At each step, updated nodes work with those that are not updated yet. After an interruption, the
same command resumes from the state on disk.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial

from citadelle import pki
from citadelle.apply import executor
from citadelle.apply.components import readiness, reload
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import planner
from citadelle.apply.record import conflicts, recording
from citadelle.apply.switchover import pause
from citadelle.apply.switchover.drain import DrainOptions
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, warn
from citadelle.base.waiting import wait_until
from citadelle.clients import etcd_users, pgbouncer, postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts
from citadelle.deploy import compose, delivery, images
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.env import keyring, private_files
from citadelle.model.parsing.variables import Secret
from citadelle.model.topology import credentials
from citadelle.model.topology.certificate_specs import PLANES, TRUSTED
from citadelle.model.topology.roles import Role
from citadelle.pki import ca_rotation
from citadelle.pki.ca_rotation import Stage

# The planes that are trusted outside the cluster, each with who trusts it (in French).
EXTERNAL_PLANES = {
    "server": "les applications (sslrootcert)",
    "admin": "ce qui lit les pages de HAProxy et de la supervision",
    "syslog": "votre collecteur et vos relais d'alertes, s'ils ont nos certificats",
}
INTERNAL_PLANES = tuple(plane for plane in PLANES if plane not in EXTERNAL_PLANES)
# The passwords that only the cluster's components know; backup_key.py rotates BACKUP_KEY.
PASSWORDS = tuple(
    c.secret
    for c in credentials.CREDENTIALS
    if not c.rolling and c.secret != "BACKUP_KEY"  # noqa: S105  # a name
)
# Patroni reloads its file between two HA loops, which are at most PATRONI_LOOP_WAIT seconds apart.
RELOAD_SECONDS = 120
# This pause is longer than a switchover's, because files are delivered to each machine during it.
PAUSE_SECONDS = 30
ADVANCE = {
    Stage.ALONE: ca_rotation.announce,
    Stage.ANNOUNCED: ca_rotation.hand_over,
    Stage.ISSUING: ca_rotation.retire,
}


def restarts_postgresql(planes: Collection[str]) -> bool:
    """Tell whether a new authority for one of these planes restarts the PostgreSQL nodes."""
    trusted = (*TRUSTED[Role.PG], *TRUSTED[Role.GATEWAY])
    return any(plane in trusted for plane in planes)


def rotate_authorities(
    cluster: Cluster, planes: Collection[str], operation: OperationContext
) -> None:
    """Replace the certificate authorities of these planes.

    An internal plane goes through every stage. An external plane advances by one stage, because
    outside parties need the new CA before it issues, and new certificates before the old CA goes.
    """
    for plane in planes:
        ca_rotation.finish(cluster, plane)
    # Finish an interrupted stage first: every node must have it before the next one begins.
    # External planes then stop there, since outside parties have not been given that stage yet.
    if planner.make(cluster).actions:
        _apply(cluster, operation)
        planes = [plane for plane in planes if plane not in EXTERNAL_PLANES]
    _advance(cluster, planes, operation)


def _apply(cluster: Cluster, operation: OperationContext) -> None:
    """Apply the files now on disk to the cluster, node by node, with the operation's options."""
    executor.run(replace(operation, cluster=cluster))


def _advance(cluster: Cluster, planes: Collection[str], operation: OperationContext) -> None:
    """Advance each external plane by one stage, and each internal plane to the end."""
    while planes:
        for plane in planes:
            ADVANCE[ca_rotation.stage(cluster.home, plane)](cluster, plane)
        _apply(cluster, operation)
        planes = [
            plane
            for plane in planes
            if plane not in EXTERNAL_PLANES
            and ca_rotation.stage(cluster.home, plane) is not Stage.ALONE
        ]


def rotate_everything(cluster: Cluster, operation: OperationContext) -> None:
    """Rotate the internal passwords and CAs, and every certificate, in three rolling passes.

    The first pass brings the new passwords, certificates and CAs at once: nodes that have them work
    with nodes that do not.
    """
    change_passwords(cluster, operation)
    cluster = Cluster.load(cluster.home)
    for plane in INTERNAL_PLANES:
        ca_rotation.finish(cluster, plane)
    pki.renew(cluster)
    _advance(cluster, INTERNAL_PLANES, operation)


def rotate_certificates(cluster: Cluster, operation: OperationContext) -> None:
    """Reissue every certificate with a new key."""
    if keyring.exists(cluster.home):
        conflicts.refuse_older(cluster)  # in a clone that is behind, new keys would block the pull
    pki.renew(cluster)
    _apply(cluster, operation)


def rotate_passwords(cluster: Cluster, operation: OperationContext) -> None:
    """Rotate every internal password; pooled clients wait for a second or two."""
    change_passwords(cluster, operation)
    # The other processes of Patroni's container only read the passwords when they start.
    _apply(Cluster.load(cluster.home), operation)


def change_passwords(cluster: Cluster, operation: OperationContext) -> None:
    """Switch every component to new passwords; some processes keep the old file until a restart.

    From the etcd step on, .env has the new passwords, so `up` could also finish, with an outage.
    """
    old, new = _renewed(cluster, operation)
    steps = Steps()
    image = images.name(new.topology, "pod")
    poolers = [consumer for consumer in new.topology.consumers if consumer.role is Role.PGBOUNCER]
    with steps.step("etcd"):
        delivery.deliver(
            new, image, [consumer for consumer in new.topology.consumers if consumer not in poolers]
        )
        # Patroni then finds the password in what was delivered (docker/overrides/etcd3.py).
        etcd_users.change_root(new, old.settings.etcd_root_password)
        etcd_users.ensure_auth(new)
        compose.write(new)
        recording.record(new)
    with steps.step("Patroni"):
        _reload_patroni(new)
        # From now on, every replica has the new passwords.
        _change_roles(new, accounts.PATRONI_ROLES)
    if any(_pooler_accepts_password(new, pooler) for pooler in new.pgbouncer):
        # A previous run was interrupted after the poolers' role changed: update all poolers now.
        delivery.deliver(new, image, poolers)
        _reload_poolers(new)
        old = new
    pausing = pause.paused(
        old, steps, seconds=PAUSE_SECONDS, wait=DrainOptions(operation.drain_timeout)
    )
    with pausing as held, steps.step("PgBouncer"):
        # Deliver first: if a machine dies now, the old password still works everywhere.
        delivery.deliver(new, image, poolers)
        _change_roles(new, accounts.OWN_ROLES)
        _reload_poolers(new)
    if problem := held.problem():
        warn(problem)
    # A pooler remembers for a while the logins that failed while its password was out of date.
    readiness.wait_healthy(new)
    new.home.rotation.unlink()


def _renewed(cluster: Cluster, operation: OperationContext) -> tuple[Cluster, Cluster]:
    """Save the old passwords, generate new ones, and return the cluster with each set."""
    kept = cluster.home.rotation
    if not kept.exists():
        # Apply any pending change first; otherwise it would be delivered with the passwords.
        _apply(cluster, operation)
        known = {name: cluster.settings.secrets()[name].reveal() for name in PASSWORDS}
        private_files.write(cluster.home, kept, compose.env_file(known).encode())
    before = private_files.old_passwords(cluster.home)
    cluster = Cluster.load(cluster.home)
    if before["ETCD_ROOT_PASSWORD"] == cluster.settings.etcd_root_password.reveal():
        env.change(cluster.home, {name: env.generate_secret() for name in PASSWORDS})
    secrets = {name.lower(): Secret(value) for name, value in before.items()}
    return cluster.with_settings(**secrets), Cluster.load(cluster.home)


def _reload_patroni(new: Cluster) -> None:
    """Reload every Patroni, and wait until each accepts the new password of its REST API."""
    patroni = Patroni(new)
    for container in new.topology.containers:
        if container.role is Role.PG:
            reload.send_sighup(new, container)

    def missing() -> str | None:
        return ", ".join(node for node in new.pg if not patroni.accepts_password(node)) or None

    wait_until(missing, "Patroni", RELOAD_SECONDS, "Relancez la même commande.")


def _change_roles(new: Cluster, prefixes: Sequence[str]) -> None:
    run = partial(postgres.run_sql, new.topology, Patroni(new).require_leader())
    accounts.ensure_roles(new.topology, run, prefixes)


def _reload_poolers(cluster: Cluster) -> None:
    for pooler in cluster.pgbouncer:
        pgbouncer.send_locally(cluster.topology, pooler, "RELOAD")


def _pooler_accepts_password(cluster: Cluster, pooler: str) -> bool:
    """Tell whether a pooler's admin console accepts the password of .env."""
    try:
        pgbouncer.console(cluster, pooler).close()
    except CitadelleError:
        return False
    return True
