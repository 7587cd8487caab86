"""Test that the audit's queries on roles and code ignore ordinary use and report anything more.

Each case is set up on the running cluster and queried within a transaction that is rolled back.
"""

from __future__ import annotations

import pytest

from citadelle.audit.controls import roles
from citadelle.model.cluster import Cluster
from tests.probes import postgres

pytestmark = pytest.mark.disposable(reason="They alter the site's roles and extensions.")

AS_APPLICATION = 'SET SESSION AUTHORIZATION "{app}"; {} RESET SESSION AUTHORIZATION;'
ORDINARY = {
    "extension de confiance": AS_APPLICATION.format(
        "CREATE EXTENSION pg_trgm SCHEMA public; CREATE EXTENSION pgcrypto SCHEMA public;",
        app="{app}",
    ),
    "extension faite par le superutilisateur": "CREATE EXTENSION pgrowlocks SCHEMA public;",
    "délai d'un rôle": "ALTER ROLE \"{app}\" SET statement_timeout = '30s';",
    "personnes dans un groupe": """
        CREATE ROLE audit_equipe; CREATE ROLE audit_personne LOGIN;
        GRANT audit_equipe, "{app}" TO audit_personne;""",
}
# Each case has the SQL to run, the audit's query, and the row that the query must then return.
NOT_ORDINARY = {
    "dblink": ("CREATE EXTENSION dblink SCHEMA public;", roles.FOREIGN, "extension dblink"),
    "serveur étranger": (
        "CREATE EXTENSION postgres_fdw SCHEMA public; "
        "CREATE SERVER audit_ailleurs FOREIGN DATA WRAPPER postgres_fdw;",
        roles.FOREIGN,
        "serveur étranger audit_ailleurs",
    ),
    "lecture de tout": (
        'GRANT pg_read_all_data TO "{app}";',
        roles.MEMBERS,
        "{app} dans pg_read_all_data",
    ),
    "rôle du cluster": (
        'CREATE ROLE audit_personne; GRANT "{monitoring}" TO audit_personne;',
        roles.MEMBERS,
        "audit_personne dans {monitoring}",
    ),
    "rôle de la trace": (
        'GRANT citadelle_audit TO "{app}";',
        roles.MEMBERS,
        "{app} dans citadelle_audit",
    ),
    "réglage de tous": (
        "ALTER DATABASE \"{database}\" SET statement_timeout = '1s';",
        roles.OVERRIDES,
        "tous ({database}) : statement_timeout",
    ),
}
QUESTIONS = (
    roles.SUPERUSERS,
    roles.POWERS,
    roles.MEMBERS,
    roles.PUBLIC_SCHEMAS,
    roles.FOREIGN,
    roles.DEFINERS,
    roles.OVERRIDES,
    roles.SUPERUSER_OBJECTS,
)


def _named(cluster: Cluster, text: str) -> str:
    s = cluster.settings
    return text.format(app=s.app_user, monitoring=s.monitoring_user, database=s.app_database)


def _answers(cluster: Cluster, leader: str, orders: str, *questions: str) -> set[str]:
    """Return the rows of the audit's queries in the application's database after this SQL."""
    script = f"BEGIN;\n{_named(cluster, orders)}\n{''.join(questions)}\nROLLBACK;\n"
    database = cluster.settings.app_database
    return set(postgres.rows(cluster.topology, leader, script, database=database))


@pytest.mark.parametrize("orders", ORDINARY.values(), ids=ORDINARY)
def test_ordinary_use_is_conforming(cluster: Cluster, leader: str, orders: str) -> None:
    """Following docs/connexion.md and docs/changements.md must not change the audit's result."""
    assert _answers(cluster, leader, orders, *QUESTIONS) == _answers(
        cluster, leader, "", *QUESTIONS
    )


@pytest.mark.parametrize(("orders", "question", "row"), NOT_ORDINARY.values(), ids=NOT_ORDINARY)
def test_wider_access_or_database_setting_is_reported(
    cluster: Cluster, leader: str, orders: str, question: str, row: str
) -> None:
    found = _answers(cluster, leader, orders, question) - _answers(cluster, leader, "", question)

    assert found == {_named(cluster, row)}
