"""Passwords and authorities replaced under load, by changes that old and new machines share.

Interrupted, the same command goes on from what lies on disk.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial

import httpx

from citadelle import pki
from citadelle.apply import applied, executor, readiness, reload
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import planner
from citadelle.apply.switchover import pause
from citadelle.apply.switchover.drain import Wait
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain, wait_until
from citadelle.clients import etcd_users, pgbouncer, postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts
from citadelle.deploy import compose, delivery, images
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.variables import Secret
from citadelle.model.topology import credentials
from citadelle.model.topology.certificate_specs import PLANES
from citadelle.model.topology.roles import Role
from citadelle.pki import overlap
from citadelle.pki.overlap import Stage

# Planes that somebody outside the cluster trusts, and who.
OUTSIDE = {
    "server": "les applications (sslrootcert)",
    "admin": "ce qui lit les pages de HAProxy et de la supervision",
    "syslog": "votre collecteur et vos relais d'alertes, s'ils ont nos certificats",
}
# Known to the cluster's components alone; BACKUP_KEY stays: what it has encrypted would not open.
PASSWORDS = tuple(
    c.secret
    for c in credentials.CREDENTIALS
    if not c.rolling and c.secret != "BACKUP_KEY"  # noqa: S105  # a name
)
# Patroni reads its file again between two rounds, of PATRONI_LOOP_WAIT seconds at most.
RELOAD_SECONDS = 120
# Files travel to each machine meanwhile: more than a switchover takes.
PAUSE_SECONDS = 30
ADVANCE = {
    Stage.ALONE: overlap.announce,
    Stage.ANNOUNCED: overlap.hand_over,
    Stage.ISSUING: overlap.retire,
}


def authorities(cluster: Cluster, planes: Collection[str], roll: OperationContext) -> None:
    """Replace the authorities of these planes.

    All steps of a plane that components alone know; of the others one, for who is outside must
    have the new authority before it issues, and the new certificates before the old one goes.
    """
    for plane in planes:
        overlap.finish(cluster, plane)
    # What an interruption left: no step before everybody has the last one. It may only now be
    # there: who is outside has not been given it.
    if planner.make(cluster).actions:
        _apply(cluster, roll)
        planes = [plane for plane in planes if plane not in OUTSIDE]
    _advance(cluster, planes, roll)


def _apply(cluster: Cluster, roll: OperationContext) -> None:
    """Bring the cluster to what lies on disk now, node by node, with the roll's options."""
    executor.run(replace(roll, cluster=cluster))


def _advance(cluster: Cluster, planes: Collection[str], roll: OperationContext) -> None:
    """Take each plane a step further, and those inside the cluster to the end."""
    while planes:
        for plane in planes:
            ADVANCE[overlap.stage(cluster.home, plane)](cluster, plane)
        _apply(cluster, roll)
        planes = [
            plane
            for plane in planes
            if plane not in OUTSIDE and overlap.stage(cluster.home, plane) is not Stage.ALONE
        ]


def everything(cluster: Cluster, roll: OperationContext) -> None:
    """Replace all that the cluster alone knows, and every certificate, in three rolls.

    The first one brings the new passwords, the new certificates and the new authorities at once:
    nodes with and without them work together.
    """
    _change_passwords(cluster, roll)
    cluster = Cluster.load(cluster.home)
    planes = [plane for plane in PLANES if plane not in OUTSIDE]
    for plane in planes:
        overlap.finish(cluster, plane)
    pki.renew(cluster)
    _advance(cluster, planes, roll)


def certificates(cluster: Cluster, roll: OperationContext) -> None:
    """Issue every certificate anew, with another key."""
    pki.renew(cluster)
    _apply(cluster, roll)


def passwords(cluster: Cluster, roll: OperationContext) -> None:
    """Give every internal password another value; pooled clients wait for a second or two."""
    _change_passwords(cluster, roll)
    # Patroni's neighbours in its container read the passwords at their start.
    _apply(Cluster.load(cluster.home), roll)


def _change_passwords(cluster: Cluster, roll: OperationContext) -> None:
    """Have everybody use the new ones; some still remember the old file.

    From etcd's on, `up` would end it too, with a cut: .env has the new ones.
    """
    old, new = _renewed(cluster, roll)
    steps, image = Steps(), images.name(new.topology, "pod")
    poolers = [c for c in new.topology.consumers if c.role is Role.PGBOUNCER]
    with steps.step("etcd"):
        delivery.deliver(new, image, [c for c in new.topology.consumers if c not in poolers])
        # Patroni then finds the password in what was delivered (docker/overrides/etcd3.py).
        etcd_users.change_root(new, old.settings.etcd_root_password)
        etcd_users.ensure_auth(new)
        compose.write(new)
        applied.record(new)
    with steps.step("Patroni"):
        _reload_patroni(new)
        # Whoever replicates has the new ones from now on.
        _change_roles(new, accounts.PATRONI_ROLES)
    if any(_opens(new, pooler) for pooler in new.pgbouncer):
        # An interruption came after their role had changed: the others follow at once.
        delivery.deliver(new, image, poolers)
        _reload_poolers(new)
        old = new
    pausing = pause.paused(old, steps, seconds=PAUSE_SECONDS, wait=Wait(roll.patience))
    with pausing as held, steps.step("PgBouncer"):
        # First: should a machine die now, the old password still opens everywhere.
        delivery.deliver(new, image, poolers)
        _change_roles(new, accounts.OWN_ROLES)
        _reload_poolers(new)
    if problem := held.problem():
        console.print(f"[yellow]![/] {plain(problem)}")
    # What a pooler was refused while its role had another password than its file, it remembers.
    readiness.wait_healthy(new)
    new.home.rotation.unlink()


def _renewed(cluster: Cluster, roll: OperationContext) -> tuple[Cluster, Cluster]:
    """Return the cluster with the old passwords, which are kept meanwhile, and with new ones."""
    kept = cluster.home.rotation
    if not kept.exists():
        # Nothing else may be pending: it would be delivered too.
        _apply(cluster, roll)
        known = {name: cluster.settings.secrets()[name].reveal() for name in PASSWORDS}
        files.replace(kept, compose.env_file(known).encode(), 0o600)
    before, cluster = compose.read_env(kept), Cluster.load(cluster.home)
    if before["ETCD_ROOT_PASSWORD"] == cluster.settings.etcd_root_password.reveal():
        env.change(cluster.home, {name: env.draw() for name in PASSWORDS})
    secrets = {name.lower(): Secret(value) for name, value in before.items()}
    return cluster.with_settings(**secrets), Cluster.load(cluster.home)


def _reload_patroni(new: Cluster) -> None:
    """Have Patroni read its file again, and wait until each knows the new password of its API."""
    patroni = Patroni(new)
    for container in new.topology.containers:
        if container.role is Role.PG:
            reload.hang_up(new, container)

    def missing() -> str | None:
        return ", ".join(node for node in new.pg if not _obeys(patroni, node)) or None

    wait_until(missing, "Patroni", RELOAD_SECONDS, "Relancez la même commande.")


def _obeys(patroni: Patroni, node: str) -> bool:
    """Tell whether a node takes an order; this one has no effect: there is nothing to cancel."""
    try:
        answer = patroni.request(node, "DELETE", "/restart", auth=patroni.auth)
    except httpx.HTTPError:
        return False
    return answer.status_code in (httpx.codes.OK, httpx.codes.NOT_FOUND)


def _change_roles(new: Cluster, prefixes: Sequence[str]) -> None:
    run = partial(postgres.run_sql, new.topology, Patroni(new).require_leader())
    accounts.ensure_roles(new.topology, run, prefixes)


def _reload_poolers(cluster: Cluster) -> None:
    for pooler in cluster.pgbouncer:
        reload.order_pooler(cluster, pooler)


def _opens(cluster: Cluster, pooler: str) -> bool:
    """Tell whether a pooler's console takes the password of .env."""
    try:
        pgbouncer.console(cluster, pooler).close()
    except CitadelleError:
        return False
    return True
