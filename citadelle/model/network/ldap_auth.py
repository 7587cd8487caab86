"""Configure and validate PostgreSQL's authentication by the site's LDAP or Active Directory."""

from __future__ import annotations

import re
from collections.abc import Iterator

from citadelle.model.catalog import Role, refusal
from citadelle.model.parsing.network_variables import is_address
from citadelle.model.parsing.quoting import identifier
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.shared.ldap import LDAP_CONFIGURATION, RELAY_DOMAIN

# These files are delivered beside pg_hba.conf and read at each login: libldap's settings, the
# directory's CA and the bind password (docker/extension/directory.c).
CONFIGURATION, AUTHORITY, SECRET = FILES = (LDAP_CONFIGURATION, "ldap-ca.crt", "ldap.secret")
USERNAME = "$username"
# The LDAP port and that of Active Directory's global catalog start in clear text.
STARTTLS_PORTS = (389, 3268)
# This timeout applies to each step of a login: the connection, TLS, and each response.
WAIT_SECONDS = 3
# Only forward secrecy and AEAD are allowed. Windows Server has TLS 1.3 only from 2022 on.
TLS12_SUITES = "ECDHE+AESGCM:ECDHE+CHACHA20"
# These characters would end a DN component (RFC 4514, 2.4), or PostgreSQL refuses them in a search.
NOT_IN_DN, NOT_IN_FILTER = ',+"\\<>;=', "*()\\/"


def server_name(s: Settings) -> str:
    """Return the name that the LDAP server's certificate must bear."""
    return s.ldap_name or s.ldap_address


def relay_names(s: Settings) -> list[str]:
    """Return the names under which PostgreSQL finds the relay."""
    return [f"{server_name(s).lower()}.{RELAY_DOMAIN}"] if s.ldap_address else []


def relayed(s: Settings) -> dict[int, tuple[str, int]]:
    """Return the LDAP server's address and port, keyed by its port on the relay."""
    return {s.ldap_port: (s.ldap_address, s.ldap_port)} if s.ldap_address else {}


def max_pending_logins(topology: Topology) -> int:
    """Return how many logins may wait for LDAP on one node; each holds a connection slot."""
    return max(2, min(20, topology.direct_connections // 4))


def hba_options(s: Settings) -> dict[str, str]:
    """Return the LDAP options of a pg_hba.conf line (PostgreSQL manual, 20.10)."""
    tls = {"ldaptls": "1"} if s.ldap_port in STARTTLS_PORTS else {"ldapscheme": "ldaps"}
    found = {"ldapserver": server_name(s), "ldapport": str(s.ldap_port), **tls}
    if s.ldap_user_dn:
        prefix, _, suffix = s.ldap_user_dn.partition(USERNAME)
        return found | {"ldapprefix": prefix, "ldapsuffix": suffix}
    found |= {"ldapbasedn": s.ldap_base_dn, "ldapsearchfilter": s.ldap_filter}
    # Give the password's file name, because PostgreSQL logs the whole line at each failed login.
    account = {"ldapbinddn": s.ldap_bind_dn, "ldapbindpasswd": SECRET}
    return found | (account if s.ldap_bind_dn else {})


def hba_method(s: Settings) -> str:
    """Return the method and options that end an LDAP line of pg_hba.conf."""
    return " ".join(
        ("ldap", *(f"{key}={identifier(value)}" for key, value in hba_options(s).items()))
    )


def errors(s: Settings) -> Iterator[str]:
    """Yield the errors in the LDAP settings of ``.env`` and in the ``ldap`` and ``dba`` roles."""
    if s.ldap_address:
        yield from (f".env : {problem}" for problem in (*_server(s), *_lookup(s)))
    for role in s.catalog.roles:
        yield from (refusal(role.line, f"{role.name} : {why}") for why in _role(s, role))


def _server(s: Settings) -> Iterator[str]:
    if not s.ldap_ca:
        yield "LDAP_ADDRESS est défini, LDAP_CA est vide"
    if is_address(server_name(s)):
        yield "LDAP_ADDRESS est une adresse : LDAP_NAME doit dire le nom que porte son certificat"
    if s.ldap_port in s.catalog.foreign or (s.import_address and s.import_port == s.ldap_port):
        yield f"LDAP_PORT = {s.ldap_port} : le relais mène déjà ce port à un autre serveur"


def _lookup(s: Settings) -> Iterator[str]:
    if bool(s.ldap_user_dn) == bool(s.ldap_base_dn):
        yield "LDAP_ADDRESS demande LDAP_USER_DN ou LDAP_BASE_DN, et un seul des deux"
    elif s.ldap_user_dn:
        if s.ldap_user_dn.count(USERNAME) != 1:
            yield f"LDAP_USER_DN doit contenir {USERNAME}, une fois"
        if s.ldap_bind_dn:
            yield "LDAP_BIND_DN ne sert qu'à chercher sous LDAP_BASE_DN : videz-le"
    elif USERNAME not in s.ldap_filter or not _balanced(s.ldap_filter):
        yield f"LDAP_FILTER : attendu un filtre entre parenthèses, comme (uid={USERNAME})"
    if bool(s.ldap_bind_dn) != bool(s.ldap_bind_password):
        yield "LDAP_BIND_DN et LDAP_BIND_PASSWORD vont ensemble"
    texts = (s.ldap_user_dn, s.ldap_base_dn, s.ldap_filter, s.ldap_bind_dn)
    if not "".join(texts).isprintable():
        yield "LDAP_USER_DN, LDAP_BASE_DN, LDAP_FILTER ou LDAP_BIND_DN a un caractère de contrôle"


def _balanced(text: str) -> bool:
    """Tell whether the text is one parenthesised filter; values escape theirs (RFC 4515)."""
    count = 1
    while count and text != "\0":
        text, count = re.subn(r"\((?:[^()\0]+=[^()\0]*|[&|]\0+|!\0)\)", "\0", text)
    return text == "\0"


def _role(settings: Settings, role: Role) -> Iterator[str]:
    catalog = settings.catalog
    ldap = catalog.is_ldap(role)
    dba = catalog.is_dba(role)
    if (ldap or dba) and (role.name in catalog.owners or role.name in catalog.slot_readers):
        yield "ldap et dba sont pour des personnes, pas pour le rôle d'une base ou d'un slot"
    if role.ldap and not settings.ldap_address:
        yield "ldap demande LDAP_ADDRESS, dans .env"
    if not ldap or role.group:
        return
    if role.expires:
        # VALID UNTIL only applies to a password that PostgreSQL stores.
        yield "expires est sans effet avec ldap : fermez le compte dans l'annuaire"
    forbidden = NOT_IN_DN if settings.ldap_user_dn else NOT_IN_FILTER
    if wrong := sorted(set(role.name) & set(forbidden)):
        yield f"l'annuaire ne lirait pas « {' '.join(wrong)} » comme une partie du nom"
