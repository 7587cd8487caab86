"""Controls on client authentication in PostgreSQL: hba rules, LDAP, and the limits of roles.

pg_hba_file_rules shows the file, not the loaded rules (manual, 52.10). The controls that read it
therefore also check that the file has not changed since it was loaded.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network

from citadelle.audit.control import Control, Finding
from citadelle.audit.reads import cached, conclude, inside, nothing_read, on_each, sql, sql_command
from citadelle.model.cluster import Cluster
from citadelle.model.network import ldap_auth
from citadelle.model.topology import Topology
from citadelle.model.topology.credentials import BACKUP_ROLE

QUERY = """
SELECT json_build_array(line_number::text, coalesce(error, ''), coalesce(type, ''),
    coalesce(database, '{}'), coalesce(user_name, '{}'), coalesce(address, ''),
    coalesce(netmask, ''), coalesce(auth_method, ''), coalesce(options, '{}'))
FROM pg_hba_file_rules ORDER BY line_number;
"""
SHOWN_QUERY = "SELECT * FROM pg_hba_file_rules ORDER BY line_number"
# The same test is in apply/components/reload.py. `change` is when the file was written, so a
# file that predates the server's start is older than the load time. It is in whole seconds: a
# change within the second of the last reload goes unnoticed.
NOT_RELOADED = """
SELECT 'pg_hba.conf changé le ' || date_trunc('second', file.change)
    || ', après sa dernière lecture : ces règles ne sont pas celles en vigueur'
FROM pg_stat_file(current_setting('hba_file')) AS file
WHERE file.change > pg_conf_load_time();
"""
TCP = ("host", "hostssl")
HOST_MASK = "255.255.255.255"
# The allowed methods are SCRAM (RFC 7677) or a certificate over TCP, peer on the socket, and
# reject.
METHODS = {"hostssl": ("scram-sha-256", "cert", "reject"), "local": ("peer", "reject")}
CIS = "CIS PostgreSQL 17 v1.1.0, 5.4"
MANUAL = "Manuel PostgreSQL 17, 20.1"

LDAP_CONF = f"/etc/citadelle/{ldap_auth.CONFIGURATION}"
LDAP_TLS_LINES = (f"TLS_CACERT /etc/citadelle/{ldap_auth.AUTHORITY}", "TLS_REQCERT demand")


@dataclass(frozen=True)
class HbaRule:
    """One hba rule; ``error`` is empty when PostgreSQL could parse it."""

    number: str
    error: str
    kind: str
    databases: tuple[str, ...]
    users: tuple[str, ...]
    address: str
    mask: str
    method: str
    options: tuple[str, ...]

    def __str__(self) -> str:
        words = (self.kind, ",".join(self.databases), ",".join(self.users), self.address)
        return f"ligne {self.number} ({' '.join(words)} {self.method})"

    @property
    def for_all(self) -> bool:
        """Whether the rule matches every user, address and ordinary database."""
        return (self.databases, self.users, self.address) == (("all",), ("all",), "all")

    def may_come_from(self, address: IPv4Address) -> bool:
        """Tell whether the rule may match an address; a keyword or a host name may match any."""
        if ":" in self.address:
            return False
        return not self.mask or address in IPv4Network(f"{self.address}/{self.mask}", strict=False)


@cached
def rules(cluster: Cluster, node: str) -> tuple[HbaRule, ...]:
    """Return a node's hba rules in the order in which PostgreSQL tries them."""
    found = tuple(_rule(row) for row in sql(cluster, node, QUERY) if row)
    if not found:
        raise nothing_read(node, "pg_hba.conf")
    return found


def _rule(row: str) -> HbaRule:
    return HbaRule(*(tuple(one) if isinstance(one, list) else one for one in json.loads(row)))  # type: ignore[arg-type]  # as selected


def admitted(found: tuple[HbaRule, ...], user: str, database: str) -> Iterator[HbaRule]:
    """Yield the TCP rules that may admit a role to a database, up to one that always rejects it."""
    for rule in found:
        if rule.kind not in TCP or not _may_match(rule, user, database):
            continue
        if rule.method != "reject":
            yield rule
        elif rule.address == "all":
            return


def _may_match(rule: HbaRule, user: str, database: str) -> bool:
    """Return whether a rule may apply to a role and a database.

    ``all`` does not match replication (manual, 20.1); a group or a pattern may match any name.
    """
    everything = {"all"} if database != "replication" else set()
    refuses = rule.method == "reject"
    users = {user, "all"} & set(rule.users) or (not refuses and _has_pattern(rule.users))
    databases = ({database} | everything) & set(rule.databases)
    return bool(users) and bool(databases or (not refuses and _has_pattern(rule.databases)))


def _has_pattern(words: tuple[str, ...]) -> bool:
    return any(word.startswith(("/", "+", "same")) for word in words)


def _not_reloaded(cluster: Cluster, node: str) -> list[str]:
    return [row for row in sql(cluster, node, NOT_RELOADED) if row]


def _conclude(cluster: Cluster, good: str, faults: list[str]) -> Finding:
    unread = on_each(cluster.pg, lambda node: _not_reloaded(cluster, node))
    command = sql_command(cluster, cluster.pg[0], SHOWN_QUERY)
    return conclude([*unread, *faults], f"{', '.join(cluster.pg)} : {good}", command)


def _encrypted(cluster: Cluster) -> Finding:
    def faults(node: str) -> Iterator[str]:
        for rule in rules(cluster, node):
            if rule.kind not in ("hostssl", "local") and rule.method != "reject":
                yield f"{rule} accepte sans TLS"

    return _conclude(cluster, "aucune ligne n'accepte sans TLS", on_each(cluster.pg, faults))


def _auth_methods(cluster: Cluster) -> Finding:
    chosen = bool(cluster.settings.catalog.ldap_accounts)

    def faults(node: str) -> Iterator[str]:
        for rule in rules(cluster, node):
            ldap = chosen and (rule.kind, rule.method) == ("hostssl", "ldap")
            if not ldap and rule.method not in METHODS.get(rule.kind, ("reject",)):
                yield f"{rule} : preuve trop faible"

    good = f"SCRAM, certificat, {'annuaire (PG-07), ' if chosen else ''}peer (socket) ou refus"
    return _conclude(cluster, good, on_each(cluster.pg, faults))


def _databases(cluster: Cluster, node: str) -> list[str]:
    """Return the databases that a node's rules name; ``all`` stands for any other one."""
    return sorted({name for rule in rules(cluster, node) for name in rule.databases})


def _superuser(cluster: Cluster) -> Finding:
    user = cluster.settings.postgres_user

    def faults(node: str) -> Iterator[str]:
        for database in _databases(cluster, node):
            for rule in admitted(rules(cluster, node), user, database):
                if (rule.address, rule.mask) != ("127.0.0.1", HOST_MASK):
                    yield f"{rule} laisse entrer {user} ({database})"

    good = f"{user} n'entre que par la socket et 127.0.0.1"
    return _conclude(cluster, good, on_each(cluster.pg, faults))


def _internal_roles(cluster: Cluster) -> Finding:
    sources = _internal_addresses(cluster.topology)

    def faults(node: str) -> Iterator[str]:
        for user, addresses in sources.items():
            for database in _databases(cluster, node):
                for rule in admitted(rules(cluster, node), user, database):
                    exact = rule.address in addresses and rule.mask == HOST_MASK
                    if not exact or "clientcert=verify-full" not in rule.options:
                        yield f"{rule} : {user} d'ailleurs, ou sans certificat à son nom"

    good = f"{', '.join(sources)} : adresses du cluster, certificat à leur nom et SCRAM"
    return _conclude(cluster, good, on_each(cluster.pg, faults))


def _internal_addresses(topology: Topology) -> dict[str, set[str]]:
    """Return the addresses from which each internal role connects."""
    s = topology.settings
    pods = {str(topology.address(node, "pg")) for node in topology.pg}
    poolers = set(map(str, topology.pooler_addresses()))
    return {s.replicator_user: pods, s.rewind_user: pods, s.pgbouncer_auth_user: poolers}


def _socket(cluster: Cluster) -> Finding:
    s = cluster.settings
    allowed = {s.postgres_user, s.replicator_user, BACKUP_ROLE}

    def faults(node: str) -> Iterator[str]:
        for rule in rules(cluster, node):
            if rule.kind == "local" and rule.method != "reject" and not set(rule.users) <= allowed:
                yield f"{rule} ouvre la socket"

    return _conclude(
        cluster, f"socket : {', '.join(sorted(allowed))} seuls", on_each(cluster.pg, faults)
    )


def _default_reject(cluster: Cluster) -> Finding:
    def faults(node: str) -> Iterator[str]:
        found = rules(cluster, node)
        yield from (f"{rule} : {rule.error}" for rule in found if rule.error)
        if not (found[-1].for_all and found[-1].method == "reject"):
            yield "la dernière ligne ne refuse pas tout"

    good = "aucune ligne en erreur, la dernière refuse tout"
    return _conclude(cluster, good, on_each(cluster.pg, faults))


CONTROLS = (
    Control("PG-01", "Aucune entrée par TCP sans TLS", (CIS, MANUAL), _encrypted),
    Control(
        "PG-02", "Aucune preuve faible (trust, password, md5, ident)", (CIS, MANUAL), _auth_methods
    ),
    Control("PG-03", "Le superutilisateur n'entre pas par le réseau", (), _superuser),
    Control(
        "PG-04", "Rôles internes : leur adresse, leur certificat, leur secret", (), _internal_roles
    ),
    Control(
        "PG-05",
        "La socket Unix est réservée aux comptes du système",
        ("CIS PostgreSQL 17 v1.1.0, 5.3",),
        _socket,
    ),
    Control("PG-06", "Ce qu'aucune ligne ne nomme est refusé", (MANUAL,), _default_reject),
)


def _ldap(cluster: Cluster) -> Finding:
    s = cluster.settings
    people = s.catalog.ldap_accounts
    wanted = {f"{key}={value}" for key, value in ldap_auth.hba_options(s).items()}

    def faults(node: str) -> Iterator[str]:
        yield from _not_reloaded(cluster, node)
        found = [rule for rule in rules(cluster, node) if rule.method == "ldap"]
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
            f"choix de .env : {ldap_auth.server_name(s)}:{s.ldap_port}, en TLS 1.2 au moins, "
            "vérifié par "
            f"{s.ldap_ca}, juge le mot de passe de {', '.join(people)} ; PostgreSQL le reçoit "
            "dans TLS, sans SCRAM"
        )
    query = "SELECT line_number, user_name, options FROM pg_hba_file_rules WHERE auth_method='ldap'"
    return conclude(on_each(cluster.pg, faults), good, sql_command(cluster, cluster.pg[0], query))


def _role_limits(cluster: Cluster) -> Finding:
    faults = (why for _, why in cluster.settings.declared.unlimited())
    return conclude(faults, "aucune valeur vide", "cat databases.yml")


def _balancers(cluster: Cluster) -> Finding:
    addresses = cluster.topology.balancer_addresses()

    def faults(node: str) -> Iterator[str]:
        for address in addresses:
            for rule in rules(cluster, node):
                if rule.kind not in TCP or not rule.may_come_from(address):
                    continue
                if rule.method == "reject":
                    if rule.databases == rule.users == ("all",):
                        break
                elif not any(option.startswith("clientcert=") for option in rule.options):
                    yield f"{rule} laisse entrer {address} sans certificat"

    good = f"de {', '.join(map(str, addresses))}, rien n'entre sans certificat"
    return _conclude(cluster, good, on_each(cluster.pg, faults))


BALANCERS_CONTROL = Control(
    "PG-09", "De l'adresse d'un HAProxy, il faut le certificat de PgBouncer", (MANUAL,), _balancers
)
LDAP_CONTROL = Control(
    "PG-07",
    "L'annuaire ne juge que les rôles déclarés, en TLS vérifié",
    ("Manuel PostgreSQL 17, 20.10",),
    _ldap,
)
ROLE_LIMITS_CONTROL = Control(
    "PG-08", "Aucune limite d'un rôle n'est levée par une valeur vide", (), _role_limits
)
