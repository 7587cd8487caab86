"""Cross-check the variables of ``.env``: ports, secrets, users, timers and limits.

Each rule yields French messages about settings that are valid individually but conflict.
"""

from __future__ import annotations

import itertools
import re
from collections import Counter
from collections.abc import Iterator, Mapping

from citadelle.model.parsing.network_variables import is_loopback
from citadelle.model.parsing.quoting import ENTRIES
from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX, WORKLOAD_DATABASES
from citadelle.model.settings import tuning
from citadelle.model.settings.fields import ALERT_SERVERS, KINDS, Settings

# A session that has read the whole catalog takes the first amount (5.6 MiB measured); the second is
# left for Patroni and for the shared memory of parallel queries. Both are in MiB.
SESSION_MB, BESIDE_MB = 6, 512

# These variables name the site's own servers, which containers call.
OUTSIDE = (
    "SYSLOG_ADDRESS",
    "ALERT_MAIL_ADDRESS",
    "ALERT_WEBHOOK_ADDRESS",
    "ALERT_HEARTBEAT_ADDRESS",
    "LDAP_ADDRESS",
    "BACKUP_COPY_ADDRESS",
    "BACKUP_S3_ADDRESS",
    "IMPORT_ADDRESS",
)


def _group(s: Settings, kind: str) -> dict[str, object]:
    """Return the values of one kind by variable name."""
    return {name: getattr(s, name.lower()) for name, known in KINDS.items() if known == kind}


def _duplicates(group: Mapping[str, object]) -> Iterator[tuple[object, str]]:
    """Yield each value that occurs more than once, with the variables that hold it."""
    rows = [
        (name, value)
        for name, found in group.items()
        for value in (found if isinstance(found, tuple) else (found,))
    ]
    for value, count in Counter(value for _, value in rows).items():
        if count > 1:
            yield value, ", ".join(name for name, other in rows if other == value)


def _ports_are_distinct(s: Settings) -> Iterator[str]:
    for place in ("hôte", "pod", "etcd", "haproxy", "pgbouncer", "backup"):
        for value, names in _duplicates(_group(s, f"port/{place}")):
            yield f"le port {value} sert deux fois ({names}), même adresse : {place}"


def _secrets_are_distinct(s: Settings) -> Iterator[str]:
    for _, names in _duplicates(_group(s, "secret")):
        yield f"le même secret sert deux fois ({names}) : un secret par usage"


def _users_are_distinct(s: Settings) -> Iterator[str]:
    for value, names in _duplicates(_group(s, "user")):
        yield f"l'utilisateur « {value} » sert deux fois ({names}) : un utilisateur par rôle"


def _patroni_timers_fit(s: Settings) -> Iterator[str]:
    """Patroni lowers its timers silently unless loop_wait + 2*retry_timeout <= ttl."""
    needed = s.patroni_loop_wait + 2 * s.patroni_retry_timeout
    if needed > s.patroni_ttl:
        yield (
            f"PATRONI_LOOP_WAIT + 2 × PATRONI_RETRY_TIMEOUT = {needed} s dépasse "
            f"PATRONI_TTL = {s.patroni_ttl} s"
        )


def _certificates_are_renewed_in_time(s: Settings) -> Iterator[str]:
    if s.cert_renew_days >= s.cert_days:
        yield (
            f"CERT_RENEW_DAYS = {s.cert_renew_days} doit être inférieur à CERT_DAYS = {s.cert_days}"
        )
    if s.ca_days < 2 * s.cert_days:
        yield f"CA_DAYS = {s.ca_days} doit valoir au moins deux fois CERT_DAYS = {s.cert_days}"


def _hba_lines_name_no_internal_role(s: Settings) -> Iterator[str]:
    """Refuse rules for internal roles: the built-in rules come first, so they would mislead."""
    internal = {
        value: name
        for name, value in _group(s, "user").items()
        if name not in ("APP_USER", "MONITORING_USER")
    }
    for line in s.pg_hba_extra:
        for role in line.split(" ")[2].split(","):
            if variable := internal.get(role.removeprefix("+")):
                yield f"PG_HBA_EXTRA : « {line} » vise {variable}, rôle interne au cluster"


def _one_address_leaves_slots(s: Settings) -> Iterator[str]:
    """One client address must not be able to take all of a PgBouncer's client slots."""
    if s.pgbouncer_clients_per_address >= s.pgbouncer_max_clients:
        yield (
            f"PGBOUNCER_CLIENTS_PER_ADDRESS = {s.pgbouncer_clients_per_address} doit être "
            f"inférieur à PGBOUNCER_MAX_CLIENTS = {s.pgbouncer_max_clients} : une seule adresse "
            "prendrait toutes les places"
        )


def _sessions_leave_transactions(s: Settings) -> Iterator[str]:
    """Session connections are part of the pool, and must leave some for transactions."""
    if s.pgbouncer_sessions >= s.pgbouncer_pool_size:
        yield (
            f"PGBOUNCER_SESSIONS = {s.pgbouncer_sessions} doit être inférieur à "
            f"PGBOUNCER_POOL_SIZE = {s.pgbouncer_pool_size}, dont il fait partie"
        )


def _database_names_are_distinct(s: Settings) -> Iterator[str]:
    """Refuse name clashes: each database has a role of its name, and three PgBouncer entries."""
    users, more = _group(s, "user").values(), s.extra_databases
    others = {
        f"{role}{suffix}"
        for role in (s.app_user, *more)
        for suffix in (SECOND_SUFFIX, READER_SUFFIX)
    }
    for name in others & {*users, *more}:
        yield f"« {name} » est le nom d'un autre compte d'une base (« invoke db.password »)"
    shown = Counter(f"{name}{suffix}" for name in (s.app_database, *more) for suffix in ENTRIES)
    for name in dict.fromkeys(more):
        ours = name in users or (name.startswith("citadelle_") and name not in WORKLOAD_DATABASES)
        if ours or any(shown[f"{name}{suffix}"] > 1 for suffix in ENTRIES):
            yield f"EXTRA_DATABASES : « {name} » est déjà le nom d'un rôle ou d'une base"


def memory_needed(s: Settings) -> int:
    """Return the smallest PG_MEMORY_MB that fits the other variables."""
    return s.pg_shared_buffers_mb + SESSION_MB * s.pg_max_connections + BESIDE_MB + _added_mb(s)


def _added_mb(s: Settings) -> int:
    return SESSION_MB * tuning.more_workers(s) + tuning.more_shared_mb(s)


def _memory_holds_all_sessions(s: Settings) -> Iterator[str]:
    """Ordinary sessions must stay well below the limit at which the largest one is terminated."""
    if (needed := memory_needed(s)) > s.pg_memory_mb:
        added = f", plus {_added_mb(s)} Mio pour PG_SETTINGS (verrous, processus, caches)"
        yield (
            f"PG_MEMORY_MB = {s.pg_memory_mb} ne suffit pas à PG_MAX_CONNECTIONS = "
            f"{s.pg_max_connections} et PG_SHARED_BUFFERS_MB = {s.pg_shared_buffers_mb}"
            f"{added if _added_mb(s) else ''} : il en faut {needed}"
        )


def _servers_are_fully_configured(s: Settings) -> Iterator[str]:
    """An address without its other variables would silently send nothing."""
    servers = {
        "ALERT_MAIL": (s.alert_mail_address, ("NAME", "FROM", "TO")),
        "ALERT_WEBHOOK": (s.alert_webhook_address, ("NAME",)),
        "ALERT_HEARTBEAT": (s.alert_heartbeat_address, ("NAME",)),
        "BACKUP_S3": (s.backup_s3_address, ("NAME", "CA", "REGION", "BUCKET", "KEY", "SECRET")),
    }
    for prefix, (address, needed) in servers.items():
        for name in needed if address else ():
            named = name == "NAME" and s.certificate_name(prefix.lower())
            if not (named or getattr(s, f"{prefix}_{name}".lower())):
                yield f"{prefix}_ADDRESS est défini, {prefix}_{name} est vide"


def _outside_servers_are_outside(s: Settings) -> Iterator[str]:
    for name in OUTSIDE:
        address = getattr(s, name.lower())
        if is_loopback(address):
            yield f"{name} = {address} : pour le conteneur qui appelle, c'est lui-même"


def _s3_secret_is_one_word(s: Settings) -> Iterator[str]:
    if s.backup_s3_secret and not re.fullmatch(r"[!#-_a-~]+", s.backup_s3_secret.reveal()):
        yield "BACKUP_S3_SECRET : ASCII seulement, sans espace, guillemet ni accent grave"


def _mail_is_complete(s: Settings) -> Iterator[str]:
    """Refuse mail settings that the relay or Alertmanager would reject at every alert."""
    if len(s.alert_mail_from) > 1:
        yield "ALERT_MAIL_FROM : une seule adresse"
    if s.alert_mail_user and s.alert_mail_password is None:
        yield "ALERT_MAIL_USER est défini, ALERT_MAIL_PASSWORD est vide"


def _alert_servers_have_their_own_names(s: Settings) -> Iterator[str]:
    """Alertmanager calls each server by the name of its certificate."""
    addresses = {prefix: getattr(s, f"{prefix}_address") for prefix in ALERT_SERVERS}
    configured = [prefix for prefix in ALERT_SERVERS if addresses[prefix]]
    for first, second in itertools.combinations(configured, 2):
        name = s.certificate_name(first)
        if addresses[first] != addresses[second] and name == s.certificate_name(second):
            yield f"{first.upper()}_NAME et {second.upper()}_NAME = {name} : un nom, deux adresses"


def _credcheck_lets_roles_be_created(s: Settings) -> Iterator[str]:
    """With these settings, credcheck refuses a CREATE ROLE that has no VALID UNTIL."""
    for name, value in s.pg_settings if "credcheck" in s.preloaded else ():
        if re.fullmatch(r"credcheck\.password_valid_(until|max)", name) and value != "0":
            yield f"PG_SETTINGS : {name} refuserait les rôles du cluster, qui n'expirent pas"


def _pgdg_is_chosen(s: Settings) -> Iterator[str]:
    """A mirror that is named but not chosen would silently leave Debian's packages."""
    for name in ("PGDG_MIRROR", "PGDG_KEY") if s.pg_packages != "pgdg" else ():
        if getattr(s, name.lower()):
            yield f"{name} ne sert qu'avec PG_PACKAGES=pgdg : écrivez cette ligne, ou videz {name}"


RULES = (
    _ports_are_distinct,
    _secrets_are_distinct,
    _users_are_distinct,
    _patroni_timers_fit,
    _certificates_are_renewed_in_time,
    _hba_lines_name_no_internal_role,
    _one_address_leaves_slots,
    _sessions_leave_transactions,
    _database_names_are_distinct,
    _memory_holds_all_sessions,
    _servers_are_fully_configured,
    _outside_servers_are_outside,
    _mail_is_complete,
    _alert_servers_have_their_own_names,
    _s3_secret_is_one_word,
    _credcheck_lets_roles_be_created,
    _pgdg_is_chosen,
)
