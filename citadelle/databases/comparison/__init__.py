"""Compare a copied database with its source, and describe the differences in French. Pure."""

from citadelle.databases.comparison.inventory import (
    EVERYBODY,
    Inventory,
    collation_differences,
    differences,
    locale_differences,
    role_differences,
    setting_differences,
)
from citadelle.databases.comparison.summaries import MAX_NAMES, listed, roles_verdict, verdict

__all__ = [
    "EVERYBODY",
    "MAX_NAMES",
    "Inventory",
    "collation_differences",
    "differences",
    "listed",
    "locale_differences",
    "role_differences",
    "roles_verdict",
    "setting_differences",
    "verdict",
]
