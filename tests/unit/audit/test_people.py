"""Test that control PG-07 detects an LDAP line that .env and databases.yml do not ask for."""

import pytest

from citadelle.audit.controls import hba
from citadelle.deploy import render
from citadelle.model.network import ldap_auth
from tests.unit import factory

VARIABLES = {"LDAP_ADDRESS": "192.0.2.10", "LDAP_NAME": "dc1.test", "LDAP_CA": "a.crt"}
VARIABLES |= {"LDAP_BASE_DN": "dc=a", "LDAP_BIND_DN": "cn=a", "LDAP_BIND_PASSWORD": "très-secret"}


@pytest.mark.parametrize(
    ("user", "options", "demand", "ok"),
    [
        ("marie", {}, "demand", True),
        ("all", {}, "demand", False),
        ("marie", {"ldapscheme": "ldap"}, "demand", False),
        ("marie", {"ldapbindpasswd": "très-secret"}, "demand", False),
        ("marie", {}, "never", False),
    ],
)
def test_ldap_line_passes_only_when_secure(monkeypatch, user, options, demand, ok):
    """The control fails on another user, no TLS, an inline password or no verification."""
    cluster = factory.cluster(**VARIABLES, databases="roles: {marie: {ldap: oui}}")
    words = tuple(map("=".join, (ldap_auth.hba_options(cluster.settings) | options).items()))
    rule = hba.HbaRule("1", "", "hostssl", ("app",), (user,), "all", "", "ldap", words)
    settings = render.ldap_configuration(cluster.topology).replace("demand", demand)
    monkeypatch.setattr(hba, "rules", lambda *_: (rule,))
    monkeypatch.setattr(hba, "sql", lambda *_: ())
    monkeypatch.setattr(hba, "inside", lambda *_: settings)

    found = hba.LDAP_CONTROL.check(cluster)

    assert found.ok is ok
    assert "très-secret" not in found.seen
