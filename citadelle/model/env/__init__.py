"""Create ``.env`` and ``machines.yml`` from their examples, edit ``.env``, migrate an old one."""

from citadelle.model.env.editing import (
    ADDED,
    EXAMPLE,
    MACHINES,
    change,
    create,
    create_inventory,
    defaults,
    load_inventory,
    migrate,
    needs_migration,
    store,
)
from citadelle.model.env.generation import ALPHABET, fill_example, generate_secret

__all__ = [
    "ADDED",
    "ALPHABET",
    "EXAMPLE",
    "MACHINES",
    "change",
    "create",
    "create_inventory",
    "defaults",
    "fill_example",
    "generate_secret",
    "load_inventory",
    "migrate",
    "needs_migration",
    "store",
]
