"""List what each secret of ``.env`` gives access to, and which roles may hold it in clear.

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
from citadelle.model.topology.inventory import kind_of
from citadelle.model.topology.roles import Container, Role

# Patroni logs in to etcd as this user, whose rights are limited to the cluster's prefix.
PATRONI_USER = "patroni"
# A key has no user.
NO_USER = "–"
# The backup agents use this PostgreSQL role; it has no password and logs in only by their socket.
BACKUP_ROLE = "citadelle_backup"
# With a node's name appended, this is the group whose members that node refuses.
REFUSED_GROUP = "citadelle_refuses_par_"
# These are all the listeners that check a password; most also check a certificate.
PASSWORD_LISTENERS = {
    "postgresql-loopback": "PostgreSQL, superutilisateur, boucle locale du pod",
    "postgresql-replication": "PostgreSQL, réplication entre pods",
    "postgresql-rewind": "PostgreSQL, pg_rewind entre pods (base postgres)",
    "postgresql-lookup": "PostgreSQL, recherche des hashs par PgBouncer",
    "postgresql-application": "PostgreSQL, bases applicatives (5000, 5001, PgBouncer)",
    "pooler": "PgBouncer, bases applicatives",
    "console": "PgBouncer, console d'administration",
    "statistics": "PgBouncer, statistiques de la console",
    "rest": "API REST de Patroni, ce qui modifie l'état",
    "admin": "page d'administration de HAProxy",
    "watch": "page de supervision, et API de Prometheus derrière elle",
    "etcd": "etcd, port des clients",
    "repository": "dépôt des sauvegardes, chiffré",
}


@dataclass(frozen=True)
class Credential:
    """A secret, with its user, the PASSWORD_LISTENERS that accept it, and its holders.

    ``user`` is a variable of ``.env``, or the name itself where etcd (``root``) or Patroni's
    configuration (``patroni``) fixes it. ``holders`` are the only roles whose delivered files may
    hold the secret in clear; with a ``node_kind``, only on the nodes of that kind. A ``rolling``
    secret may change node by node, because machines do not authenticate to each other with it.
    """

    user: str
    secret: str
    listeners: tuple[str, ...]
    holders: tuple[Role, ...]
    rolling: bool = False
    node_kind: str | None = None

    def is_held_by(self, container: Container) -> bool:
        """Tell whether a container's delivered files hold the secret in clear."""
        return container.role in self.holders and self.node_kind in (None, kind_of(container.node))


CREDENTIALS = (
    Credential("POSTGRES_USER", "POSTGRES_PASSWORD", ("postgresql-loopback",), (Role.PG,)),
    Credential("REPLICATOR_USER", "REPLICATOR_PASSWORD", ("postgresql-replication",), (Role.PG,)),
    Credential("REWIND_USER", "REWIND_PASSWORD", ("postgresql-rewind",), (Role.PG,)),
    # `invoke bench` and the operator's psql use it; the servers only have its SCRAM verifier.
    Credential(
        "APP_USER",
        "APP_PASSWORD",
        ("postgresql-application", "pooler"),
        (Role.TOOLS,),
        rolling=True,
    ),
    Credential(
        "MONITORING_USER",
        "MONITORING_PASSWORD",
        ("postgresql-application", "pooler"),
        (Role.METRICS,),
        rolling=True,
        node_kind="pg",
    ),
    Credential(
        "PGBOUNCER_AUTH_USER",
        "PGBOUNCER_AUTH_PASSWORD",
        ("postgresql-lookup",),
        (Role.PGBOUNCER,),
    ),
    Credential("PGBOUNCER_ADMIN_USER", "PGBOUNCER_ADMIN_PASSWORD", ("console",), (Role.PGBOUNCER,)),
    Credential(
        "PGBOUNCER_STATS_USER",
        "PGBOUNCER_STATS_PASSWORD",
        ("statistics",),
        (Role.PGBOUNCER, Role.METRICS),
        rolling=True,
        node_kind="pgbouncer",
    ),
    Credential("PATRONI_REST_USER", "PATRONI_REST_PASSWORD", ("rest",), (Role.PG, Role.TOOLS)),
    # Hashed in haproxy.cfg.
    Credential("HAPROXY_ADMIN_USER", "HAPROXY_ADMIN_PASSWORD", ("admin",), (), rolling=True),
    # Hashed in web.yml.
    Credential("WATCH_USER", "WATCH_PASSWORD", ("watch",), (), rolling=True),
    Credential("root", "ETCD_ROOT_PASSWORD", ("etcd",), (Role.TOOLS,)),
    Credential(NO_USER, "BACKUP_KEY", ("repository",), (Role.BACKUP, Role.JOBS, Role.COPY)),
    Credential(PATRONI_USER, "ETCD_PATRONI_PASSWORD", ("etcd",), (Role.PG, Role.TOOLS)),
)


# Passwords of servers outside the cluster, and the one role that uses each.
EXTERNAL_SECRETS = dict.fromkeys(
    ("ALERT_MAIL_PASSWORD", "ALERT_WEBHOOK_PATH", "ALERT_WEBHOOK_TOKEN", "ALERT_HEARTBEAT_PATH"),
    Role.ALERTS,
) | {"BACKUP_S3_SECRET": Role.S3, "LDAP_BIND_PASSWORD": Role.PG}


def held_by(container: Container) -> frozenset[str]:
    """Return the secrets that the delivered files of a container hold in clear."""
    lent = (name for name, holder in EXTERNAL_SECRETS.items() if container.role is holder)
    return frozenset((*(c.secret for c in CREDENTIALS if c.is_held_by(container)), *lent))


# These secrets cannot be changed without the old value; each has what a new one would break.
IRREPLACEABLE = {
    "ETCD_ROOT_PASSWORD": "etcd refuserait tout",
    "BACKUP_KEY": "le dépôt des sauvegardes ne s'ouvrirait plus (« invoke rotate --backup-key »)",
}


def digest(settings: Settings, name: str) -> str:
    """Return a scrypt digest that detects a change of a secret without revealing it."""
    return salted(settings.secrets()[name].reveal(), settings.cluster_name)


def recorded_stanza(settings: Settings, recorded: Mapping[str, str]) -> str | None:
    """Return the stanza of the backup key that a compose.env records, if .env has that key."""
    keys = settings.backup_keys.items()
    stanzas = {salted(key.reveal(), settings.cluster_name): name for name, key in keys}
    return stanzas.get(recorded.get("BACKUP_KEY", ""))


@cache
def salted(secret: str, salt: str) -> str:
    """Return the digest of a secret for the cluster named ``salt``."""
    # hashlib's scrypt is avoided because the system's OpenSSL lacks it in FIPS mode.
    return Scrypt(salt.encode(), length=16, n=2**14, r=8, p=1).derive(secret.encode()).hex()


def internal_digest(secrets: Mapping[str, Secret]) -> str:
    """Return the SHA-256 (hexadecimal) of all secrets that cannot change node by node.

    They are hashed together and each has 20 characters or more, so none can be guessed alone.
    """
    total = hashlib.sha256()
    for credential in CREDENTIALS:
        if not credential.rolling:
            total.update(f"{credential.secret}={secrets[credential.secret].reveal()}\n".encode())
    return total.hexdigest()
