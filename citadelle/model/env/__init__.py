"""Create ``.env`` and ``machines.yml`` from their examples, edit ``.env``, convert a folder."""

from citadelle.model.env.editing import (
    EXAMPLE,
    change,
    complete,
    create,
    create_inventory,
    defaults,
    store,
)
from citadelle.model.env.generation import ADDED, ALPHABET, MACHINES, fill_example, generate_secret

__all__ = [
    "ADDED",
    "ALPHABET",
    "EXAMPLE",
    "MACHINES",
    "change",
    "complete",
    "create",
    "create_inventory",
    "defaults",
    "fill_example",
    "generate_secret",
    "store",
]
