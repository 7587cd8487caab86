"""The credentials: what each secret of ``.env`` opens, and who may hold it in clear.

The audit checks the delivered files against this table, and docs/securite.md follows it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache

from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from citadelle.model.parsing.variables import Secret
from citadelle.model.settings import Settings
from citadelle.model.topology.roles import Role

# etcd's user for Patroni, whose rights end at the cluster's prefix.
PATRONI_USER = "patroni"
# A key has no user.
NOBODY = "–"
# PostgreSQL's for the agents of the backups; without a password, it only enters by their socket.
BACKUP_ROLE = "citadelle_backup"
# Every door that a password is part of the proof of; a certificate is another part of most.
PASSWORD_LISTENERS = {
    "postgresql-loopback": "PostgreSQL, superutilisateur, boucle locale du pod",
    "postgresql-replication": "PostgreSQL, réplication entre pods",
    "postgresql-rewind": "PostgreSQL, pg_rewind entre pods (base postgres)",
    "postgresql-lookup": "PostgreSQL, recherche des empreintes par PgBouncer",
    "postgresql-application": "PostgreSQL, bases applicatives (5000, 5001, PgBouncer)",
    "pooler": "PgBouncer, bases mises en commun",
    "console": "PgBouncer, console d'administration",
    "rest": "API REST de Patroni, ce qui modifie l'état",
    "admin": "page d'administration de HAProxy",
    "watch": "page de supervision, et API de Prometheus derrière elle",
    "etcd": "etcd, port des clients",
    "repository": "dépôt des sauvegardes, chiffré",
}


@dataclass(frozen=True)
class Credential:
    """One secret: whose it is, the doors of PASSWORD_DOORS that it opens, who holds it in clear.

    ``user`` is a variable of ``.env``, or the name itself where etcd imposes it (``root``) or
    Patroni's own configuration does (``patroni``). ``holders`` are the roles whose delivered
    files hold the secret; nobody else's may. ``rolling``: it may change node by node, for
    no two machines prove themselves to each other by it.
    """

    user: str
    secret: str
    listeners: tuple[str, ...]
    holders: tuple[Role, ...]
    rolling: bool = False


CREDENTIALS = (
    Credential("POSTGRES_USER", "POSTGRES_PASSWORD", ("postgresql-loopback",), (Role.PG,)),
    Credential("REPLICATOR_USER", "REPLICATOR_PASSWORD", ("postgresql-replication",), (Role.PG,)),
    Credential("REWIND_USER", "REWIND_PASSWORD", ("postgresql-rewind",), (Role.PG,)),
    # `invoke bench` and the operator's psql; PostgreSQL and PgBouncer know its SCRAM verifier.
    Credential(
        "APP_USER",
        "APP_PASSWORD",
        ("postgresql-application", "pooler"),
        (Role.TOOLS,),
        rolling=True,
    ),
    # In PgBouncer's list because it reads the console's statistics.
    Credential(
        "MONITORING_USER",
        "MONITORING_PASSWORD",
        ("postgresql-application", "pooler", "console"),
        (Role.PGBOUNCER, Role.METRICS),
        rolling=True,
    ),
    Credential(
        "PGBOUNCER_AUTH_USER",
        "PGBOUNCER_AUTH_PASSWORD",
        ("postgresql-lookup",),
        (Role.PGBOUNCER,),
    ),
    Credential("PGBOUNCER_ADMIN_USER", "PGBOUNCER_ADMIN_PASSWORD", ("console",), (Role.PGBOUNCER,)),
    Credential("PATRONI_REST_USER", "PATRONI_REST_PASSWORD", ("rest",), (Role.PG, Role.TOOLS)),
    # Hashed in haproxy.cfg.
    Credential("HAPROXY_ADMIN_USER", "HAPROXY_ADMIN_PASSWORD", ("admin",), (), rolling=True),
    # Hashed in web.yml.
    Credential("WATCH_USER", "WATCH_PASSWORD", ("watch",), (), rolling=True),
    Credential("root", "ETCD_ROOT_PASSWORD", ("etcd",), (Role.TOOLS,)),
    Credential(NOBODY, "BACKUP_KEY", ("repository",), (Role.BACKUP, Role.JOBS, Role.COPY)),
    Credential(PATRONI_USER, "ETCD_PATRONI_PASSWORD", ("etcd",), (Role.PG, Role.TOOLS)),
)


# Passwords of servers outside the cluster, and the one role that uses each.
LENT = dict.fromkeys(
    ("ALERT_MAIL_PASSWORD", "ALERT_WEBHOOK_PATH", "ALERT_WEBHOOK_TOKEN"), Role.ALERTS
) | {"BACKUP_S3_SECRET": Role.S3, "LDAP_BIND_PASSWORD": Role.PG}


def held_by(role: Role) -> frozenset[str]:
    """Return the secrets that the delivered files of a role hold in clear."""
    lent = (name for name, holder in LENT.items() if role is holder)
    return frozenset((*(c.secret for c in CREDENTIALS if role in c.holders), *lent))


# What cannot be changed by who does not know the old one, and what a new one would meet.
KEPT = {
    "ETCD_ROOT_PASSWORD": "etcd refuserait tout",
    "BACKUP_KEY": "le dépôt des sauvegardes ne s'ouvrirait plus",
}


@cache
def digest(settings: Settings, name: str) -> str:
    """Return what tells one value of a secret from another, and not what it is (scrypt)."""
    secret, salt = settings.secrets()[name].reveal(), settings.cluster_name
    # Not hashlib's: in FIPS mode, the system's OpenSSL has none.
    return Scrypt(salt.encode(), length=16, n=2**14, r=8, p=1).derive(secret.encode()).hex()


def internal_digest(secrets: Mapping[str, Secret]) -> str:
    """Return the SHA-256 (hexadecimal) of all secrets that cannot change node by node.

    Of all together, each of 20 letters at least: whoever reads the digest can try no single one.
    """
    total = hashlib.sha256()
    for credential in CREDENTIALS:
        if not credential.rolling:
            total.update(f"{credential.secret}={secrets[credential.secret].reveal()}\n".encode())
    return total.hexdigest()
