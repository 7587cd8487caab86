"""Tell from the catalog which declared databases refuse logins or writes, and why."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from citadelle.base.progress import printable
from citadelle.deploy import render
from citadelle.model.finding import Code, Finding
from citadelle.model.parsing.quoting import literal
from citadelle.model.settings import Settings

LOOKUP, COLLATION = "pooler_lookup", "collation"
# The keys are those of config/postgresql/ouverture.sql.j2.
REASONS = {
    "absent": "n'existe plus",
    "invalid": "est inutilisable, car un DROP DATABASE a été interrompu",
    "connections_forbidden": "refuse toute connexion (ALLOW_CONNECTIONS false)",
    "database_limit": "refuse toute connexion (CONNECTION LIMIT 0)",
    "no_login": "refuse son compte {role} (NOLOGIN)",
    "no_password": "refuse son compte {role}, qui n'a plus de mot de passe",
    "role_limit": "refuse son compte {role} (CONNECTION LIMIT 0)",
    "expired": "refuse son compte {role}, qui a expiré (VALID UNTIL)",
    "no_connect": "refuse son compte {role}, qui n'a plus le droit CONNECT",
    "privileged": "est fermée à {role} par PgBouncer (SUPERUSER, REPLICATION ou BYPASSRLS)",
    "read_only": "refuse les écritures de {role} (default_transaction_read_only)",
}


@dataclass(frozen=True)
class Refusal:
    """Why a database refuses logins or writes; ``role`` is the account that was judged."""

    role: str
    reason: str


def query(s: Settings) -> str:
    """Return SQL that prints one line of JSON, or nothing on a cluster without a record."""
    verdicts = render.template("postgresql/ouverture.sql.j2", s=s)
    sql = "SELECT coalesce(jsonb_object_agg(datname, ARRAY[rolname, reason]), '{}') "
    sql += f"FROM ({verdicts}\n) AS v WHERE reason <> ''"  # our template
    return f"SELECT {literal(sql)} WHERE to_regclass('citadelle.declared') IS NOT NULL \\gexec\n"


def parse(s: Settings, output: str) -> dict[str, Refusal]:
    """Return the refusals by database, leaving out those that databases.yml no longer declares."""
    rows = json.loads(output.strip() or "{}")
    return {name: Refusal(*row) for name, row in sorted(rows.items()) if name in s.databases}


def findings(found: Mapping[str, Refusal]) -> Iterator[Finding]:
    """Yield the refusals, each with the next command."""
    for name, one in found.items():
        if one.reason == LOOKUP:
            continue
        if one.reason == COLLATION:
            what = (
                "est fermée, car ses index de textes suivent l'ordre d'une autre version d'ICU ou "
                "de la libc"
            )
            remedy = "« invoke up » les refait"
        else:
            what = REASONS[one.reason].format(role=one.role)
            remedy = "« invoke plan » dit quoi faire"
        text = printable(f"la base « {name} » {what}")
        yield Finding(Code.CLOSED_DATABASE, text, name, remedy=remedy)
    if any(one.reason == LOOKUP for one in found.values()):
        text = "PgBouncer ne peut plus vérifier les mots de passe"
        yield Finding(Code.CLOSED_DATABASE, text, remedy="« invoke up » le répare")


def application_refusal(s: Settings, found: Mapping[str, Refusal]) -> str:
    """Return why APP_USER cannot write in APP_DATABASE, even on purpose; empty if it can."""
    database = s.catalog.database(s.app_database)
    role = next(role for role in s.catalog.roles if role.name == s.app_user)
    if database.connection_limit == 0 or not role.login or role.connection_limit == 0:
        return printable(f"databases.yml ferme « {database.name} » à {role.name}")
    if not s.catalog.writers[database.name][role.name]:
        return printable(f"databases.yml met « {database.name} » en lecture seule")
    own = found.get(database.name)
    return str(next(findings({database.name: own}))) if own and own.reason != LOOKUP else ""
