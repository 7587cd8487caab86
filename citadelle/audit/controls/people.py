"""Named people: who the directory authenticates, and who administers without the superuser."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.audit.control import Control, Finding
from citadelle.audit.controls import hba
from citadelle.audit.reads import everywhere, inside, judged, leader, sql, sql_command
from citadelle.model.catalog import DBA, DBA_POWERS
from citadelle.model.cluster import Cluster
from citadelle.model.network import directory

SETTINGS = f"/etc/citadelle/{directory.CONFIGURATION}"
VERIFIED = (f"TLS_CACERT /etc/citadelle/{directory.AUTHORITY}", "TLS_REQCERT demand")
# Whoever has the rights of `dba`, with his own settings of the trace; what those rights are.
ADMINISTRATORS = f"""
SELECT r.rolname || ' : ' || CASE WHEN r.oid = d.oid THEN coalesce((SELECT string_agg(
        pg_get_userbyid(roleid), ', ' ORDER BY pg_get_userbyid(roleid))
        FROM pg_auth_members WHERE member = d.oid), '') || CASE WHEN r.rolcanlogin
        THEN ', LOGIN' ELSE '' END
    WHEN NOT r.rolcanlogin THEN 'sans connexion'
    ELSE coalesce((SELECT string_agg(one, ', ') FROM pg_db_role_setting, unnest(setconfig) AS one
        WHERE setrole = r.oid AND one LIKE 'pgaudit.%'), 'sans trace') END
FROM pg_roles r, pg_roles d
WHERE d.rolname = '{DBA}' AND NOT r.rolsuper AND pg_has_role(r.oid, d.oid, 'MEMBER');
"""  # noqa: S608  # a constant


def _directory(cluster: Cluster) -> Finding:
    s = cluster.settings
    people = s.catalog.ldap_accounts
    wanted = {f"{key}={value}" for key, value in directory.options(s).items()}

    def faults(node: str) -> Iterator[str]:
        found = [rule for rule in hba.rules(cluster, node) if rule.method == "ldap"]
        for rule in found:
            if strangers := sorted({*rule.users} - {*people}):
                yield f"{rule} : {', '.join(strangers)} sans « ldap: oui »"
            # PostgreSQL adds the scope. No value is shown: one may be a password.
            if {one for one in rule.options if not one.startswith("ldapscope=")} != wanted:
                yield f"{rule} : autre annuaire que celui de .env, sans TLS, ou avec un secret"
        if found and people:
            said = inside(cluster, node, "cat", SETTINGS).splitlines()
            yield from (f"{SETTINGS} sans « {line} »" for line in VERIFIED if line not in said)

    good = "aucun rôle ne dépend d'un annuaire"
    if people:
        good = (
            f"choix de .env : {directory.name(s)}:{s.ldap_port}, en TLS 1.2 au moins, vérifié par "
            f"{s.ldap_ca}, juge le mot de passe de {', '.join(people)} ; PostgreSQL le reçoit "
            "dans TLS, sans SCRAM"
        )
    query = "SELECT line_number, user_name, options FROM pg_hba_file_rules WHERE auth_method='ldap'"
    return judged(everywhere(cluster.pg, faults), good, sql_command(cluster, cluster.pg[0], query))


def _administrators(cluster: Cluster) -> Finding:
    catalog, node = cluster.settings.catalog, leader(cluster)
    # One that waits for its password does not log in yet.
    allowed = {f"{r.name} : sans connexion" for r in catalog.roles if catalog.is_dba(r)}
    allowed |= {f"{name} : pgaudit.log=all" for name in catalog.dba_accounts}
    allowed |= {f"{DBA} : ", f"{DBA} : {', '.join(sorted(DBA_POWERS))}"}
    found = {row for row in sql(cluster, node, ADMINISTRATORS) if row}
    good = "aucun DBA"
    if catalog.dba_accounts:
        good = (
            f"choix de databases.yml : {', '.join(catalog.dba_accounts)}, dans "
            f"{', '.join(DBA_POWERS)} seulement ; tous leurs ordres sont tracés"
        )
    command = sql_command(cluster, node, " ".join(ADMINISTRATORS.split()))
    return judged((f"en trop : {row}" for row in sorted(found - allowed)), good, command)


def _limits(cluster: Cluster) -> Finding:
    faults = (why for _, why in cluster.settings.declared.unlimited())
    return judged(faults, "aucune valeur vide", "cat databases.yml")


DIRECTORY = Control(
    "PG-07",
    "L'annuaire ne juge que les rôles déclarés, en TLS vérifié",
    ("Manuel PostgreSQL 17, 20.10",),
    _directory,
)
ADMINISTRATION = Control(
    "PG-43",
    "Les DBA sont ceux qui sont déclarés, tracés, sans pouvoir de plus",
    ("Manuel PostgreSQL 17, 21.5",),
    _administrators,
)
LIMITS = Control("PG-08", "Aucune limite d'un rôle n'est levée par une valeur vide", (), _limits)
