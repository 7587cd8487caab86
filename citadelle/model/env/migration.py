"""What an older ``.env`` says under names that no longer exist, told to what took their place."""

from __future__ import annotations

import re
from collections.abc import Mapping

from citadelle.base.workspace import Home
from citadelle.model.settings.rules import BESIDE_MB, SESSION_MB
from citadelle.model.topology.endpoints import PUBLISHED

# There were two load balancers and two poolers, each with variables of its own.
NUMBERS = (1, 2)
# Defaults that now mean something else: this one counted the connections of one load balancer.
OLD_DEFAULTS = {"HAPROXY_CLIENTS_PER_ADDRESS": "50"}
# The variables of format 1, which had no machines.yml.
RETIRED = re.compile(r"FENCER|DATACENTERS|[A-Z]+\d_(DC|PRIORITY|((RW|RO|ADMIN)_)?PUBLISHED_PORT)")
# Secrets that format 1 did not have, and a certificate authority that came with them.
LATER_SECRETS = {"BACKUP_KEY": "backup", "WATCH_PASSWORD": "backup"}


def retired(values: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that no longer exist."""
    return {name: value for name, value in values.items() if RETIRED.fullmatch(name)}


def translated(values: Mapping[str, str]) -> dict[str, str]:
    """Return the variables under today's names; what ``machines.yml`` takes is left out."""
    old = retired(values)
    gone = {*old, *(renewed(values) if old else ())}
    return ports(old) | {name: value for name, value in values.items() if name not in gone}


def fitted(values: Mapping[str, str]) -> dict[str, str]:
    """Return other defaults for later variables, where older choices contradict the usual."""

    def number(name: str) -> int:
        # What is no number is refused with its name, afterwards.
        return int(values[name]) if values[name].strip().isdecimal() else 0

    # Its applications ran without refusals: they start when the operator says so.
    found = {"PGBOUNCER_SESSION_STATE": "avertissement"}
    memory = number("PG_SHARED_BUFFERS_MB") + SESSION_MB * number("PG_MAX_CONNECTIONS") + BESIDE_MB
    if memory > number("PG_MEMORY_MB"):
        found["PG_MEMORY_MB"] = str(memory)
    if (pool := number("PGBOUNCER_POOL_SIZE")) <= number("PGBOUNCER_SESSIONS"):
        found["PGBOUNCER_SESSIONS"] = str(max(1, pool // 4))
    users = [value for name, value in values.items() if name.endswith("_USER")]
    if users.count(values["WATCH_USER"]) > 1:
        found["WATCH_USER"] = f"{values['WATCH_USER']}_web"
    return found


def in_use(home: Home, variable: str) -> bool:
    """Tell whether a cluster may already depend on a variable's value: none runs without its CA."""
    return (home.pki / LATER_SECRETS.get(variable, "server") / "ca.crt").is_file()


def places(retired: Mapping[str, str]) -> dict[str, object]:
    """Return what differs from ``machines.example.yml``, as ``places.fill`` takes it."""
    found: dict[str, object] = {}
    if sites := retired.get("DATACENTERS"):
        found["datacenters"] = [site.strip() for site in sites.split(",")]
        # Far from the primary, as in the example.
        for node in ("backup1", "watch1"):
            found[node] = {"datacenter": sites.split(",")[-1].strip()}
    for node in {name.partition("_")[0] for name in retired}:
        own: dict[str, object] = {}
        if site := retired.get(f"{node}_DC"):
            own["datacenter"] = site.strip()
        if priority := retired.get(f"{node}_PRIORITY"):
            # What is no number is refused with its line, as anybody's mistake.
            own["priority"] = int(priority) if priority.strip().isdigit() else priority
        if own:
            found[node.lower()] = own
    return found


def renewed(values: Mapping[str, str | None]) -> list[str]:
    """Return the variables that nobody has chosen, and whose default is another one now."""
    return [name for name, old in OLD_DEFAULTS.items() if values.get(name) == old]


def ports(retired: Mapping[str, str]) -> dict[str, str]:
    """Return the lists of published ports, by variable."""
    found = {}
    for variable, kind in PUBLISHED.values():
        rest = variable.removeprefix(kind).removesuffix("s")
        old = [retired.get(f"{kind}{number}{rest}".upper()) for number in NUMBERS]
        if all(old):
            found[variable.upper()] = ",".join(port.strip() for port in old if port)
    return found
