"""Convert format 1, which had no ``machines.yml``, no backups and no monitoring."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

from citadelle.model.env import env_secrets, generation
from citadelle.model.env.migration.folder import Folder
from citadelle.model.topology import PUBLISHED

# It had two load balancers and two poolers, each with its own variables.
NUMBERS = (1, 2)
RETIRED = re.compile(r"FENCER|DATACENTERS|[A-Z]+\d_(DC|PRIORITY|((RW|RO|ADMIN)_)?PUBLISHED_PORT)")
NAME = re.compile(r"(?:export +)?([A-Z0-9_]+)")
CLIENT_LIMIT = "HAPROXY_CLIENTS_PER_ADDRESS"
PORTS_EFFECT = "Les ports publiés restent les mêmes."


def convert(folder: Folder) -> None:
    """Move the nodes' variables to ``machines.yml`` and to lists, and draw the new secrets."""
    retired = {name: value for name, value in folder.values.items() if RETIRED.fullmatch(name)}
    if not retired:
        return
    if not folder.home.machines.exists():
        folder.machines = generation.machines(_inventory_changes(retired))
    for name in retired:
        folder.remove(name, _effect(name))
    folder.env_text = _without(folder.env_text, retired)
    for name, ports in _published_ports(retired).items():
        if name not in folder.values:
            folder.assign(name, ports, PORTS_EFFECT)
    if folder.values.get(CLIENT_LIMIT) == "50":
        folder.assign_default(
            CLIENT_LIMIT, "Cette limite compte les deux HAProxy ensemble, et suit les connexions."
        )
    for name in env_secrets.BACKUP_PLANE_SECRETS:
        # Nothing can deliver these before they are written: that needs a CA, which `invoke certs`
        # issues after the conversion.
        if name not in folder.values and not env_secrets.in_use(folder.home, name):
            effect = "Ce secret est tiré au hasard : lancez ensuite « invoke vault.export »."
            folder.assign(name, generation.generate_secret(), effect)
            folder.drawn.add(name)


def _effect(name: str) -> str:
    if name == "FENCER":
        return "Les pods remplacent eux-mêmes un primaire mort : désactivez l'unité du fencer."
    if name.endswith("_PORT"):
        return PORTS_EFFECT
    return "machines.yml dit maintenant où sont les nœuds, et leurs priorités : relisez-le."


def _inventory_changes(retired: Mapping[str, str]) -> dict[str, object]:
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


def _published_ports(retired: Mapping[str, str]) -> dict[str, str]:
    """Merge the retired per-node port variables into the current lists of published ports."""
    found = {}
    for variable, kind in PUBLISHED.values():
        rest = variable.removeprefix(kind).removesuffix("s")
        old = [retired.get(f"{kind}{number}{rest}".upper()) for number in NUMBERS]
        if all(old):
            found[variable.upper()] = ",".join(port.strip() for port in old if port)
    return found


def _without(text: str, names: Collection[str]) -> str:
    """Remove these variables from the text, and any comment block left without a variable."""

    def kept(found: re.Match[str]) -> str:
        lines = found[2].splitlines(keepends=True)
        left = [line for line in lines if _name(line) not in names]
        return found[1] + "".join(left) if left else ""

    return generation.PARAGRAPH.sub(kept, text)


def _name(line: str) -> str:
    found = NAME.match(line)
    return found[1] if found else ""
