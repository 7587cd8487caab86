"""Test that the audit detects each weakened PostgreSQL setting."""

from __future__ import annotations

import pytest

from citadelle.audit import reads
from citadelle.audit.controls import parameters, roles
from citadelle.databases.every_database import LIST, Answers
from citadelle.model.cluster import Cluster
from tests.laboratory import PG
from tests.unit import factory

TOPOLOGY = factory.topology()
COMMON = {
    **parameters.TLS,
    **parameters.FILES,
    **parameters.COMMANDS,
    **parameters.CONNECTIONS,
    **parameters.LOG_FORMAT,
    **parameters.QUIET,
    **parameters.STATEMENT_LOGGING,
    **parameters.DURABILITY,
    "log_replication_commands": "on",
    "pg_stat_statements.track_utility": "off",
    "password_encryption": "scram-sha-256",
    "scram_iterations": "4096",
    "unix_socket_permissions": "0700",
    "allow_alter_system": "off",
    "authentication_timeout": "10",
    "wal_receiver_timeout": "10000",
    "server_version": "17.12 (Debian 17.12-0+deb13u1)",
    "data_directory": "/var/lib/citadelle/pgdata",
}


KEYS = "400 902 /etc/citadelle/tls/pg-server.key\n400 902 /etc/citadelle/tls/rewind.key\n"
DIRECTORY = "750 902\n"


def failing(
    monkeypatch: pytest.MonkeyPatch,
    node: str = "",
    *,
    keys: str = KEYS,
    directory: str = DIRECTORY,
    alter_system: str = "",
    remembered: str = "",
    **changes: str,
) -> set[str]:
    """Return the controls that fail when one node runs with other values, or other files."""

    def sql(_cluster: Cluster, asked: str, query: str, _database: str = "") -> tuple[str, ...]:
        listening = {"listen_addresses": f"127.0.0.1,{TOPOLOGY.address(asked, 'pg')}"}
        found = COMMON | listening | (changes if asked == node else {})
        if "pg_file_settings" in query:
            return (alter_system,) if alter_system and asked == node else ()
        if query == parameters.SENSITIVE_STATEMENTS:
            return (remembered,) if remembered and asked == node else ()
        return tuple(f"{k}={v}" for k, v in found.items())

    def inside(_cluster: Cluster, asked: str, *argv: str) -> str:
        sound, found = (DIRECTORY, directory) if argv[0] == "stat" else (KEYS, keys)
        return found if asked == node else sound

    monkeypatch.setattr(reads, "sql", sql)
    monkeypatch.setattr(parameters, "sql", sql)
    monkeypatch.setattr(parameters, "inside", inside)
    cluster = factory.cluster()
    return {c.identifier for c in parameters.CONTROLS if not c.check(cluster).ok}


def test_our_settings_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    assert failing(monkeypatch) == set()


@pytest.mark.parametrize("node", PG)
@pytest.mark.parametrize(
    ("name", "value", "control"),
    [
        ("ssl", "off", "PG-10"),
        ("ssl_min_protocol_version", "TLSv1.2", "PG-10"),
        ("hba_file", "/var/lib/citadelle/pgdata/pg_hba.conf", "PG-11"),
        ("password_encryption", "md5", "PG-13"),
        ("scram_iterations", "1", "PG-13"),
        ("listen_addresses", "*", "PG-14"),
        ("unix_socket_permissions", "0777", "PG-14"),
        ("allow_alter_system", "on", "PG-15"),
        ("restore_command", "/tmp/evil", "PG-16"),
        ("shared_preload_libraries", "pg_stat_statements,evil", "PG-16"),
        ("log_connections", "off", "PG-17"),
        ("log_destination", "stderr", "PG-18"),
        ("log_min_error_statement", "error", "PG-21"),
        ("log_replication_commands", "off", "PG-20"),
        ("log_hostname", "on", "PG-21"),
        ("fsync", "off", "PG-22"),
        ("authentication_timeout", "60", "PG-23"),
        ("wal_receiver_timeout", "0", "PG-23"),
        ("server_version", "17.11 (Debian 17.11-0+deb13u1)", "PG-24"),
        ("pg_stat_statements.track_utility", "on", "PG-26"),
    ],
)
def test_weaker_setting_is_seen(
    monkeypatch: pytest.MonkeyPatch, node: str, name: str, value: str, control: str
) -> None:
    """Every node is checked, since any of them may be promoted."""
    assert failing(monkeypatch, node, **{name: value}) == {control}


@pytest.mark.parametrize("node", PG)
def test_line_of_alter_system_is_seen(monkeypatch: pytest.MonkeyPatch, node: str) -> None:
    """The line may date from before ALTER SYSTEM was disabled."""
    assert failing(monkeypatch, node, alter_system="fsync fixé par ALTER SYSTEM") == {"PG-15"}


@pytest.mark.parametrize("node", PG)
def test_password_in_statistics_is_seen(monkeypatch: pytest.MonkeyPatch, node: str) -> None:
    """Each node has its own statistics, which may predate the disabling of track_utility."""
    assert failing(monkeypatch, node, remembered="ALTER ROLE") == {"PG-26"}


@pytest.mark.parametrize("node", PG)
@pytest.mark.parametrize(
    "keys",
    [
        KEYS.replace("400 902 /etc/citadelle/tls/rewind", "440 902 /etc/citadelle/tls/rewind"),
        KEYS.replace("400 902 /etc/citadelle/tls/rewind", "400 0 /etc/citadelle/tls/rewind"),
        "",
    ],
)
def test_key_that_another_may_read_is_seen(
    monkeypatch: pytest.MonkeyPatch, node: str, keys: str
) -> None:
    """The control fails on a wrong mode or owner, and when it finds no key."""
    assert failing(monkeypatch, node, keys=keys) == {"PG-12"}


def test_keys_among_the_data_are_seen(monkeypatch: pytest.MonkeyPatch) -> None:
    """The rewind role can read any file in the data directory."""
    place = "/etc/citadelle/tls/pgdata"

    assert failing(monkeypatch, PG[2], data_directory=place) == {"PG-12"}


@pytest.mark.parametrize("node", PG)
@pytest.mark.parametrize("directory", ["755 902\n", "750 0\n", "\n"])
def test_data_that_another_may_read_are_seen(
    monkeypatch: pytest.MonkeyPatch, node: str, directory: str
) -> None:
    assert failing(monkeypatch, node, directory=directory) == {"PG-25"}


# These are the primary's answers, by query and database. The application's database holds none of
# our objects.
S = TOPOLOGY.settings
INTERNAL = (S.replicator_user, S.rewind_user, S.pgbouncer_auth_user)
RIGHTS: dict[tuple[str, str], list[str]] = {
    (LIST, ""): ["app", "postgres", "template1"],
    (roles.SUPERUSERS, ""): [TOPOLOGY.settings.postgres_user],
    (roles.POWERS, ""): [f"{TOPOLOGY.settings.replicator_user} : REPLICATION"],
    (roles.VERIFIERS, ""): ["citadelle_backup : sans mot de passe"],
    (roles.MEMBERS, ""): [
        f"{TOPOLOGY.settings.monitoring_user} dans pg_monitor",
        "citadelle_backup dans pg_read_all_settings",
        "citadelle_backup dans pg_checkpoint",
    ],
    (roles.FOREIGN, "postgres"): [roles.STATISTICS],
    (roles.DEFINERS, "postgres"): [roles.LOOKUP, roles.END_SESSIONS],
    (roles.OVERRIDES, ""): roles._overrides(S),
}


def wrong_rights(
    monkeypatch: pytest.MonkeyPatch, changes: dict[tuple[str, str], list[str]]
) -> set[str]:
    """Return the controls on roles that fail when some answers are replaced."""
    answers = RIGHTS | changes

    def sql(_cluster: Cluster, _node: str, query: str, database: str = "") -> tuple[str, ...]:
        return tuple(answers.get((query, database), ()))

    def in_databases(cluster, node, query):
        names = answers[LIST, ""]
        return Answers({name: "\n".join(sql(cluster, node, query, name)) for name in names})

    monkeypatch.setattr(roles, "in_databases", in_databases)
    monkeypatch.setattr(roles, "leader", lambda _: "pg1")
    monkeypatch.setattr(roles, "sql", sql)
    cluster = factory.cluster()
    return {c.identifier for c in roles.CONTROLS if not c.check(cluster).ok}


def test_our_rights_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    assert wrong_rights(monkeypatch, {}) == set()


@pytest.mark.parametrize(
    ("query", "database", "rows", "control"),
    [
        (roles.SUPERUSERS, "", ["postgres", "intrus"], "PG-30"),
        (roles.SUPERUSERS, "", [], "PG-30"),
        (roles.POWERS, "", ["replicator : REPLICATION", "app : CREATEROLE"], "PG-31"),
        (roles.VERIFIERS, "", ["app : autre chose que SCRAM"], "PG-32"),
        (roles.MEMBERS, "", ["monitoring dans pg_monitor", "app dans pg_read_all_data"], "PG-33"),
        (roles.PUBLIC_DATABASES, "", ["app : CONNECT"], "PG-34"),
        (roles.PUBLIC_SCHEMAS, "app", ["public : CREATE"], "PG-35"),
        (roles.PUBLIC_SCHEMAS, "template1", ["public : CREATE"], "PG-35"),
        (roles.FOREIGN, "app", ["langage plpython3u"], "PG-36"),
        (roles.FOREIGN, "postgres", [roles.STATISTICS, "fonction C public.ouvre(text)"], "PG-36"),
        (roles.FOREIGN, "app", [roles.STATISTICS], "PG-36"),
        (roles.DEFINERS, "postgres", [f"{roles.LOOKUP} (PUBLIC)", roles.END_SESSIONS], "PG-37"),
        (
            roles.DEFINERS,
            "postgres",
            [*RIGHTS[roles.DEFINERS, "postgres"], "public.autre"],
            "PG-37",
        ),
        (roles.DEFINERS, "postgres", [], "PG-37"),
        (roles.DEFINERS, "app", [roles.LOOKUP], "PG-37"),
        (roles.OVERRIDES, "", [], "PG-38"),
        (roles.OVERRIDES, "", [*RIGHTS[roles.OVERRIDES, ""], "tous (app) : role=app"], "PG-38"),
        (roles.SUPERUSER_OBJECTS, "app", ["schéma citadelle"], "PG-39"),
    ],
)
def test_right_too_many_is_seen(
    monkeypatch: pytest.MonkeyPatch, query: str, database: str, rows: list[str], control: str
) -> None:
    assert wrong_rights(monkeypatch, {(query, database): rows}) == {control}


@pytest.mark.parametrize("listed", [[], [""], ["postgres", "template1"]])
def test_database_that_was_not_read_is_no_success(
    monkeypatch: pytest.MonkeyPatch, listed: list[str]
) -> None:
    """The controls must not pass unless they have read the application's database."""
    found = wrong_rights(monkeypatch, {(LIST, ""): listed})

    assert found == {"PG-35", "PG-36", "PG-37", "PG-39"}


def test_statements_in_the_log_are_a_choice_or_a_fault(monkeypatch: pytest.MonkeyPatch) -> None:
    """Logging statements passes only if PG_SETTINGS asks for it, and the report says so."""
    monkeypatch.setattr(
        parameters, "parameters", lambda *_: COMMON | {"log_min_duration_statement": "500"}
    )
    [control] = [c for c in parameters.CONTROLS if c.identifier == "PG-21"]
    chosen = control.check(factory.cluster(PG_SETTINGS="log_min_duration_statement=500ms"))

    assert not control.check(factory.cluster()).ok
    assert chosen.ok
    assert "Choix de PG_SETTINGS" in chosen.seen
