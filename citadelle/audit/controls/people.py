"""Controls on the roles that LDAP authenticates, and on the limits of roles."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.audit.control import Control, Finding
from citadelle.audit.controls import hba
from citadelle.audit.reads import conclude, inside, on_each, sql_command
from citadelle.model.cluster import Cluster
from citadelle.model.network import directory

LDAP_CONF = f"/etc/citadelle/{directory.CONFIGURATION}"
LDAP_TLS_LINES = (f"TLS_CACERT /etc/citadelle/{directory.AUTHORITY}", "TLS_REQCERT demand")


def _ldap(cluster: Cluster) -> Finding:
    s = cluster.settings
    people = s.catalog.ldap_accounts
    wanted = {f"{key}={value}" for key, value in directory.hba_options(s).items()}

    def faults(node: str) -> Iterator[str]:
        found = [rule for rule in hba.rules(cluster, node) if rule.method == "ldap"]
        for rule in found:
            if undeclared := sorted({*rule.users} - {*people}):
                yield f"{rule} : {', '.join(undeclared)} sans « ldap: oui »"
            # PostgreSQL adds the scope. No value is shown: one may be a password.
            if {one for one in rule.options if not one.startswith("ldapscope=")} != wanted:
                yield f"{rule} : autre annuaire que celui de .env, sans TLS, ou avec un secret"
        if found and people:
            lines = inside(cluster, node, "cat", LDAP_CONF).splitlines()
            yield from (
                f"{LDAP_CONF} sans « {line} »" for line in LDAP_TLS_LINES if line not in lines
            )

    good = "aucun rôle ne dépend d'un annuaire"
    if people:
        good = (
            f"choix de .env : {directory.server_name(s)}:{s.ldap_port}, en TLS 1.2 au moins, vérifié par "
            f"{s.ldap_ca}, juge le mot de passe de {', '.join(people)} ; PostgreSQL le reçoit "
            "dans TLS, sans SCRAM"
        )
    query = "SELECT line_number, user_name, options FROM pg_hba_file_rules WHERE auth_method='ldap'"
    return conclude(on_each(cluster.pg, faults), good, sql_command(cluster, cluster.pg[0], query))


def _role_limits(cluster: Cluster) -> Finding:
    faults = (why for _, why in cluster.settings.declared.unlimited())
    return conclude(faults, "aucune valeur vide", "cat databases.yml")


LDAP_CONTROL = Control(
    "PG-07",
    "L'annuaire ne juge que les rôles déclarés, en TLS vérifié",
    ("Manuel PostgreSQL 17, 20.10",),
    _ldap,
)
ROLE_LIMITS_CONTROL = Control(
    "PG-08", "Aucune limite d'un rôle n'est levée par une valeur vide", (), _role_limits
)
