"""Try every password of .env on every listener: each must work only where it is meant to.

A password that leaks from one place (an application's configuration, a backup script, a pooler)
must give access to nothing else.
"""

from __future__ import annotations

import re

import pytest

from citadelle.clients import engine
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.probes.sqlstate import ENTERED, NOT_ALLOWED, WRONG_PASSWORD, Answer
from tests.security import _logins
from tests.security._logins import ACCOUNTS, LISTENERS, Listener
from tests.target import PG

pytestmark = pytest.mark.essential

# The code and message with which each listener refuses an unknown or forbidden user.
STRANGER = {
    "rw": f"{NOT_ALLOWED} pg_hba.conf rejects",
    "ro": f"{NOT_ALLOWED} pg_hba.conf rejects",
    "pod": f"{NOT_ALLOWED} pg_hba.conf rejects",
    "pooled": "08P01 (no such user|login rejected)",
    "pooled_ro": "08P01 (no such user|login rejected)",
    "console": "08P01 (no such user|login rejected|not allowed|bouncer config error)",
    "etcd": "400 etcdserver: authentication failed, invalid user ID or password",
    "rest": "401 not authenticated",
    "admin": "401 .*401 Unauthorized",
    "watch": "401 Unauthorized",
}
# The same for a known user who gives another account's password.
WRONG = STRANGER | {
    "rw": f"{WRONG_PASSWORD} password authentication failed",
    "ro": f"{WRONG_PASSWORD} password authentication failed",
    "pod": f"{WRONG_PASSWORD} password authentication failed",
    "pooled": "08P01 SASL authentication failed",
    "pooled_ro": "08P01 SASL authentication failed",
    "console": "08P01 SASL authentication failed",
}
# The status with which each HTTP listener accepts the right user and password.
WELCOME = {"etcd": "200", "admin": "200", "watch": "302"}


def _name(listener: Listener) -> str:
    return f"{listener.service}@{listener.node}"


def _rows(*, own: bool) -> list[object]:
    """Return the pairs of listener and account that belong together, or all the others.

    The REST API's own account is left to test_patroni_knows_its_password.
    """
    rows = [(listener, account) for listener in LISTENERS for account in ACCOUNTS]
    return [
        pytest.param(listener, account, id=f"{account}-{_name(listener)}")
        for listener, account in rows
        if (account in listener.opens) is own and (not own or listener.service != "rest")
    ]


def _borrowed() -> list[object]:
    """Return each listener's users with every other password, on one node of each kind."""
    first = {listener.service: listener for listener in reversed(LISTENERS)}.values()
    return [
        pytest.param(listener, account, owner, id=f"{account}-as-{owner}-{_name(listener)}")
        for listener in first
        for owner in listener.opens
        for account in ACCOUNTS
        if account != owner
    ]


@pytest.mark.disposable(reason="A site may have optional secrets, such as that of its mail.")
def test_matrix_holds_every_secret(topology: Topology) -> None:
    """A password added to .env must be added here too. BACKUP_KEY only encrypts files."""
    tried = {f"{account}_password".upper() for account in ACCOUNTS}
    assert tried == set(topology.settings.secrets()) - {"BACKUP_KEY"}


@pytest.mark.parametrize(("listener", "account"), _rows(own=True))
def test_right_password_is_accepted(cluster: Cluster, listener: Listener, account: str) -> None:
    """This shows that the refusals below do not come from a dead listener."""
    answer = _logins.try_login(cluster, listener, *_logins.login(cluster.settings, account))
    if _logins.is_closed(cluster, listener, account):
        _expect(answer, STRANGER[listener.service])
    else:
        assert answer.code == WELCOME.get(listener.service, ENTERED)


# This script checks the credentials with Patroni's own code and configuration, so that the right
# password is never sent with a request that could change something.
JUDGE = """
import base64
from patroni.api import _AccessPolicy
from patroni.config import Config
own = Config('/etc/citadelle/patroni.yml').get('restapi')
key = base64.b64encode(own['auth'].encode())
policy = _AccessPolicy((), False, auth_key=key, require_client_cert=False)
shown = base64.b64encode(%r.encode()).decode()
print(policy.check_auth_header('Basic ' + shown) or 'accepted')
"""


@pytest.mark.parametrize(
    ("account", "verdict"), [("patroni_rest", "accepted"), ("app", "not authenticated")]
)
def test_patroni_knows_its_password(topology: Topology, account: str, verdict: str) -> None:
    """This shows that the REST API's 401 below comes from the wrong password."""
    user, _ = _logins.login(topology.settings, "patroni_rest")
    _, password = _logins.login(topology.settings, account)
    container, script = topology.container(PG[0]), JUDGE % f"{user}:{password}"
    argv = ("/opt/patroni/bin/python", "-")
    assert engine.execute(container, *argv, stdin=script.encode()).strip() == verdict


@pytest.mark.parametrize(("listener", "account"), _rows(own=False))
def test_account_is_refused_elsewhere(cluster: Cluster, listener: Listener, account: str) -> None:
    """The user gives the right password, on a listener that is meant for other accounts."""
    answer = _logins.try_login(cluster, listener, *_logins.login(cluster.settings, account))
    _expect(answer, STRANGER[listener.service])


@pytest.mark.parametrize(("listener", "account", "owner"), _borrowed())
def test_password_is_refused_for_another_user(
    cluster: Cluster, listener: Listener, account: str, owner: str
) -> None:
    """No two accounts may share a password."""
    user, _ = _logins.login(cluster.settings, owner)
    _, password = _logins.login(cluster.settings, account)
    answer = _logins.try_login(cluster, listener, user, password)
    words = STRANGER if _logins.is_closed(cluster, listener, owner) else WRONG
    _expect(answer, words[listener.service])


def _expect(answer: Answer, words: str) -> None:
    said = f"{answer.code} {answer.words}"
    assert re.match(words, said, re.DOTALL), f"au lieu de « {words} » : {said}"
