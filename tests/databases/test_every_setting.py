"""Give every setting that PG_SETTINGS allows another value than its default, through `up`."""

import json

from citadelle.backup import backups
from citadelle.clients import connect, postgres
from citadelle.model.parsing import pg_settings
from tests.multidc._sites import with_env
from tests.operator import invoke

SETTINGS = """
SELECT json_agg(json_build_array(lower(name), vartype, setting, unit, max_val, enumvals))
FROM pg_settings WHERE context <> 'internal' AND name !~ '^citadelle';
"""
IN_FORCE = "SELECT lower(name) FROM pg_file_settings WHERE applied AND sourcefile ~ 'base.conf';"
HOUR_MS = 3_600_000
# The rule below finds no usable value for these. None stands for a setting without another value
# in a container.
CHOSEN = {
    "application_name": "essai",
    "backtrace_functions": "essai",
    "bonjour": None,
    "bonjour_name": "essai",
    "createrole_self_grant": "set",
    "datestyle": "iso, dmy",
    "debug_discard_caches": None,
    "debug_io_direct": None,
    "default_table_access_method": None,
    "default_tablespace": None,
    "default_text_search_config": "pg_catalog.french",
    "default_transaction_isolation": "repeatable read",
    "huge_page_size": None,
    "huge_pages": "off",
    "lc_messages": "C",
    "lc_monetary": "fr_FR.UTF-8",
    "lc_numeric": "fr_FR.UTF-8",
    "lc_time": "fr_FR.UTF-8",
    "log_line_prefix": "%m ",
    "log_statement_stats": None,  # PostgreSQL refuses it beside the three finer ones.
    "output_plugin_libraries": "pgoutput",
    "plpgsql.extra_errors": "too_many_rows",
    "plpgsql.extra_warnings": "all",
    "restrict_nonsystem_relation_kind": "foreign-table",
    "syslog_ident": "essai",
    "temp_tablespaces": "pg_default",
    "timezone": "America/Martinique",
    "timezone_abbreviations": "India",
    "wal_consistency_checking": "btree",
    "wal_level": "logical",
}


def other_value(name, kind, value, unit, largest, words):
    """Return a valid value next to the one in force."""
    if name in CHOSEN:
        return CHOSEN[name]
    if kind == "bool":
        return "off" if value == "on" else "on"
    if kind == "enum":
        return words[(words.index(value) + 1) % len(words)]
    assert kind != "string", f"{name} needs a value in CHOSEN"
    if kind == "real":
        return str(min(float(value) + 0.01, float(largest))) if float(value) >= 0 else "1"
    if int(value) <= 0 and unit == "ms":
        return str(min(HOUR_MS, int(largest)))
    step = 16 if name.endswith("_buffers") else 1
    return str(int(value) + step if int(value) < int(largest) else int(value) - 1)


def test_cluster_serves_and_is_backed_up_with_every_allowed_setting(site):
    rows = [row for row in json.loads(site.sql(SETTINGS)) if not pg_settings.refusal(row[0])]
    chosen = {row[0]: value for row in rows if (value := other_value(*row))}
    assert {"transaction_timeout", "idle_session_timeout", "work_mem"} <= chosen.keys()

    with with_env(site.cluster, PG_SETTINGS=pg_settings.format_pairs(chosen.items())) as cluster:
        for node in cluster.pg:
            applied = postgres.run_sql(cluster.topology, node, IN_FORCE).split()
            assert chosen.keys() - {*applied, *pg_settings.NUMBERS, *pg_settings.WORDS} == set()
        connect.round_trip(cluster)
        backups.take(cluster, "incr", print)
        for task in ("status", "doctor", "plan"):
            done = invoke(cluster.home, task)
            assert done.returncode in ((0, 1) if task == "doctor" else (0,)), (
                done.stdout + done.stderr
            )
