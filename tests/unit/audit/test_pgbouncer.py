"""Test that the audit detects each weakened PgBouncer setting and each login wrongly let in."""

from __future__ import annotations

import socket
from collections.abc import Callable
from datetime import date

import pytest

from citadelle.audit import runner
from citadelle.audit.controls import known_limits, pgbouncer, roles
from citadelle.audit.inspection import versions
from citadelle.audit.limits import LIMITS
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT
from citadelle.model.cluster import Cluster
from citadelle.observe import drift
from tests.laboratory import PGBOUNCER
from tests.unit import factory

TOPOLOGY = factory.topology()
S = TOPOLOGY.settings
CONFIGURATION = {
    **pgbouncer.CLIENTS,
    **pgbouncer.SERVERS,
    **pgbouncer.LOGGING,
    **pgbouncer.LOOKUP,
    **pgbouncer.RESET_QUERY,
    "auth_type": "hba",
    "auth_hba_file": "/etc/citadelle/pgbouncer_hba.conf",
    "auth_file": "/etc/citadelle/userlist.txt",
    "auth_user": S.pgbouncer_auth_user,
    "admin_users": S.pgbouncer_admin_user,
    "stats_users": S.pgbouncer_stats_user,
    "unix_socket_mode": "448",  # decimal, as SHOW CONFIG writes it
}
DATABASES = (ROOT / "tests/unit/golden/pgbouncer1/databases.ini").read_text(encoding="utf-8")
VERSION = "pgbouncer 1.26.1-1"
WRONG = "FATAL:  SASL authentication failed"
UNKNOWN = "FATAL:  no such user"
BINDING = "channel binding required, but server authenticated client without channel binding"


def answer(changes: dict[str, str], binding: str) -> str:
    """Return a compliant pooler's answer to one of the audit's logins."""
    if changes.get("sslmode") == "disable":
        return "FATAL:  SSL required"
    if changes.get("channel_binding") == "require":
        return binding
    if "user" in changes:  # a role that the lookup omits is reported as unknown
        return UNKNOWN
    return WRONG if "password" in changes else ""


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """Return a cluster with compliant poolers."""
    weaken(monkeypatch)
    return factory.cluster()


def weaken(
    monkeypatch: pytest.MonkeyPatch,
    node: str = "",
    settings: dict[str, str] | None = None,
    answers: Callable[[dict[str, str]], str | None] = lambda _: None,
) -> None:
    """Override one pooler's settings, and its answers for which ``answers`` returns a text."""

    def configuration(_cluster: Cluster, asked: str) -> dict[str, str]:
        return CONFIGURATION | (settings or {} if asked == node else {})

    def refused(_cluster: Cluster, asked: str, **changes: str) -> str:
        other = answers(changes) if asked == node else None
        return answer(changes, BINDING) if other is None else other

    monkeypatch.setattr(pgbouncer, "configuration", configuration)
    monkeypatch.setattr(pgbouncer, "refused", refused)
    monkeypatch.setattr(pgbouncer, "inside", lambda *_: DATABASES)
    monkeypatch.setattr(pgbouncer, "resets", lambda *_: "on")
    monkeypatch.setattr(known_limits, "refused", refused)
    monkeypatch.setattr(versions, "reported", lambda *_: dict.fromkeys(PGBOUNCER, VERSION))


def failing(cluster: Cluster) -> set[str]:
    """Return the controls of the poolers that fail."""
    return {c.identifier for c in pgbouncer.CONTROLS if not c.check(cluster).ok}


def test_our_poolers_pass(cluster: Cluster) -> None:
    assert failing(cluster) == set()


@pytest.mark.parametrize("node", PGBOUNCER)
@pytest.mark.parametrize(
    ("name", "value", "control"),
    [
        ("client_tls_sslmode", "prefer", "PB-01"),
        ("client_tls_protocols", "secure", "PB-01"),
        ("server_tls_sslmode", "require", "PB-02"),
        ("server_tls_ca_file", "/etc/ssl/certs/ca-certificates.crt", "PB-02"),
        ("auth_type", "trust", "PB-03"),
        ("auth_hba_file", "/tmp/ouvert.conf", "PB-03"),
        ("auth_file", "/tmp/userlist.txt", "PB-03"),
        ("admin_users", "*", "PB-03"),
        ("stats_users", "app", "PB-03"),
        ("unix_socket_mode", "511", "PB-03"),
        ("auth_dbname", "app", "PB-06"),
        ("auth_query", "SELECT usename, passwd FROM pg_shadow WHERE usename = $1", "PB-06"),
        ("log_connections", "0", "PB-07"),
        ("log_pooler_errors", "0", "PB-07"),
        ("server_reset_query", "", "PB-09"),
    ],
)
def test_weaker_setting_is_seen(
    monkeypatch: pytest.MonkeyPatch,
    cluster: Cluster,
    node: str,
    name: str,
    value: str,
    control: str,
) -> None:
    """Both poolers are checked, since each accepts clients."""
    weaken(monkeypatch, node, {name: value})

    assert failing(cluster) == {control}


def test_setting_that_is_not_there_is_seen(
    monkeypatch: pytest.MonkeyPatch, cluster: Cluster
) -> None:
    """A control must not pass when the console returns nothing."""
    monkeypatch.setattr(pgbouncer, "configuration", lambda *_: {})

    assert failing(cluster) == {"PB-01", "PB-02", "PB-03", "PB-06", "PB-07", "PB-09"}


@pytest.mark.parametrize("said", ["off", "absent", "connection refused"])
def test_session_that_is_not_reset_is_seen(
    monkeypatch: pytest.MonkeyPatch, cluster: Cluster, said: str
) -> None:
    """With an older library, PostgreSQL accepts the pooler's SET and ignores it."""
    monkeypatch.setattr(pgbouncer, "resets", lambda *_: said)

    assert failing(cluster) == {"PB-09"}


def test_pool_that_asks_for_no_reset_is_seen(
    monkeypatch: pytest.MonkeyPatch, cluster: Cluster
) -> None:
    """Every database is checked, including those for which the audit has no password."""
    other = "other = host=haproxy port=5000 dbname=other"
    monkeypatch.setattr(pgbouncer, "inside", lambda *_: f"{DATABASES}{other}\n")

    assert failing(cluster) == {"PB-09"}


def has_wrong_password(changes: dict[str, str]) -> bool:
    """Tell whether a login is the application's, with a wrong password."""
    return "password" in changes and "user" not in changes


@pytest.mark.parametrize("node", PGBOUNCER)
@pytest.mark.parametrize("said", ["", "FATAL:  server login failed"])
def test_accepted_wrong_password_is_reported(
    monkeypatch: pytest.MonkeyPatch, cluster: Cluster, node: str, said: str
) -> None:
    """A « trust » line in pgbouncer_hba.conf shows in no setting, so a login is attempted."""
    weaken(monkeypatch, node, answers=lambda changes: said if has_wrong_password(changes) else None)

    assert failing(cluster) == {"PB-03"}


@pytest.mark.parametrize("node", PGBOUNCER)
@pytest.mark.parametrize("said", ["", "FATAL:  SASL authentication failed"])
def test_superuser_let_in_is_seen(
    monkeypatch: pytest.MonkeyPatch, cluster: Cluster, node: str, said: str
) -> None:
    """Even a password prompt is a fault, because a pooler must not know the superuser."""
    name = S.postgres_user
    weaken(monkeypatch, node, answers=lambda c: said if c.get("user") == name else None)

    assert failing(cluster) == {"PB-04"}


@pytest.mark.parametrize("node", PGBOUNCER)
def test_login_in_clear_is_seen(
    monkeypatch: pytest.MonkeyPatch, cluster: Cluster, node: str
) -> None:
    """The credentials of such a login cross the network without TLS."""
    weaken(monkeypatch, node, answers=lambda c: "" if c.get("sslmode") == "disable" else None)

    assert failing(cluster) == {"PB-05"}


@pytest.mark.parametrize(
    ("version", "old"),
    [
        ("1.26.1-1", False),
        ("1.27.0-1", False),
        ("1.24.1-1+deb13u3", True),
        ("1.26.0-1", True),
    ],
)
def test_version_without_the_corrections_is_seen(
    monkeypatch: pytest.MonkeyPatch, cluster: Cluster, version: str, old: bool
) -> None:
    """A replayed package index with a valid signature could bring back an old version."""
    said = {PGBOUNCER[0]: VERSION, PGBOUNCER[1]: f"pgbouncer {version}"}
    monkeypatch.setattr(versions, "reported", lambda *_: said)

    assert failing(cluster) == ({"PB-08"} if old else set())


def names_verdict(cluster: Cluster) -> runner.Verdict:
    """Return the verdict on LI-12, with its known limit."""
    (control,) = [c for c in known_limits.CONTROLS if c.identifier == "LI-12"]
    return runner.run_control("Limites", control, cluster, LIMITS, date.max)


def test_two_refusals_that_differ_are_the_known_limit(cluster: Cluster) -> None:
    """An unknown user and a wrong password get different errors."""
    verdict = names_verdict(cluster)

    assert (verdict.state, "no such user" in verdict.seen) == (runner.State.KNOWN_LIMIT, True)


def has_unknown_user(changes: dict[str, str]) -> bool:
    """Tell whether a login is that of a name which does not exist."""
    return "user" in changes


@pytest.mark.parametrize(
    ("login", "said"),
    [(has_wrong_password, ""), (has_wrong_password, "Connection refused"), (has_unknown_user, "")],
)
def test_known_limit_covers_only_refused_logins(
    monkeypatch: pytest.MonkeyPatch,
    cluster: Cluster,
    login: Callable[[dict[str, str]], bool],
    said: str,
) -> None:
    """The limit covers neither a bad login that succeeds nor a pooler that does not answer."""
    weaken(monkeypatch, PGBOUNCER[1], answers=lambda changes: said if login(changes) else None)

    assert names_verdict(cluster).state is runner.State.UNKNOWN


@pytest.mark.parametrize("listening", [False, True], ids=["closed", "frozen"])
def test_login_without_an_answer_is_no_refusal(
    monkeypatch: pytest.MonkeyPatch, listening: bool
) -> None:
    monkeypatch.setattr(pgbouncer.connect, "parameters", lambda *_: {"connect_timeout": "2"})
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if listening:
            server.listen()
        host, port = server.getsockname()

        with pytest.raises(CitadelleError, match="pas répondu"):
            pgbouncer.refused(factory.cluster(), PGBOUNCER[0], host=host, port=str(port))


def test_drift_of_a_silent_pooler_is_unverifiable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(drift, "runtime", lambda _: drift.Runtime(silent={PGBOUNCER[0]: "muet"}))
    monkeypatch.setattr(roles.catalog_drift, "read", lambda *_: [])
    monkeypatch.setattr(roles, "leader", lambda _: "pg1")
    (control,) = [one for one in roles.DRIFT_CONTROLS if one.identifier == "PG-44"]

    with pytest.raises(CitadelleError, match="pas répondu"):
        control.check(factory.cluster())
