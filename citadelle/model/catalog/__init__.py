"""Model the applications' databases and roles, declared in ``databases.yml`` and ``.env``."""

from citadelle.model.catalog.declarations import (
    DBA,
    DBA_PREDEFINED_ROLES,
    FILE,
    GROUP_PROFILES,
    LISTING_DATABASE,
    READ_ONLY,
    Access,
    Catalog,
    Database,
    Extension,
    Pairs,
    Profile,
    Role,
    Slot,
    is_on,
    refusal,
)

__all__ = [
    "DBA",
    "DBA_PREDEFINED_ROLES",
    "FILE",
    "GROUP_PROFILES",
    "LISTING_DATABASE",
    "READ_ONLY",
    "Access",
    "Catalog",
    "Database",
    "Extension",
    "Pairs",
    "Profile",
    "Role",
    "Slot",
    "is_on",
    "refusal",
]
