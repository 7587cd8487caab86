"""Add the mixed workload's two databases as `invoke db.add` does, and drop them at the end."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from typing import Any

from citadelle.apply import executor
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan import planner
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, warn
from citadelle.clients import connect, postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.variables import WORKLOAD_DATABASES, Secret
from citadelle.observe import operations, status

REPORTS, BATCHES = WORKLOAD_DATABASES
NAMES = " et ".join(WORKLOAD_DATABASES)
# With POOLING=strict, these pooler endpoints replace sessions on ports 5000 and 5001.
THROUGH_POOLER = {"rw": "pooled_session", "ro": "pooled_ro"}

OperatorLock = Callable[[], AbstractContextManager[object]]


@dataclass(frozen=True)
class Databases:
    """A cluster that has the workload's databases, and the password of each one's role."""

    cluster: Cluster
    passwords: Mapping[str, Secret]

    def parameters(self, database: str | None, service: str) -> dict[str, Any]:
        """Return libpq's parameters for one of them, or for the application's (None)."""
        cluster = self.cluster
        if cluster.settings.pooling == "strict":
            service = THROUGH_POOLER.get(service, service)
        if database:
            cluster = cluster.with_settings(
                app_database=database, app_user=database, app_password=self.passwords[database]
            )
        return connect.application_parameters(cluster, service)


# A profile provides the databases of a load; the simple profile has none of its own.
Profile = AbstractContextManager[Databases | None]
SIMPLE: Profile = nullcontext()


@contextmanager
def provisioned(cluster: Cluster, operator_lock: OperatorLock = nullcontext) -> Iterator[Databases]:
    """Add the databases for the duration of the block, reusing those that a killed run left.

    Meanwhile they are listed in ``.env`` and the operator lock is free, so `invoke roll` may run,
    and keeps them.

    Raises:
        CitadelleError: with nothing touched, when the cluster is not healthy, changes are pending
            or PgBouncer has no connections for two more databases.
    """
    with files.locked(cluster.home.build / "mixte.lock", "charge mixte"):
        try:
            with operator_lock(), Steps().step(f"Ajout de {NAMES}, le temps de la charge"):
                added = _add(cluster)
            yield added
        finally:
            _remove(cluster, operator_lock)


def _add(cluster: Cluster) -> Databases:
    status.health(cluster).require()
    cluster = _declare(cluster, WORKLOAD_DATABASES)
    leader = Patroni(cluster).require_leader()
    passwords = {name: Secret(env.generate_secret()) for name in WORKLOAD_DATABASES}
    for role, password in passwords.items():
        accounts.set_password(cluster.topology, leader, role, password.reveal())
    return Databases(cluster, passwords)


def _remove(cluster: Cluster, operator_lock: OperatorLock) -> None:
    """Drop the databases; a failure is only a warning, so that it does not hide the result."""
    try:
        cluster = Cluster.load(cluster.home)
        if {*WORKLOAD_DATABASES}.isdisjoint(cluster.settings.extra_databases):
            return
        with operator_lock(), Steps().step(f"Suppression de {NAMES}"):
            leader = Patroni(cluster).require_leader()
            cluster = _declare(cluster, ())
            drop = "DROP DATABASE IF EXISTS {0} WITH (FORCE); DROP ROLE IF EXISTS {0};\n"
            sql = "".join(map(drop.format, WORKLOAD_DATABASES))
            # DROP DATABASE waits for a checkpoint.
            postgres.run_sql(cluster.topology, leader, sql, seconds=postgres.CHECKPOINT_SECONDS)
    except CitadelleError as error:
        warn(
            f"{NAMES} restent : {error}\nEnsuite, « invoke stress "
            "--profile mixte --duration 1 » les supprime."
        )


def _declare(cluster: Cluster, own: tuple[str, ...]) -> Cluster:
    """Add ``own`` to the operator's EXTRA_DATABASES by a reload; return the updated cluster."""
    operations.check(cluster, operations.Step.CHANGE_LOAD_DATABASES)
    planner.refuse_pending(cluster)
    others = [name for name in cluster.settings.extra_databases if name not in WORKLOAD_DATABASES]
    env.change(cluster.home, {"EXTRA_DATABASES": ",".join((*others, *own))})
    cluster = Cluster.load(cluster.home)
    executor.apply_online(OperationContext(cluster))
    return cluster
