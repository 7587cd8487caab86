"""Controls on pgAudit: the classes logged for all roles, and the audited tables.

The superuser's own audit settings are checked by PG-38.
"""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.audit.control import Control, Finding
from citadelle.audit.reads import conclude, leader, on_each, sql, sql_command
from citadelle.deploy import context
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import literal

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
    command = sql_command(cluster, node, TRIGGER_ENABLED, cluster.settings.app_database)
    for one in (one for one in cluster.settings.catalog.databases if one.audited):
        wanted = [(table, right) for table, rights in one.audited for right in rights.split(", ")]
        query = UNAUDITED.format(", ".join(f"({literal(t)}, '{right}')" for t, right in wanted))
        missing = sql(cluster, node, query, one.name)
        faults += [f"{one.name} : {row} : pas tracé (la table existe-t-elle ?)" for row in missing]
        if not sql(cluster, node, TRIGGER_ENABLED, one.name):
            faults.append(f"{one.name} : le propriétaire d'une table peut arrêter sa trace")
        count, command = count + len(wanted), sql_command(cluster, node, query, one.name)
    good = f"{count} droits tracés" if count else "aucune table nommée"
    return conclude(sorted(faults), good, command)


CONTROLS = (
    Control("PG-19", "Définitions, rôles et droits tracés", (CIS + "3.2",), _classes),
    Control("PG-27", "Tables nommées tracées, quoi que fasse leur propriétaire", (), _tables),
)
