"""Parse, normalise and format PG_SETTINGS, the PostgreSQL settings that an operator chooses.

Any setting is allowed unless a guarantee of the cluster depends on it or it has its own variable.
They go to postgresql.base.conf, or to Patroni's dynamic configuration if Patroni requires it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

Chosen = tuple[tuple[str, str], ...]
MIB = 2**20

# Each pattern of setting names maps to the variable of .env that sets them.
VARIABLES = {
    "max_connections": "PG_MAX_CONNECTIONS",
    "shared_buffers": "PG_SHARED_BUFFERS_MB",
    "temp_file_limit": "PG_TEMP_FILES_MB",
    "archive_timeout": "BACKUP_ARCHIVE_SECONDS",
    "ssl_min_protocol_version": "CLIENT_TLS_MIN",
    "shared_preload_libraries": "PG_PRELOAD",
    "port": "PG_PORT",
    "cluster_name": "CLUSTER_NAME",
    "synchron(ous|ized)_standby_(names|slots)": "REMOTE_REPLICATION et SYNCHRONOUS_STRICT",
    r"pgaudit\..+": "TRACE_READS et TRACE_WRITES",
}
# Each pattern of setting names maps to the guarantee that another value would break.
REFUSED = {
    r"include(_dir|_if_exists)?|(config|hba|ident|external_pid)_file|data_directory"
    r"|allow_alter_system": "la configuration ne vient que des fichiers livrés",
    r"ssl(_\w+)?|password_encryption|scram_iterations|krb_server_keyfile|authentication_timeout"
    r"|listen_addresses|unix_socket_\w+|lo_compat_privileges": (
        "chaque connexion reste chiffrée, prouvée et tenue à ses droits"
    ),
    r"fsync|full_page_writes|synchronous_commit|wal_log_hints|data_sync_retry|zero_damaged_pages"
    r"|ignore_(checksum_failure|invalid_pages|system_indexes)|allow_system_table_mods": (
        "un commit acquitté pourrait se perdre, ou une corruption passer inaperçue"
    ),
    r"archive_\w+|restore_command": "les sauvegardes et le retour à un instant donné en dépendent",
    r"\w+_(preload|validator)_libraries|dynamic_library_path|jit_provider|recovery_end_command"
    r"|extension_(destdir|control_path)": "PostgreSQL n'exécute que le code livré avec le cluster",
    r"hot_standby|primary_(conninfo|slot_name)|recovery_(target\w*|min_apply_delay)"
    r"|wal_(sender_timeout|receiver_timeout|receiver_status_interval)|tcp_keepalives_\w+": (
        "la réplication et les délais de bascule en dépendent"
    ),
    # A promotion waits for the WAL summarizer, and fails if that needs a segment which is gone.
    "summarize_wal": "il peut empêcher la promotion d'un réplica, et pgBackRest s'en passe",
    r"(superuser_)?reserved_connections|track_activities|update_process_title"
    r"|(pre|post)_auth_delay": "le cluster doit toujours pouvoir entrer et surveiller les sessions",
    r"logging_collector|event_source|log_(destination|directory|filename|file_mode|rotation_\w+"
    r"|truncate_on_rotation|min_messages|error_verbosity|(dis)?connections|replication_commands"
    r"|timezone|hostname)": "la trace d'audit en dépend (sa durée : LOG_DAYS et LOG_MAX_MB)",
    r"log_(statement|min_error_statement|min_duration_sample|transaction_sample_rate)"
    r"|debug_print_\w+|pg_stat_statements\.track_utility": (
        "les mots de passe du cluster pourraient être écrits (voyez log_min_duration_statement)"
    ),
    r"search_path|role|session_authorization|default_transaction_read_only"
    r"|transaction_(isolation|read_only|deferrable)|client_encoding|intervalstyle|exit_on_error"
    r"|standard_conforming_strings|quote_all_identifiers": (
        "il changerait aussi les sessions du cluster ; donnez-le au rôle (ALTER ROLE … SET)"
    ),
    "session_replication_role": "il désactiverait les déclencheurs et les clés étrangères",
}
# These settings are allowed, except for the values that match the pattern.
REFUSED_VALUES = {
    "max_slot_wal_keep_size": ("-.*", "un réplica absent remplirait le disque du primaire"),
    "wal_level": ("minimal", "ni réplica ni sauvegarde continue avec ce niveau"),
    "default_transaction_isolation": (
        "serializable",
        "un réplica refuserait toute requête ; donnez-le à un rôle qui ne lit que le primaire",
    ),
    "datestyle": (
        ".*(sql|postgres|german).*",
        "le cluster lit les dates en ISO ; donnez un autre format au rôle (ALTER ROLE … SET)",
    ),
}

# Patroni takes these only from its dynamic configuration (ConfigHandler.CMDLINE_OPTIONS, 4.1.6).
# Each has the cluster's default and the minimum, in the unit of pg_settings.setting. Patroni
# silently ignores a lower value; nine nodes need ten senders and slots.
NUMBERS = {
    "max_wal_senders": (10, 10),
    "max_replication_slots": (10, 10),
    "max_worker_processes": (8, 2),
    "max_prepared_transactions": (0, 0),
    "max_locks_per_transaction": (1024, 32),
    "wal_keep_size": (256, 16),
}
# Likewise for enumerated settings: each spelling maps to its value, and the first is the default.
WORDS = {
    "wal_level": dict.fromkeys(("replica", "hot_standby", "archive"), "replica")
    | {"logical": "logical"},
    "track_commit_timestamp": dict.fromkeys(("off", "false", "no", "0"), "off")
    | dict.fromkeys(("on", "true", "yes", "1"), "on"),
}
# PostgreSQL's largest integer; Patroni would lower a larger one by itself.
LARGEST = 2**31 - 1

# A name, then a value between quotes (doubled inside, as in postgresql.conf), or a bare one.
PAIR = re.compile(
    r"""(?P<name>[A-Za-z_]\w*(?:\.[A-Za-z_]\w*)?)\s*=\s*
    (?:'(?P<single>(?:[^']|'')*)'|"(?P<double>[^"]*)"|(?P<bare>[^\s;='"][^;=]*?))
    \s*(?:;[\s;]*|\Z)""",
    re.VERBOSE | re.ASCII,
)
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")
# These settings take free text and are never normalised, nor are those of other extensions.
TEXT = re.compile(
    r"\w+_(name|tablespaces?|prefix|ident|slots|grant|config)|timezone\w*"
    r"|(?!pg_stat_statements\.)\w+\.\w+"
)
NUMBER = r"-?[0-9]+(?:\.[0-9]+)?"
QUANTITY = re.compile(r"(-?(?:[0-9]{1,3}(?:\s[0-9]{3})+|[0-9]+)(?:[.,][0-9]+)?)\s*([a-zµ]*)")
POSTGRESQL_QUANTITY = re.compile(rf"{NUMBER} *(B|kB|MB|GB|TB|us|ms|s|min|h|d)?")
# "1,000" may mean one or one thousand, and PostgreSQL would silently round it.
AMBIGUOUS = re.compile(r"[1-9][0-9]{0,2},[0-9]{3}")
# So may "1.000", which PostgreSQL reads as one (model/validation/doubts.py).
DOTTED = re.compile(r"([1-9][0-9]{0,2}\.[0-9]{3}) *([A-Za-z]*)")
BYTES = {"B": 1, "kB": 2**10, "MB": 2**20, "GB": 2**30, "TB": 2**40}
# This maps lower-case spellings to PostgreSQL's units (manual, 19.1.1).
UNITS = (
    {"": "", "b": "B", "o": "B", "µs": "us", "sec": "s", "mn": "min", "j": "d"}
    | {unit: unit for unit in ("us", "ms", "s", "min", "h", "d")}
    | {
        unit[0].lower() + end: unit
        for unit in ("kB", "MB", "GB", "TB")
        for end in ("", "b", "o", "ib", "io")
    }
)
# Settings in which a lone « m » stands for minutes.
DURATION = re.compile(r"\w*(time|timeout|delay|interval|duration|warning)(_\w+)?")
SWITCHES = {"oui": "on", "vrai": "on", "non": "off", "faux": "off"}


def parse(value: str) -> Chosen:
    """Return normalised names and values; raise ValueError, in French, for a refused one."""
    found: dict[str, str] = {}
    for name, wanted in parse_pairs(value):
        if reason := refusal(name):
            raise ValueError(f"« {name} » {reason}")
        pattern, reason = REFUSED_VALUES.get(name, ("", ""))
        if reason and re.fullmatch(pattern, wanted.strip(), re.IGNORECASE):
            raise ValueError(f"« {name}={wanted} » : {reason}")
        if name in found:
            raise ValueError(f"« {name} » est donné deux fois")
        found[name] = _for_patroni(name, wanted)
    return tuple(found.items())


def refusal(name: str) -> str:
    """Return the French reason why a setting may not be set; empty when it is allowed."""
    for pattern, variable in VARIABLES.items():
        if re.fullmatch(pattern, name):
            return f"se règle par {variable}"
    for pattern, reason in REFUSED.items():
        if re.fullmatch(pattern, name):
            return f"ne se règle pas ici : {reason}"
    return ""


def _for_patroni(name: str, value: str) -> str:
    """Normalise a value of Patroni's dynamic configuration; return any other unchanged."""
    if name in WORDS:
        if value.lower() not in WORDS[name]:
            known = " ou ".join(dict.fromkeys(WORDS[name].values()))
            raise ValueError(f"« {name}={value} » : attendu {known}")
        return WORDS[name][value.lower()]
    if name not in NUMBERS:
        return value
    least, sized = NUMBERS[name][1], name == "wal_keep_size"
    number = parse_size(value, MIB) // MIB if sized else int(value) if value.isdecimal() else -1
    if not least <= number <= LARGEST:
        wanted = f"une taille, {least}MB" if sized else f"un entier, {least}"
        raise ValueError(f"« {name}={value} » : attendu {wanted} au moins")
    return str(number)


def parse_pairs(text: str) -> Iterator[tuple[str, str]]:
    """Yield the names and values of a semicolon-separated list; raise ValueError, in French."""
    rest = re.sub(r"\A[\s;]+", "", text)
    while rest:
        found = PAIR.match(rest)
        if not found:
            raise ValueError(
                f"« {' '.join(rest.partition(';')[0].split())} » : attendu « nom=valeur », séparés "
                "par « ; », par exemple max_wal_size=8GB; timezone='Europe/Paris'"
            )
        name, rest = found["name"].lower(), rest[found.end() :]
        value = found["bare"] or found["double"] or (found["single"] or "").replace("''", "'")
        if CONTROL.search(value):
            raise ValueError(f"« {name} » : ni saut de ligne ni caractère de contrôle")
        yield name, value if TEXT.fullmatch(name) else _canonical(name, value.strip())


def readable_value(name: str, value: str) -> str:
    """Translate the value of a database's or a role's setting as in PG_SETTINGS.

    One that PostgreSQL already reads stays as typed, since the catalog keeps that very text.
    """
    if TEXT.fullmatch(name) or name == "search_path" or POSTGRESQL_QUANTITY.fullmatch(value):
        return value
    return _canonical(name, value)


def _canonical(name: str, value: str) -> str:
    quantity = QUANTITY.fullmatch(value.lower())
    if not quantity or quantity[2] not in UNITS:
        return SWITCHES.get(value.lower(), value)
    number, written_unit = quantity[1], quantity[2]
    if AMBIGUOUS.fullmatch(number):
        raise ValueError(_two_readings(name, value, number))
    unit = "min" if written_unit == "m" and DURATION.fullmatch(name) else UNITS[written_unit]
    return "".join(number.split()).replace(",", ".") + unit


def doubt(name: str, value: str) -> str:
    """Return, in French, why a number may not be read as it was meant; empty if it will."""
    found = None if TEXT.fullmatch(name) else DOTTED.fullmatch(value)
    return _two_readings(name, value, found[1]) if found else ""


def _two_readings(name: str, value: str, number: str) -> str:
    units, thousandths = re.split("[.,]", number)
    # Any other number of decimals than three is clear.
    decimals = thousandths[:2] if thousandths.endswith("0") else f"{thousandths}0"
    return f"« {name}={value} » : écrivez {units}{thousandths} ou {units}.{decimals}"


def format_pairs(chosen: Iterable[tuple[str, str]]) -> str:
    """Format names and values as the text that :func:`parse_pairs` reads back."""

    def word(value: str) -> str:
        return value if re.fullmatch(r"[\w./%-]+", value) else "'" + value.replace("'", "''") + "'"

    return "; ".join(f"{name}={word(value)}" for name, value in chosen)


def is_number(value: str) -> bool:
    """Tell whether a value is a decimal number without a unit."""
    return bool(re.fullmatch(NUMBER, value))


def parse_size(value: str, unit: int) -> int:
    """Return a size in bytes, negative if it is invalid; a bare number counts in ``unit``."""
    found = re.fullmatch(rf"({NUMBER})({'|'.join(BYTES)})?", value)
    return int(min(float(found[1]) * BYTES.get(found[2], unit), 2**63)) if found else -1
