"""Record that the local inputs are being applied, in etcd and on this workstation."""

from __future__ import annotations

import getpass
import socket
from collections.abc import Sequence
from datetime import UTC, datetime

from citadelle.apply.record import applied, applied_inputs, conflicts, doubtful_values, workstation
from citadelle.apply.record.applied import HistoryEntry, Record
from citadelle.apply.record.change import Change
from citadelle.base import files, release
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from citadelle.model.env import keyring
from citadelle.model.parsing import backup_keys


def record(cluster: Cluster, only: str = "") -> None:
    """Record that the local inputs, or ``only`` one, are being applied; older ones are refused.

    Raises:
        CitadelleError: if the local inputs are themselves older than the cluster's.
    """
    before = applied.read(cluster)
    now = applied_inputs.inputs(cluster)
    if problem := conflicts.conflict(cluster, before):
        raise CitadelleError(problem)
    if before and not only:
        doubtful_values.refuse_doubtful(cluster, before)
    environment = compose.wanted(cluster)
    version = release.current().version
    if only and before:
        now = {**before.inputs, only: now[only]}
        environment = dict(before.environment)
        version = before.version
    _record(cluster, before, now, environment, version)


def record_backup_keys(cluster: Cluster) -> None:
    """Record the backup keys alone, here and in etcd: any other change stays pending."""
    settings = cluster.settings
    before = applied.read(cluster)
    now = applied_inputs.inputs(cluster)
    if before is None:
        record(cluster)
    elif problem := conflicts.conflict(cluster, before):
        raise CitadelleError(problem)
    else:
        own = {name: now[name] for name in (backup_keys.CURRENT, backup_keys.OTHERS)}
        environment = compose.with_backup_key(settings, before.environment)
        _record(
            cluster,
            before,
            applied_inputs.rekeyed(cluster, before.inputs) | own,
            environment,
            before.version,
        )
    if local := compose.read_env(cluster.home.compose_env):
        text = compose.env_file(compose.with_backup_key(settings, local))
        files.replace(cluster.home.compose_env, text.encode())


def _record(
    cluster: Cluster,
    before: Record | None,
    now: dict[str, str],
    environment: dict[str, str],
    version: str,
) -> None:
    wanted = (now, environment, version)
    if before is None or (before.inputs, before.environment, before.version) != wanted:
        history = [*before.history] if before else []
        if before is None or before.inputs != now:
            changed = (
                applied_inputs.changes(applied_inputs.rekeyed(cluster, before.inputs), now)
                if before
                else []
            )
            history.append(_entry(cluster.home, changed))
        # Remember both the old and the new inputs, in case this command dies before etcd is
        # updated.
        workstation.remember(
            cluster.home, *workstation.remembered(cluster.home), applied_inputs.identity(now)
        )
        reloaded = before.reloaded if before else {}
        applied.write(
            cluster, Record(now, history[-applied.HISTORY :], reloaded, environment, version)
        )
    workstation.remember(cluster.home, applied_inputs.identity(now))
    files.replace(cluster.home.applied_version, version.encode())


def _entry(home: Home, changed: Sequence[Change]) -> HistoryEntry:
    account = f"{getpass.getuser()}@{socket.gethostname()}"
    operator = keyring.operator(home)
    entry = HistoryEntry(
        when=datetime.now(UTC).isoformat(timespec="seconds"),
        who=f"{operator} depuis {account}" if operator else account,
        changes=[vars(change) for change in changed],
    )
    if operator:
        entry["key"] = operator.fingerprint
    return entry
