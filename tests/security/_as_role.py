"""Check a role's privileges by running statements as that role, rolling back each one.

A superuser session assumes the role (SET SESSION AUTHORIZATION), so no login is needed and only the
role's privileges are tested.
"""

from __future__ import annotations

from collections.abc import Mapping

from citadelle.model.topology import Topology
from tests.probes import postgres
from tests.security import _logins

# Only the SQLSTATE of each statement is printed, and its result is discarded.
SESSION = """\\set ON_ERROR_STOP off
\\o /dev/null
SET SESSION AUTHORIZATION "{user}";
"""
STATEMENT = "BEGIN;\n{sql};\n\\echo :SQLSTATE\nROLLBACK;\n"


def states(
    topology: Topology, node: str, account: str, sql: Mapping[str, str], *, database: str
) -> dict[str, str]:
    """Return the SQLSTATE of each statement, run as an account.

    In a statement, ``{role}``, ``{app}`` and ``{postgres}`` stand for those users.
    """
    s = topology.settings
    user, _ = _logins.login(s, account)
    names = {"role": user, "app": s.app_user, "postgres": s.postgres_user}
    body = "".join(STATEMENT.format(sql=text.format(**names)) for text in sql.values())
    script = SESSION.format(user=user) + body
    found = postgres.rows(topology, node, script, database=database)
    return dict(zip(sql, found, strict=True))
