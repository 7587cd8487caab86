"""Refuse a change of preloaded libraries, or of their settings, before any node changes."""

from __future__ import annotations

import re

from citadelle.apply.plan import rollout
from citadelle.apply.plan.planner import Plan
from citadelle.apply.record.applied import Record
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.deploy import validate
from citadelle.model.cluster import Cluster
from citadelle.model.parsing import pg_settings, spelling, variables
from citadelle.model.settings import preload

# Patroni creates its roles with clear-text passwords, which these rules would judge.
CREDENTIAL_RULES = re.compile(r"credcheck\.(password|username)_\w+")


def check_settings(cluster: Cluster, record: Record | None) -> None:
    """Refuse a new setting that has no effect; one that the cluster already has only warns."""
    s = cluster.settings
    idle = preload.idle_settings(s)
    rules = [name for name, _ in s.pg_settings if CREDENTIAL_RULES.fullmatch(name)]
    if record:
        idle = {name: value for name, value in idle.items() if not _had(record, name, value)}
    elif not (idle or rules) or _has_volumes(cluster):
        return  # etcd is stopped, so nothing tells which settings are new
    if idle:
        raise CitadelleError("\n".join(f".env : {preload.idle_message(s, n)}." for n in idle))
    if rules and not record:
        raise CitadelleError(
            f".env : PG_SETTINGS, {', '.join(rules)} : ces règles pourraient refuser les comptes "
            "que Patroni crée. Lancez le premier « invoke up » sans elles, puis ajoutez-les."
        )


def _has_volumes(cluster: Cluster) -> bool:
    return bool(engine.names("volume", machines=cluster.topology.reachable, cluster=cluster.name))


def _had(record: Record, name: str, value: str) -> bool:
    """Tell whether a setting was already applied without its library."""
    same = _settings(record).get(name) == value
    return same and preload.library_of(name) not in _applied(record)


def _value(record: Record, name: str) -> str:
    """Return a variable as .env's parser sees it: the record keeps it as it was typed."""
    return spelling.plain(spelling.unquoted(record.inputs.get(name, "")))


def _settings(record: Record) -> dict[str, str]:
    return dict(pg_settings.parse_pairs(_value(record, "PG_SETTINGS")))


def _applied(record: Record) -> tuple[str, ...]:
    return variables.library_names(_value(record, "PG_PRELOAD"))


def changed(cluster: Cluster, record: Record | None) -> bool:
    """Tell whether PG_PRELOAD, or a setting of its libraries, differs from what was applied."""
    if record is None:
        return False
    s, before = cluster.settings, _settings(record)
    own = ((n, value) for n, value in s.pg_settings if preload.library_of(n) in s.pg_preload)
    return _applied(record) != s.pg_preload or any(before.get(n) != value for n, value in own)


def refuse_pending(cluster: Cluster, record: Record | None) -> None:
    """Refuse to deliver a new PG_PRELOAD outside `up`, which alone tries the libraries first."""
    if changed(cluster, record):
        raise CitadelleError(
            "PG_PRELOAD ou ses réglages ont changé : lancez d'abord « invoke up »."
        )
    check_settings(cluster, record)


def check_new_image(cluster: Cluster, plan: Plan, leader: str) -> None:
    """Refuse a new image in which a library of PG_PRELOAD is absent, or stops PostgreSQL."""
    if cluster.settings.pg_preload and rollout.new_image(plan.desired, plan.observed, leader):
        validate.settings(cluster)
