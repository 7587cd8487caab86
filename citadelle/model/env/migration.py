"""Translate the retired variables of an older ``.env`` to current ones and to the inventory."""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping

from citadelle.base.workspace import Home
from citadelle.model.settings.rules import BESIDE_MB, SESSION_MB
from citadelle.model.topology import PUBLISHED, credentials

# Format 1 had two load balancers and two poolers, each with its own variables.
NUMBERS = (1, 2)
# These defaults changed meaning: this one counted the connections of a single load balancer.
OLD_DEFAULTS = {"HAPROXY_CLIENTS_PER_ADDRESS": "50"}
# The variables of format 1, which had no machines.yml.
RETIRED = re.compile(r"FENCER|DATACENTERS|[A-Z]+\d_(DC|PRIORITY|((RW|RO|ADMIN)_)?PUBLISHED_PORT)")
# Format 1 lacked these secrets; each maps to the plane whose CA was introduced with it.
LATER_SECRETS = {"BACKUP_KEY": "backup", "WATCH_PASSWORD": "backup"}
# Up to format 9, the statistics of PgBouncer's console had no account of their own.
STATS_USER, STATS_PASSWORD = "PGBOUNCER_STATS_USER", "PGBOUNCER_STATS_PASSWORD"


def retired(values: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that no longer exist."""
    return {name: value for name, value in values.items() if RETIRED.fullmatch(name)}


def translated(values: Mapping[str, str]) -> dict[str, str]:
    """Return the variables under their current names, except those now in ``machines.yml``."""
    old = retired(values)
    gone = {*old, *(outdated_defaults(values) if old else ())}
    return published_ports(old) | {
        name: value for name, value in values.items() if name not in gone
    }


def compatible_defaults(values: Mapping[str, str]) -> dict[str, str]:
    """Return defaults for newer variables that stay compatible with an older file's values."""

    def number(name: str) -> int:
        # A value that is not a number is refused later, by name.
        return int(values[name]) if values[name].strip().isdecimal() else 0

    # Existing applications ran without refusals, so the operator must turn them on.
    found = {"PGBOUNCER_SESSION_STATE": "avertissement"}
    # The site's firewalls do not know the direct flow yet.
    found["POOLED_PATH_BETWEEN_MACHINES"] = "tunnel"
    # An existing site keeps its failover delay and its replication mode.
    found["SILENT_MACHINE_SECONDS"] = str(number("SUCCESSION_SECONDS"))
    found["REMOTE_REPLICATION"] = "asynchrone"
    # A relay that works may know the name that it has been greeted with.
    if values["ALERT_MAIL_ADDRESS"].strip():
        found["ALERT_MAIL_HELLO"] = values["CLUSTER_NAME"].strip().replace("_", "-")
    memory = number("PG_SHARED_BUFFERS_MB") + SESSION_MB * number("PG_MAX_CONNECTIONS") + BESIDE_MB
    if memory > number("PG_MEMORY_MB"):
        found["PG_MEMORY_MB"] = str(memory)
    if (pool := number("PGBOUNCER_POOL_SIZE")) <= number("PGBOUNCER_SESSIONS"):
        found["PGBOUNCER_SESSIONS"] = str(max(1, pool // 4))
    users = [value for name, value in values.items() if name.endswith("_USER")]
    if users.count(values["WATCH_USER"]) > 1:
        found["WATCH_USER"] = f"{values['WATCH_USER']}_web"
    return found


def derived_secrets(values: Mapping[str, str]) -> dict[str, str]:
    """Return the password of the console's statistics, for a file that predates their account.

    It derives one way from that of the console's administrator, who reads them too. Every command
    and every copy of the folder thus agree on it, both before and after `up` has written it.
    """
    administrator = values.get("PGBOUNCER_ADMIN_PASSWORD")
    if STATS_USER in values or STATS_PASSWORD in values or administrator is None:
        return {}
    digest = bytes.fromhex(credentials.salted(administrator, STATS_PASSWORD))
    return {STATS_PASSWORD: base64.b32encode(digest).decode().rstrip("=")}


def in_use(home: Home, variable: str) -> bool:
    """Tell whether a cluster may already use a variable, that is, whether its CA exists.

    Encrypted secrets always count as in use, since a clone may lack the CA.
    """
    authority = home.pki / LATER_SECRETS.get(variable, "server") / "ca.crt"
    return home.keyring.exists() or authority.is_file()


def inventory_changes(retired: Mapping[str, str]) -> dict[str, object]:
    """Return the changes to ``machines.example.yml``, as ``inventory.fill_example`` takes them."""
    found: dict[str, object] = {}
    if sites := retired.get("DATACENTERS"):
        found["datacenters"] = [site.strip() for site in sites.split(",")]
        # As in the example, these nodes go in the last datacenter, far from the primary.
        for node in ("backup1", "watch1"):
            found[node] = {"datacenter": sites.split(",")[-1].strip()}
    for node in {name.partition("_")[0] for name in retired}:
        own: dict[str, object] = {}
        if site := retired.get(f"{node}_DC"):
            own["datacenter"] = site.strip()
        if priority := retired.get(f"{node}_PRIORITY"):
            # A value that is not a number is refused later, with its line.
            own["priority"] = int(priority) if priority.strip().isdigit() else priority
        if own:
            found[node.lower()] = own
    return found


def outdated_defaults(values: Mapping[str, str | None]) -> list[str]:
    """Return the variables that still have a former default, and so take the new one."""
    return [name for name, old in OLD_DEFAULTS.items() if values.get(name) == old]


def published_ports(retired: Mapping[str, str]) -> dict[str, str]:
    """Merge the retired per-node port variables into the current lists of published ports."""
    found = {}
    for variable, kind in PUBLISHED.values():
        rest = variable.removeprefix(kind).removesuffix("s")
        old = [retired.get(f"{kind}{number}{rest}".upper()) for number in NUMBERS]
        if all(old):
            found[variable.upper()] = ",".join(port.strip() for port in old if port)
    return found
