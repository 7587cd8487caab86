"""Controls on PgBouncer: its effective settings, and real logins that it must refuse."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping

import psycopg

from citadelle.audit.control import Control, Finding
from citadelle.audit.inspection import versions
from citadelle.audit.reads import (
    cached,
    conclude,
    inside,
    inside_command,
    no_answer,
    nothing_read,
    on_each,
    sql,
)
from citadelle.base.errors import CitadelleError
from citadelle.clients import connect
from citadelle.deploy.images import PGBOUNCER_MINIMUM
from citadelle.model.cluster import Cluster
from citadelle.model.network import listeners, pools
from citadelle.model.topology.credentials import REFUSED_GROUP
from citadelle.shared.pooler import SOCKET_DIRECTORY

Check = Callable[[Cluster], Finding]
KEYS = "/etc/citadelle/tls"

CLIENTS = {
    "client_tls_sslmode": "require",
    "client_tls_protocols": "tlsv1.3",
    "client_tls_cert_file": f"{KEYS}/pgbouncer-server.crt",
}
SERVERS = {
    "server_tls_sslmode": "verify-full",
    "server_tls_protocols": "tlsv1.3",
    "server_tls_ca_file": f"{KEYS}/ca-server.crt",
    "server_tls_cert_file": f"{KEYS}/pg-client.crt",
}
# This is PgBouncer's error for a wrong SCRAM password. Any other answer means that the password was
# not checked, as with a `trust` rule in pgbouncer_hba.conf, which SHOW CONFIG does not show.
WRONG_PASSWORD = "SASL authentication failed"  # noqa: S105  # no secret
# The function is schema-qualified, in a database where no application creates objects, so a
# client's search_path cannot hijack it.
LOOKUP = {
    "auth_dbname": "postgres",
    "auth_query": "SELECT usename, passwd FROM citadelle.pgbouncer_lookup($1)",
}
# With any other reset query, a `SET`, a lock or a temporary table would reach the next client.
RESET_QUERY = {"server_reset_query": pools.RESET_QUERY}
# That query only serves session pools. Transaction pools ask PostgreSQL to reset the session, and
# PgBouncer ignores it if PostgreSQL refuses.
DATABASES = "/etc/citadelle/databases.ini"
ASKS_RESET = "SET citadelle.transaction_pool = on"
# This returns no row if the library is too old: pg_settings hides settings that nothing defines.
RESETS = "SELECT setting FROM pg_catalog.pg_settings WHERE name = 'citadelle.transaction_pool'"
HOOKED = "SELECT pg_read_file('/proc/self/maps') LIKE '%/read_hook.so%';"
# The login is retried, because the audit itself may overload a small machine.
LOGINS = 6
# With these errors of libpq and of PgBouncer, a login was neither accepted nor refused.
UNAVAILABLE = re.compile(
    "timeout|timed out|Is the server running|closed the connection|Connection reset"
    "|SSL SYSCALL|unexpected eof|closed unexpectedly|no more connections allowed"
    "|server login has been failing|cannot connect to server|server conn crashed|shutting down"
)
LOGGING = {"log_connections": "1", "log_disconnections": "1", "log_pooler_errors": "1"}


def _console(cluster: Cluster) -> tuple[str, ...]:
    """Return the psql command for SHOW CONFIG on the socket that only PgBouncer's user can open."""
    port = cluster.settings.pgbouncer_port
    options = ("--no-password", "--no-psqlrc", "--quiet", "--tuples-only", "--no-align")
    place = (f"--host={SOCKET_DIRECTORY}", f"--port={port}", "--username=pgbouncer")
    return ("psql", *place, *options, "--command=SHOW CONFIG", "pgbouncer")


@cached
def configuration(cluster: Cluster, node: str) -> Mapping[str, str]:
    """Return the effective settings of a running pooler."""
    rows = inside(cluster, node, *_console(cluster)).splitlines()
    return dict(row.split("|")[:2] for row in rows if "|" in row)


def _command(cluster: Cluster) -> str:
    return inside_command(cluster, cluster.pgbouncer[0], *_console(cluster))


def _expect(expected: Mapping[str, str]) -> Check:
    """Return a check that every pooler runs with these values."""

    def check(cluster: Cluster) -> Finding:
        faults = on_each(cluster.pgbouncer, lambda node: _differences(cluster, node, expected))
        return conclude(faults, _formatted(expected), _command(cluster))

    return check


def _clients(cluster: Cluster) -> Finding:
    s = cluster.settings
    suites = {"client_tls_ciphers": listeners.TLS12_CIPHERS} if listeners.allows_tls12(s) else {}
    protocols = {"client_tls_protocols": listeners.pooler_tls_protocols(s)}
    return _expect(CLIENTS | protocols | suites)(cluster)


def _differences(cluster: Cluster, node: str, expected: Mapping[str, str]) -> Iterator[str]:
    found = configuration(cluster, node)
    for name, value in expected.items():
        if found.get(name) not in (value, value + _allowed_suffix(name, node)):
            yield f"{name} = « {found.get(name, 'absent')} » (attendu : « {value} »)"


def _allowed_suffix(name: str, node: str) -> str:
    """Return the condition that may end auth_query; it can only refuse more accounts."""
    group = f"pg_catalog.to_regrole('{REFUSED_GROUP}{node}')"
    condition = f" WHERE pg_catalog.pg_has_role(usename, {group}, 'MEMBER') IS NOT TRUE"
    return condition if name == "auth_query" else ""


def _formatted(expected: Mapping[str, str]) -> str:
    return ", ".join(f"{name} = « {value} »" for name, value in expected.items())


def _authentication(cluster: Cluster) -> Finding:
    expected = _accounts(cluster)

    def faults(node: str) -> Iterator[str]:
        yield from _differences(cluster, node, expected)
        reply = wrong_password(cluster, node)
        if WRONG_PASSWORD not in reply:
            yield f"mot de passe faux : {reply or 'entré'}"

    good = f"{_formatted(expected)} ; mot de passe faux : « {WRONG_PASSWORD} »"
    return conclude(on_each(cluster.pgbouncer, faults), good, _command(cluster))


def _accounts(cluster: Cluster) -> Mapping[str, str]:
    s = cluster.settings
    return {
        "auth_type": "hba",
        "auth_hba_file": "/etc/citadelle/pgbouncer_hba.conf",
        "auth_file": "/etc/citadelle/userlist.txt",
        "auth_user": s.pgbouncer_auth_user,
        "admin_users": s.pgbouncer_admin_user,
        "stats_users": s.pgbouncer_stats_user,
        "unix_socket_mode": str(0o700),
    }


def refused(cluster: Cluster, node: str, **changes: str) -> str:
    """Return PgBouncer's reason for refusing a login, or an empty string if it succeeds."""
    point = cluster.topology.endpoint("pooled", node)
    common = connect.parameters(cluster, "pooled")
    here = {"host": point.host, "port": str(point.port)}
    try:
        psycopg.connect(**{**common, **here, **changes}).close()
    except psycopg.OperationalError as error:
        if UNAVAILABLE.search(str(error)):
            raise no_answer(node, str(error).splitlines()[0]) from error
        return str(error).strip().splitlines()[-1].rpartition("failed: ")[2]
    return ""


def wrong_password(cluster: Cluster, node: str) -> str:
    """Return PgBouncer's answer to a login as the application with a wrong password."""
    return refused(cluster, node, password="audit-mot-de-passe-faux")  # noqa: S106  # no secret


def login_command(cluster: Cluster, words: str) -> str:
    """Return the psql command with which an auditor tries a login; psql asks for the password."""
    point = cluster.topology.endpoint("pooled", cluster.pgbouncer[0])
    database = cluster.settings.app_database
    return f'psql "host={point.host} port={point.port} dbname={database} {words}"'


def _superuser(cluster: Cluster) -> Finding:
    s = cluster.settings
    secret = s.postgres_password.reveal()

    def faults(node: str) -> Iterator[str]:
        reply = refused(cluster, node, user=s.postgres_user, password=secret)
        if not re.search("no such user|login rejected", reply):
            yield f"{s.postgres_user}, bon mot de passe : {reply or 'entré'}"

    good = f"{s.postgres_user} avec son bon mot de passe : refusé"
    command = login_command(cluster, f"user={s.postgres_user} sslmode=require")
    return conclude(on_each(cluster.pgbouncer, faults), good, command)


def _rejects_cleartext(cluster: Cluster) -> Finding:
    def faults(node: str) -> Iterator[str]:
        reply = refused(cluster, node, sslmode="disable")
        if "SSL required" not in reply:
            yield f"sans TLS : {reply or 'entré'}"

    command = login_command(cluster, "sslmode=disable")
    return conclude(on_each(cluster.pgbouncer, faults), "sans TLS : « SSL required »", command)


def databases(cluster: Cluster, node: str) -> list[str]:
    """Return the lines of a pooler's databases.ini that define a pool."""
    lines = inside(cluster, node, "cat", DATABASES).splitlines()
    pool_lines = [line for line in lines if "host=" in line and not line.startswith(";")]
    if not pool_lines:
        raise nothing_read(node, f"bases de {DATABASES}")
    return pool_lines


def resets(cluster: Cluster, node: str) -> str:
    """Return ``on`` if PostgreSQL resets the server connections of the application's pool."""
    point = cluster.topology.endpoint("pooled", node)
    here = {"host": point.host, "port": str(point.port)}
    for _ in range(LOGINS):
        try:
            with psycopg.connect(**{**connect.parameters(cluster, "pooled"), **here}) as connection:
                row = connection.execute(RESETS).fetchone()
        except psycopg.OperationalError as error:
            reason = " ".join(str(error).split())
        else:
            return str(row[0]) if row else "absent"
    raise CitadelleError(f"{node} : l'application n'entre pas ({reason})")


def _only_sessions(cluster: Cluster) -> Finding:
    """Check that no application's pool is in transaction mode, and that the hook is not loaded."""

    def faults(node: str) -> Iterator[str]:
        if node in cluster.pg:
            if sql(cluster, node, HOOKED) != ("f",):
                yield "read_hook.so est chargé, malgré TRANSACTION_POOLING=non"
            return
        yield from _differences(cluster, node, RESET_QUERY)
        for line in databases(cluster, node):
            if not {"pool_mode=session", "dbname=postgres"} & {*line.split()}:
                yield f"base {line.partition(' = ')[0]} : en mode transaction"

    good = "TRANSACTION_POOLING=non : mode session partout, et PostgreSQL sans LD_PRELOAD"
    command = inside_command(cluster, cluster.pgbouncer[0], "cat", DATABASES)
    return conclude(on_each((*cluster.pgbouncer, *cluster.pg), faults), good, command)


def _resets_sessions(cluster: Cluster) -> Finding:
    if cluster.settings.transaction_pooling == "non":
        return _only_sessions(cluster)

    def faults(node: str) -> Iterator[str]:
        yield from _differences(cluster, node, RESET_QUERY)
        for line in databases(cluster, node):
            exempt = {"pool_mode=session", "dbname=postgres"} & {*line.split()}
            if not exempt and ASKS_RESET not in line:
                yield f"base {line.partition(' = ')[0]} : {ASKS_RESET} manque"
        if (reply := resets(cluster, node)) != "on":
            yield f"citadelle.transaction_pool = « {reply} » (attendu : « on »)"

    good = f"{_formatted(RESET_QUERY)} ; en mode transaction, citadelle.transaction_pool = « on »"
    good += " ; TRANSACTION_POOLING=oui : PostgreSQL charge read_hook.so par LD_PRELOAD"
    login = login_command(cluster, f"user={cluster.settings.app_user} sslmode=require")
    return conclude(on_each(cluster.pgbouncer, faults), good, f'{login} -c "{RESETS}"')


def _version(cluster: Cluster) -> Finding:
    """Check the version: the package index is undated, so nothing else reveals a rollback."""
    found = versions.reported(cluster, "PgBouncer")
    least = versions.numbers(PGBOUNCER_MINIMUM)
    faults = [f"{node} : {text}" for node, text in found.items() if versions.numbers(text) < least]
    command = inside_command(cluster, cluster.pgbouncer[0], "dpkg-query", "--show", "pgbouncer")
    return conclude(faults, f"au moins {PGBOUNCER_MINIMUM}", command)


CONTROLS = (
    Control("PB-01", "Clients en TLS, à la version de .env", (), _clients),
    Control("PB-02", "PostgreSQL vérifié de bout en bout", (), _expect(SERVERS)),
    Control("PB-03", "Preuves et comptes exacts", (), _authentication),
    Control("PB-04", "Le superutilisateur n'entre pas", (), _superuser),
    Control("PB-05", "Rien en clair", (), _rejects_cleartext),
    Control("PB-06", "La recherche des empreintes ne se détourne pas", (), _expect(LOOKUP)),
    Control("PB-07", "Connexions et erreurs tracées", (), _expect(LOGGING)),
    Control("PB-08", "Version corrigée de PgBouncer", (), _version),
    Control("PB-09", "Rien ne reste d'un client au suivant", (), _resets_sessions),
)
