"""Controls on the trail: the classes that pgAudit logs, its tables, and where the logs go.

The superuser's own audit settings are checked by PG-38.
"""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.audit.control import Control, Finding
from citadelle.audit.reads import (
    conclude,
    conclude_databases,
    in_databases,
    inside_command,
    leader,
    on_each,
    sql,
    sql_command,
)
from citadelle.clients import engine
from citadelle.databases.every_database import PROBE, Unread
from citadelle.deploy import context
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import literal
from citadelle.model.topology import kept_logs
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.log_paths import JOURNAL, POSTGRESQL_LOG, SPOOL

CIS = "CIS PostgreSQL 17 v1.1.0, "
# This reads the file's value, because the superuser that runs the query has its own.
CLASSES = "SELECT setting FROM pg_file_settings WHERE name = 'pgaudit.log' AND applied;"
# This lists the wanted privileges that pgAudit's role lacks.
UNAUDITED = (
    "SELECT name || ' ' || wanted FROM (VALUES {}) AS asked (name, wanted) WHERE NOT EXISTS "
    "(SELECT FROM pg_class, aclexplode(relacl) WHERE oid = to_regclass(name) "
    "AND privilege_type = wanted AND grantee = 'citadelle_audit'::regrole);"
)
TRIGGER_ENABLED = (
    "SELECT evtname FROM pg_event_trigger WHERE evtname = 'citadelle_audit' AND evtenabled = 'O';"
)
# A keeper renews each `sent` every 10 s, if the collector has all that it sent. It can only keep
# what a container writes to a spool that it may read and free.
LOG_FILES = ("find", POSTGRESQL_LOG, JOURNAL, SPOOL, "-type", "f")
RECENTLY_SENT = ("-name", "sent", "-mmin", "-1")
WRITABLE_SPOOL = ("-name", "output", "-writable")
FRESH = (*LOG_FILES, "(", *RECENTLY_SENT, "-o", *WRITABLE_SPOOL, ")")


def _classes(cluster: Cluster) -> Finding:
    wanted = ",".join(context.audited(cluster.topology))

    def faults(node: str) -> Iterator[str]:
        found = "".join(sql(cluster, node, CLASSES))
        if found != wanted:
            yield f"pgaudit.log = « {found} » (attendu : « {wanted} »)"

    command = sql_command(cluster, cluster.pg[0], CLASSES)
    return conclude(on_each(cluster.pg, faults), f"de tous les rôles : {wanted}", command)


def _tables(cluster: Cluster) -> Finding:
    node, faults, count = leader(cluster), [], 0
    unread: list[Unread] = []
    command = sql_command(cluster, node, TRIGGER_ENABLED, cluster.settings.app_database)
    for one in (one for one in cluster.settings.catalog.databases if one.audited):
        probe = in_databases(cluster, node, PROBE, [one.name])
        if not probe.outputs:
            unread += probe.unread or [Unread(one.name, "elle n'existe pas")]
            continue
        wanted = [(table, right) for table, rights in one.audited for right in rights.split(", ")]
        query = UNAUDITED.format(", ".join(f"({literal(t)}, '{right}')" for t, right in wanted))
        missing = sql(cluster, node, query, one.name)
        faults += [f"{one.name} : {row} : pas tracé (la table existe-t-elle ?)" for row in missing]
        if not sql(cluster, node, TRIGGER_ENABLED, one.name):
            faults.append(f"{one.name} : le propriétaire d'une table peut arrêter sa trace")
        count, command = count + len(wanted), sql_command(cluster, node, query, one.name)
    good = f"{count} droits tracés" if count else "aucune table nommée"
    return conclude_databases(sorted(faults), unread, good, command)


def forwarded(cluster: Cluster) -> Finding:
    """Check that every log is kept, and that its keeper has just seen the collector receive it."""
    topology, account = cluster.topology, str(UID[Role.LOG])

    def faults(node: str) -> Iterator[str]:
        fresh = engine.execute(topology.container(f"{node}-log"), *FRESH, user=account).split()
        sources = kept_logs.sources(topology, node)
        if lost := [name for name in sources if f"{SPOOL}/{name}/output" not in fresh]:
            yield f"journal pas gardé : {', '.join(lost)} (« invoke logs --node {lost[0]} »)"
        places = [f"{JOURNAL}/{name}" for name in sources]
        if node in cluster.pg:
            places.append(POSTGRESQL_LOG)
        if any(f"{place}/sent" not in fresh for place in places):
            yield f"le collecteur ne reçoit pas son journal (« invoke logs --node {node}-log »)"

    command = inside_command(cluster, f"{cluster.pg[0]}-log", *FRESH, user=account)
    if not cluster.settings.syslog_address:
        nowhere = "SYSLOG_ADDRESS vide : les journaux sont perdus avec la machine"
        return conclude([nowhere], "", command)
    good = "journaux reçus par le collecteur : PostgreSQL, Patroni, etcd et chaque entrée"
    return conclude(on_each(topology.keepers, faults), good, command)


CONTROLS = (
    Control("PG-19", "Définitions, rôles et droits tracés", (CIS + "3.2",), _classes),
    Control("PG-27", "Tables nommées tracées, quoi que fasse leur propriétaire", (), _tables),
)
