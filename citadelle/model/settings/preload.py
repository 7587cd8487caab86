"""Derive the libraries that PostgreSQL preloads, and find the settings that lack their library."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.model.settings.fields import ALWAYS_PRELOADED, PRELOADED, Settings

# These libraries ignore their settings unless they are preloaded. Each maps to the suffix of its
# package, which is empty if it comes with PostgreSQL. Libraries that a session loads on first use
# (plpgsql, pg_trgm, PostGIS) are not listed: their settings work, like an application's own.
PACKAGES = {
    "auth_delay": "",
    "auto_explain": "",
    "passwordcheck": "",
    "pg_prewarm": "",
    "credcheck": "credcheck",
    "pglogical": "pglogical",
    "powa": "powa",
    "bgw_replstatus": "bgw-replstatus",
    "pg_failover_slots": "pg-failover-slots",
    "pg_hint_plan": "pg-hint-plan",
    "pg_qualstats": "pg-qualstats",
    "pg_stat_kcache": "pg-stat-kcache",
    "pg_wait_sampling": "pg-wait-sampling",
    "set_user": "set-user",
    "pgextwlist": "pgextwlist",
    "pg_cron": "cron",
    "pg_partman_bgw": "partman",
    "pg_show_plans": "show-plans",
    "pg_squeeze": "squeeze",
    "timescaledb": "timescaledb",
}
# The prefix of a library's settings is its name, except for these.
PREFIXES = {
    "cron": "pg_cron",
    "extwlist": "pgextwlist",
    "squeeze": "pg_squeeze",
}
# A copy runs no scheduled job, so that it stays as it was at the restored moment. pg_squeeze is
# not listed: only a setting starts its jobs, and pg_upgrade fails on it unless it is preloaded.
SCHEDULERS = ("pg_cron", "pg_partman_bgw", "powa")


def on_nodes(s: Settings) -> str:
    """Return the nodes' shared_preload_libraries."""
    return ",".join((*ALWAYS_PRELOADED, *s.preloaded))


def on_copies(s: Settings) -> tuple[str, ...]:
    """Return the libraries that a restored copy and pg_upgrade load."""
    # pg_stat_kcache, for one, refuses to start without pg_stat_statements.
    first = ("pg_stat_statements", "pgaudit") if s.pg_preload else ("pgaudit",)
    return (*first, *(name for name in s.preloaded if name not in SCHEDULERS))


def library_of(setting: str) -> str:
    """Return the library that a setting's prefix names; it is empty without a prefix."""
    prefix = setting.rpartition(".")[0]
    return PREFIXES.get(prefix, prefix)


def idle_settings(s: Settings) -> dict[str, str]:
    """Return the settings of PG_SETTINGS that have no effect, because their library is absent."""
    unloaded = PACKAGES.keys() - {*s.preloaded}
    return {name: value for name, value in s.pg_settings if library_of(name) in unloaded}


def package_line(s: Settings, library: str) -> str:
    """Return the line of .env that adds a library's package, if it is known and not yet asked."""
    package = PACKAGES.get(library)
    if not package or package in s.pg_extensions:
        return ""
    return f"PG_EXTENSIONS={','.join((*s.pg_extensions, package))}"


def idle_message(s: Settings, setting: str) -> str:
    """Say, in French, that a setting has no effect, and which lines of .env give it one."""
    library = library_of(setting)
    implied = PACKAGES[library] in PRELOADED
    preload = "" if implied else f"PG_PRELOAD={','.join((*s.pg_preload, library))}"
    lines = " et ".join(filter(None, (package_line(s, library), preload)))
    return (
        f"PG_SETTINGS : {setting} est sans effet, car {library} n'est pas chargée. Écrivez "
        f"{lines} dans .env, ou retirez ce réglage"
    )


def warnings(s: Settings) -> Iterator[str]:
    """Yield a French warning for each setting that has no effect."""
    return (idle_message(s, name) for name in idle_settings(s))
