"""Test the LDAP and DBA settings in .env and databases.yml, and who may connect where."""

import pytest
import yaml
from postgres import launch

from citadelle.base.errors import CitadelleError
from citadelle.databases import state
from citadelle.deploy import compose, delivery, render
from citadelle.model.network import ldap_auth
from citadelle.model.topology.roles import Container, Role
from citadelle.observe import rights
from tests.unit import factory, pki_home

PASSWORD = "secret de l'annuaire"
SEARCH = {
    "LDAP_ADDRESS": "192.0.2.10",
    "LDAP_NAME": "dc1.chu.test",
    "LDAP_CA": "annuaire.crt",
    "LDAP_BASE_DN": "dc=chu,dc=test",
    "LDAP_BIND_DN": 'cn=la "recherche",dc=chu,dc=test',
    "LDAP_BIND_PASSWORD": PASSWORD,
}
SIMPLE = SEARCH | dict.fromkeys(("LDAP_BASE_DN", "LDAP_BIND_DN", "LDAP_BIND_PASSWORD"), "")
SIMPLE |= {"LDAP_USER_DN": "$username@chu.test"}
FILE = """
roles:
  +gens: {ldap: oui, databases: {app: read-only}, networks: [10.20.0.0/16]}
  marie: {groups: [gens]}
  paul: {dba: oui, networks: [10.30.0.0/16]}
"""
PG, POOLER = Container("pg1", Role.PG, "pg1"), Container("pgbouncer1", Role.PGBOUNCER, "pgbouncer1")


@pytest.mark.parametrize(
    ("variables", "roles", "cause"),
    [
        (SEARCH | {"LDAP_CA": ""}, "", "LDAP_CA est vide"),
        (SEARCH | {"LDAP_NAME": ""}, "", "LDAP_NAME doit dire"),
        (SEARCH | {"LDAP_ADDRESS": "127.0.0.1"}, "", "c'est lui-même"),
        (SEARCH | {"LDAP_BASE_DN": ""}, "", "un seul des deux"),
        (SEARCH | {"LDAP_USER_DN": "uid=$username"}, "", "un seul des deux"),
        (SEARCH | {"LDAP_BIND_PASSWORD": ""}, "", "vont ensemble"),
        (SEARCH | {"LDAP_FILTER": "(uid=marie)"}, "", "LDAP_FILTER"),
        (SEARCH | {"LDAP_FILTER": "(&(uid=$username)(a=b)"}, "", "LDAP_FILTER"),
        (SEARCH | {"LDAP_BASE_DN": "dc=a\nhostssl all"}, "", "caractère de contrôle"),
        (SEARCH | {"IMPORT_ADDRESS": "192.0.2.9", "IMPORT_PORT": "636"}, "", "déjà ce port"),
        (SIMPLE | {"LDAP_USER_DN": "uid=marie"}, "", "doit contenir"),
        ({}, "marie: {ldap: oui}", "ligne 1 : marie : ldap demande LDAP_ADDRESS"),
        (SEARCH, "marie: {ldap: oui, expires: 2030-01-01}", "expires est sans effet"),
        (SEARCH, "app: {ldap: oui}", "pour des personnes"),
        ({}, "+g: {dba: oui}, app: {groups: [g]}", "pour des personnes"),
        (SEARCH, "'a(b)': {ldap: oui}", "ne lirait pas"),
        (SIMPLE, "'a,ou=admins': {ldap: oui}", "ne lirait pas"),
        ({}, "citadelle_dba: {}", "réservé"),
    ],
)
def test_invalid_role_or_ldap_settings_are_refused(variables, roles, cause):
    with pytest.raises(CitadelleError, match=cause):
        factory.topology(**variables, databases=f"roles: {{{roles}}}")


def test_filter_of_active_directory_is_taken():
    """The filter selects the enabled accounts of a group, including nested groups."""
    text = (
        "(&(sAMAccountName=$username)(memberOf:1.2.840.113556.1.4.1941:=cn=DBA,dc=chu,dc=test)"
        "(!(userAccountControl:1.2.840.113556.1.4.803:=2)))"
    )

    assert text in ldap_auth.hba_method(factory.topology(**SEARCH, LDAP_FILTER=text).settings)


@pytest.mark.parametrize("pooling", ["souple", "strict"])
def test_hba_limits_people_by_path_database_and_network(pooling):
    """An LDAP user connects only directly, and a DBA to any database, from their networks."""
    topology = factory.topology(**SEARCH, POOLING=pooling, databases=FILE)
    server = rights.parse_hba(render.files(topology, PG, "0" * 64)["pg_hba.conf"])
    pooler = rights.parse_hba(render.files(topology, POOLER, "0" * 64)["pgbouncer_hba.conf"])

    def ways(lines, role, database):
        found = rights.matching_rules(lines, role, (), [database])
        closed = [(f"{one}/32", "reject") for one in topology.balancer_addresses()]
        found = [(line.address, line.method) for line in found if not line.certificate]
        return [way for way in found if way not in closed]

    assert ways(server, "marie", "app") == [("10.20.0.0/16", "ldap")]
    assert ways(server, "marie", "postgres") == ways(pooler, "marie", "app") == []
    for lines, database in ((server, "app"), (server, "postgres"), (pooler, "app")):
        assert ways(lines, "paul", database) == [("10.30.0.0/16", "scram-sha-256")]
    assert ways(pooler, "paul", "postgres") == []


def test_only_the_relay_is_new_and_nothing_restarts(tmp_path):
    """The password is in one file per PostgreSQL, and the relay has the directory's name."""
    home = pki_home.issue(tmp_path)
    (tmp_path / "annuaire.crt").write_bytes((home.pki / "server" / "ca.crt").read_bytes())
    before, after = factory.cluster(home), factory.cluster(home, **SEARCH, databases=FILE)
    digests = delivery.digests(after)
    services = yaml.safe_load(compose.file(after.topology, digests))["services"]
    holding = [
        f"{one.name}/{path}"
        for one in after.topology.consumers
        for path, content in delivery.files(after, one).items()
        if PASSWORD.encode() in content
    ]
    domain = launch.DIRECTORY["LOCALDOMAIN"]

    assert dict(digests.items() - delivery.digests(before).items()).keys() == {"pg1-import"}
    assert compose.wanted(before) == compose.wanted(after.with_settings(ldap_port=389))
    assert holding == [f"{node}/ldap.secret" for node in after.pg]
    assert services["pg1-import"]["networks"]["pg"]["aliases"] == [f"dc1.chu.test.{domain}"]


def test_members_take_after_their_group():
    """LDAP applies to each member's account, since the group itself cannot log in."""
    specs = state.wanted(factory.topology(**SEARCH, databases=FILE), state.State())

    assert specs[state.ROLE, "marie"]["ldap"]
    assert "ldap" not in specs[state.ROLE, "gens"]
    assert specs[state.ROLE, "paul"]["member_of"] == ["citadelle_dba"]
