"""Controls on each PostgreSQL node's effective settings, resource limits, files and version."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Callable, Iterator, Mapping

import yaml

from citadelle.audit.control import Control, Finding
from citadelle.audit.inspection import versions
from citadelle.audit.reads import (
    conclude,
    inside,
    inside_command,
    on_each,
    parameters,
    parameters_command,
    sql,
    sql_command,
)
from citadelle.deploy import render
from citadelle.model.cluster import Cluster
from citadelle.model.network import listeners
from citadelle.model.settings import ALWAYS_PRELOADED, preload
from citadelle.model.topology.roles import UID, Role
from citadelle.observe.operations import upgrade_state
from citadelle.shared.log_paths import POSTGRESQL_LOG

Check = Callable[[Cluster], Finding]
CIS = "CIS PostgreSQL 17 v1.1.0, "
KEYS = "/etc/citadelle/tls"
# This is PostgreSQL's default, and the minimum that RFC 7677 recommends.
SCRAM_ITERATIONS = 4096

TLS = {"ssl": "on", "ssl_min_protocol_version": "TLSv1.3", "ssl_ciphers": listeners.TLS12_CIPHERS}
FILES = {
    "ssl_cert_file": f"{KEYS}/pg-server.crt",
    "ssl_key_file": f"{KEYS}/pg-server.key",
    "ssl_ca_file": f"{KEYS}/ca-pg-client.crt",
    "hba_file": "/etc/citadelle/pg_hba.conf",
    "ident_file": "/etc/citadelle/pg_ident.conf",
}
# These settings make PostgreSQL run a command or load a library, so each must have this value.
COMMANDS = {
    "archive_library": "",
    "archive_cleanup_command": "",
    "restore_command": "/usr/local/lib/citadelle/monitor/fetch-wal %f %p || exit 1",
    "recovery_end_command": "",
    "ssl_passphrase_command": "",
    "shared_preload_libraries": ",".join(ALWAYS_PRELOADED),
    "session_preload_libraries": "",
    "local_preload_libraries": "",
    "dynamic_library_path": "$libdir",
}
CONNECTIONS = {"log_connections": "on", "log_disconnections": "on"}
# The log has one JSON object per line, with the user, the client, the time and the source file.
LOG_FORMAT = {
    "logging_collector": "on",
    "log_destination": "jsonlog",
    "log_directory": POSTGRESQL_LOG,
    "log_error_verbosity": "verbose",
}
QUIET = {
    "log_statement": "none",
    "log_min_error_statement": "panic",
    "debug_print_parse": "off",
    "debug_print_rewritten": "off",
    "debug_print_plan": "off",
    "log_hostname": "off",
    "log_timezone": "UTC",
}
# These settings write statements or their parameters to the log; these values turn that off.
STATEMENT_LOGGING = {"log_min_duration_statement": "-1", "log_parameter_max_length_on_error": "0"}
# A plan comes with its statement's text, and its conditions show the values of parameters.
PLAN_LOGGING = {"auto_explain.log_min_duration": "-1"}
DURABILITY = {
    "fsync": "on",
    "full_page_writes": "on",
    "synchronous_commit": "on",
    "data_checksums": "on",
    "zero_damaged_pages": "off",
    "ignore_checksum_failure": "off",
}
# This finds statements whose text may hold a secret. Each node has its own statistics.
SENSITIVE_STATEMENTS = """
SELECT DISTINCT upper(substring(query, '(?i)(?:create|alter)\\s+(?:role|user|subscription)'))
FROM public.pg_stat_statements
WHERE query ~* '^\\s*(create|alter)\\s+(role|user|subscription)';
"""

# search_path is left out because the audit's own session sets it.
NOT_PINNED = """
SELECT name || ' : ' || source FROM pg_settings
WHERE source NOT IN ('command line', 'override')
    AND name NOT IN ('search_path', 'pgaudit.log') AND name = ANY ('{%s}');
"""
IDLE_XACT = "idle_in_transaction_session_timeout"
GOVERNOR = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'governor';"
# This prints how much a PostgreSQL process may allocate (getrlimit(2), RLIMIT_DATA).
READ_DATA_LIMIT = (
    'grep "^Max data size" "/proc/$(head -n 1 /var/lib/citadelle/pgdata/postmaster.pid)/limits"'
)


def _expect(wanted: Mapping[str, str]) -> Check:
    """Return a check that every node runs with these values."""

    def check(cluster: Cluster) -> Finding:
        def faults(node: str) -> Iterator[str]:
            for name, value in wanted.items():
                found = parameters(cluster, node).get(name, "absent")
                if found != value:
                    yield f"{name} = « {found} » (attendu : « {value} »)"

        good = ", ".join(f"{name} = « {value} »" for name, value in wanted.items())
        return conclude(on_each(cluster.pg, faults), good, parameters_command(cluster, wanted))

    return check


def _tls(cluster: Cluster) -> Finding:
    minimum = f"TLSv{cluster.settings.client_tls_min}"
    return _expect(TLS | {"ssl_min_protocol_version": minimum})(cluster)


def _commands(cluster: Cluster) -> Finding:
    """Check the commands and libraries, allowing those that .env preloads."""
    libraries = preload.on_nodes(cluster.settings)
    return _expect(COMMANDS | {"shared_preload_libraries": libraries})(cluster)


def _statement_logging(cluster: Cluster) -> Finding:
    """Check that statements are logged only if PG_SETTINGS asks, and report that choice."""
    chosen = dict(cluster.settings.pg_settings)
    off = STATEMENT_LOGGING | (PLAN_LOGGING if "auto_explain" in cluster.settings.preloaded else {})
    found = _expect(QUIET | {n: v for n, v in off.items() if n not in chosen})(cluster)
    if enabled := [f"{n} = {chosen[n]}" for n, v in off.items() if chosen.get(n, v) != v]:
        choice = f"Choix de PG_SETTINGS, des données vont au journal : {', '.join(enabled)}"
        return dataclasses.replace(found, seen=f"{choice}\n{found.seen}")
    return found


def _key_files(cluster: Cluster) -> Finding:
    owner = str(UID[Role.PG])
    argv = ("find", KEYS, "-name", "*.key", "-printf", "%m %U %p\\n")

    def faults(node: str) -> Iterator[str]:
        files = inside(cluster, node, *argv).splitlines()
        if not files:
            yield "aucune clé trouvée"
        for row in files:
            if not row.startswith(f"400 {owner} "):
                yield f"{row} (attendu : 400 {owner})"
        if parameters(cluster, node)["data_directory"].startswith(KEYS):
            yield "clés dans le répertoire des données"

    good = "toutes les clés : mode 400, compte postgres, hors du répertoire des données"
    return conclude(
        on_each(cluster.pg, faults), good, inside_command(cluster, cluster.pg[0], *argv)
    )


def _scram(cluster: Cluster) -> Finding:
    def faults(node: str) -> Iterator[str]:
        found = parameters(cluster, node)
        if found["password_encryption"] != "scram-sha-256":  # noqa: S105  # a method, not a secret
            yield f"password_encryption = {found['password_encryption']}"
        if int(found["scram_iterations"]) < SCRAM_ITERATIONS:
            yield f"scram_iterations = {found['scram_iterations']}"

    names = ("password_encryption", "scram_iterations")
    good = f"scram-sha-256, au moins {SCRAM_ITERATIONS} tours"
    return conclude(on_each(cluster.pg, faults), good, parameters_command(cluster, names))


def _listening(cluster: Cluster) -> Finding:
    def faults(node: str) -> Iterator[str]:
        found = parameters(cluster, node)
        wanted = f"127.0.0.1,{cluster.topology.address(node, 'pg')}"
        if found["listen_addresses"] != wanted:
            yield f"écoute sur {found['listen_addresses']} (attendu : {wanted})"
        if found["unix_socket_permissions"] != "0700":
            yield f"socket en mode {found['unix_socket_permissions']}"

    names = ("listen_addresses", "unix_socket_permissions")
    good = "boucle locale et adresse du pod ; socket en mode 0700"
    return conclude(on_each(cluster.pg, faults), good, parameters_command(cluster, names))


def _no_alter_system(cluster: Cluster) -> Finding:
    query = (
        "SELECT coalesce(name, '?') || ' ' || coalesce(error, 'fixé par ALTER SYSTEM') "
        "FROM pg_file_settings WHERE error IS NOT NULL OR sourcefile LIKE '%auto.conf';"
    )

    def faults(node: str) -> Iterator[str]:
        if parameters(cluster, node)["allow_alter_system"] != "off":
            yield "ALTER SYSTEM est permis"
        yield from sql(cluster, node, query)

    good = "ALTER SYSTEM refusé, postgresql.auto.conf sans effet, aucune ligne en erreur"
    return conclude(on_each(cluster.pg, faults), good, sql_command(cluster, cluster.pg[0], query))


def _timeouts(cluster: Cluster) -> Finding:
    names = ("authentication_timeout", "wal_receiver_timeout")

    def faults(node: str) -> Iterator[str]:
        found = parameters(cluster, node)
        # In seconds. The default of one minute lets unauthenticated connections pile up.
        if int(found["authentication_timeout"]) > 10:  # noqa: PLR2004  # config/patroni
            yield f"authentication_timeout = {found['authentication_timeout']} s"
        if found["wal_receiver_timeout"] == "0":
            yield "wal_receiver_timeout désactivé"

    good = "une connexion sans preuve est coupée en 10 s, un flux de réplication muet aussi"
    return conclude(on_each(cluster.pg, faults), good, parameters_command(cluster, names))


def _version(cluster: Cluster) -> Finding:
    def faults(node: str) -> Iterator[str]:
        if reason := upgrade_state.flawed(versions.reported(cluster, "PostgreSQL")[node]):
            yield reason

    good = f"PostgreSQL {versions.reported(cluster, 'PostgreSQL')[cluster.pg[0]]}"
    return conclude(
        on_each(cluster.pg, faults),
        good,
        sql_command(cluster, cluster.pg[0], "SELECT version()"),
    )


def _statements(cluster: Cluster) -> Finding:
    name = "pg_stat_statements.track_utility"

    def faults(node: str) -> Iterator[str]:
        if parameters(cluster, node).get(name) != "off":
            yield f"{name} n'est pas « off »"
        for statement in sql(cluster, node, SENSITIVE_STATEMENTS):
            yield f"texte d'un {statement} (SELECT pg_stat_statements_reset() l'oublie)"

    good = "la supervision n'y lit ni mot de passe ni empreinte"
    command = sql_command(cluster, cluster.pg[0], " ".join(SENSITIVE_STATEMENTS.split()))
    return conclude(on_each(cluster.pg, faults), good, command)


def _data_directory(cluster: Cluster) -> Finding:
    path = parameters(cluster, cluster.pg[0])["data_directory"]
    argv = ("stat", "--format=%a %u", path)

    def faults(node: str) -> Iterator[str]:
        found = inside(cluster, node, *argv).strip()
        # The group may read: its only other member is the backup agent.
        if found != f"750 {UID[Role.PG]}":
            yield f"{path} : mode et compte {found} (attendu : 750 {UID[Role.PG]})"

    command = inside_command(cluster, cluster.pg[0], *argv)
    return conclude(on_each(cluster.pg, faults), f"{path} : mode 750, compte postgres", command)


CONTROLS = (
    Control("PG-10", "TLS actif, à la version de .env", (CIS + "6.8", CIS + "6.9"), _tls),
    Control("PG-11", "Clés, pg_hba et pg_ident hors des données", (), _expect(FILES)),
    Control(
        "PG-12", "Clés illisibles aux autres comptes", ("Manuel PostgreSQL 17, 18.9",), _key_files
    ),
    Control("PG-13", "Mots de passe en SCRAM", ("Manuel PostgreSQL 17, 20.5",), _scram),
    Control("PG-14", "Écoute bornée au pod, socket privée", (CIS + "5.2",), _listening),
    Control("PG-15", "Configuration non modifiable par SQL", (), _no_alter_system),
    Control("PG-16", "Aucune commande ni bibliothèque imposée", (), _commands),
    Control(
        "PG-17",
        "Connexions et déconnexions tracées",
        (CIS + "3.1.20", CIS + "3.1.21"),
        _expect(CONNECTIONS),
    ),
    Control(
        "PG-18",
        "Le journal dit qui, d'où, quand",
        (CIS + "3.1.3", CIS + "3.1.24"),
        _expect(LOG_FORMAT),
    ),
    Control(
        "PG-20",
        "Réplication tracée",
        (CIS + "7.2",),
        _expect({"log_replication_commands": "on"}),
    ),
    Control(
        "PG-21",
        "Ni secret ni superflu dans le journal, heure UTC",
        tuple(CIS + f"3.1.{item}" for item in (16, 17, 18, 23, 26)),
        _statement_logging,
    ),
    Control(
        "PG-22",
        "Rien n'affaiblit la durabilité",
        ("Manuel PostgreSQL 17, 28",),
        _expect(DURABILITY),
    ),
    Control("PG-23", "Délais d'authentification et de réplication", (), _timeouts),
    Control("PG-24", "Version corrigée de PostgreSQL", (CIS + "1.5",), _version),
    Control(
        "PG-25", "Répertoire des données privé", ("Manuel PostgreSQL 17, 18.2",), _data_directory
    ),
    Control("PG-26", "Aucun secret dans les statistiques des requêtes", (), _statements),
)


def _command_line(cluster: Cluster) -> Finding:
    [container] = [c for c in cluster.topology.containers if c.name == cluster.pg[0]]
    text = render.files(cluster.topology, container, "")["patroni.yml"]
    names = yaml.safe_load(text)["postgresql"]["parameters"]
    query = NOT_PINNED % ",".join(names)
    faults = on_each(cluster.pg, lambda node: sql(cluster, node, query))
    good = f"{len(names)} réglages fixés sur la ligne de commande, que n'emporte aucun fichier"
    return conclude(faults, good, sql_command(cluster, cluster.pg[0], query))


def _memory(cluster: Cluster) -> Finding:
    argv = ("sh", "-c", READ_DATA_LIMIT)

    def faults(node: str) -> Iterator[str]:
        if "unlimited" in (found := inside(cluster, node, *argv)):
            yield f"mémoire d'une session non bornée ({' '.join(found.split())})"
        if sql(cluster, node, GOVERNOR) != ("1",):
            yield "personne ne surveille mémoire et verrous (docker/postgres/governor.py)"

    good = "chaque session est bornée, et leur somme surveillée"
    return conclude(
        on_each(cluster.pg, faults), good, inside_command(cluster, cluster.pg[0], *argv)
    )


def _disk_and_connections(cluster: Cluster) -> Finding:
    unbounded = {
        "temp_file_limit": "-1",
        "max_slot_wal_keep_size": "-1",
        IDLE_XACT: "0",
        "reserved_connections": "0",
    }
    good = "fichiers temporaires, WAL retenu, transactions oubliées et connexions ont une borne"
    if re.fullmatch(r"0[a-z]*", dict(cluster.settings.pg_settings).get(IDLE_XACT, "")):
        del unbounded[IDLE_XACT]
        good = (
            f"Choix de PG_SETTINGS, une transaction oubliée n'est jamais coupée : {IDLE_XACT} = 0\n"
            "fichiers temporaires, WAL retenu et connexions ont une borne"
        )

    def faults(node: str) -> Iterator[str]:
        found = parameters(cluster, node)
        yield from (f"{n} = {v} : sans borne" for n, v in unbounded.items() if found[n] == v)

    return conclude(on_each(cluster.pg, faults), good, parameters_command(cluster, unbounded))


RESOURCE_CONTROLS = (
    Control("PG-40", "Réglages fixés au démarrage", ("Manuel PostgreSQL 17, 19.1",), _command_line),
    Control("PG-41", "Mémoire et verrous : une session ne prend pas tout", (), _memory),
    Control(
        "PG-42", "Disque et connexions : une session ne prend pas tout", (), _disk_and_connections
    ),
)
