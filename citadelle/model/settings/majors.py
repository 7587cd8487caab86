"""List the supported major versions of PostgreSQL. CONTRIBUTING.md says how to add one."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Major:
    """What differs from one major version to another."""

    # The first minor version with the known security fixes: `upgrade` refuses an older one.
    fixed: int
    # The setting that bounds the autovacuum workers until the next restart, and its default.
    autovacuum_limit: tuple[str, int]
    # The oldest version that an image may install, if Debian 13 does not have this major version.
    minimum: str = ""


# The fixes are those of November 2026 (Debian's changelog of 17.12-0+deb13u1). For 18, they are
# assumed to come in the release that follows August's 18.6.
MAJORS = {
    "17": Major(fixed=12, autovacuum_limit=("autovacuum_max_workers", 3)),
    "18": Major(fixed=7, autovacuum_limit=("autovacuum_worker_slots", 16), minimum="18.6"),
}
# Debian 13's own version. The others come from Debian testing or from PGDG.
DEBIAN = next(number for number, major in MAJORS.items() if not major.minimum)
NEWEST = max(MAJORS, key=int)


def held(number: str) -> list[str]:
    """Return the versions in the images of this one: the previous one, if any, then itself.

    The previous one is for `pg_upgrade`, and opens the backups that were taken before it.
    """
    up_to_this = sorted((one for one in MAJORS if int(one) <= int(number)), key=int)
    return up_to_this[-2:]
