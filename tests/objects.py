"""List the engine's objects that bear a cluster's name, whatever their labels."""

from __future__ import annotations

from citadelle.clients import engine

LABEL = "fr.citadelle.cluster"


def named(kind: str, cluster: str) -> list[str]:
    """Return the names of the containers, networks or volumes that begin with a cluster's name.

    A search by label would miss the objects created without one. The label only serves to exclude
    another cluster whose name begins with this one's.
    """
    everything = ["--all"] if kind == "container" else []
    field = "Names" if kind == "container" else "Name"
    listed = f'{{{{.{field}}}}} {{{{.Label "{LABEL}"}}}}'
    rows = engine.cli.docker(kind, "ls", *everything, "--format", listed).splitlines()
    found = (row.partition(" ") for row in rows)
    mine = (f"{cluster}-", f"{cluster}_")
    return sorted(name for name, _, of in found if name.startswith(mine) and of in ("", cluster))
