"""Keep the declared secret settings out of pg_db_role_setting, which every account reads.

Sessions get them from a file (docker/extension/secret_settings.c). A copy may still come into the
catalog with a restored backup or a loaded dump, or be typed by hand.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

from citadelle.clients.postgres import run_sql
from citadelle.model.catalog import Catalog
from citadelle.model.catalog.secret_settings import SessionSetting
from citadelle.model.parsing.quoting import identifier
from citadelle.model.topology import Topology

# A server whose library does not read the file needs the catalog's values, and gives no row.
QUERY = """
SELECT coalesce(jsonb_agg(ARRAY[coalesce(datname::text, ''), coalesce(rolname::text, ''),
  lower(split_part(setting, '=', 1)), substr(setting, strpos(setting, '=') + 1)]), '[]')
FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase
LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) AS setting
WHERE current_setting('citadelle.secret_settings', true) IS NOT NULL;
"""


def find(topology: Topology, leader: str) -> list[SessionSetting]:
    """Return the catalog's copies of the declared secrets."""
    catalog = topology.settings.catalog
    if not catalog.secrets:
        return []
    rows = json.loads(run_sql(topology, leader, QUERY))
    return list(copies(catalog, [SessionSetting(*row) for row in rows]))


def copies(catalog: Catalog, stored: list[SessionSetting]) -> Iterator[SessionSetting]:
    """Yield the stored settings that a declared secret replaces, or that only repeat one."""
    secrets = list(catalog.session_secrets())
    for setting in stored:
        if any(_is_copy(catalog, setting, secret) for secret in secrets):
            yield setting


def _is_copy(catalog: Catalog, stored: SessionSetting, secret: SessionSetting) -> bool:
    if stored.name != secret.name.lower():
        return False
    if (stored.database, stored.account) == (secret.database, secret.account):
        return True
    if stored.value != secret.value:
        return False
    # The former state of a restored database is kept under a name that is not declared.
    if stored.database and stored.database not in catalog.databases_by_name:
        return True
    return secret.database in ("", stored.database) and secret.account in ("", stored.account)


def remove(topology: Topology, leader: str) -> bool:
    """Reset the catalog's copies of the declared secrets; return whether there were any."""
    statements = []
    for setting in find(topology, leader):
        target = identifier(setting.account) if setting.account else "ALL"
        if setting.database:
            target += f" IN DATABASE {identifier(setting.database)}"
        statements.append(f"ALTER ROLE {target} RESET {identifier(setting.name)};\n")
    if statements:
        run_sql(topology, leader, "".join(statements))
    return bool(statements)
