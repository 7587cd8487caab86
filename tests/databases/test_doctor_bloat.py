"""Compare estimated bloat with what a rewrite frees; CITADELLE_PG_IMAGE spares the cluster."""

import pytest

from citadelle.observe import doctor_bloat, doctor_facts
from tests.databases._remedies import cure
from tests.databases._server import BASE

# Each of these shapes misleads a simpler estimate.
TABLES = {
    "narrow": ("", "n", 100_000),
    "padded": ("", "n, true a, 1::int8 b, true c, 1::int8 d, true e, 1::int8 f, true g", 30_000),
    "texts": ("", "n, md5(n::text) a, repeat('x', n % 300) b, now() c", 20_000),
    "sparse": ("", "n, CASE WHEN n % 50 = 0 THEN repeat('x', 900) END a, NULL::int8 b", 60_000),
    "wide": ("", "n, repeat('x', 1000 + n % 900) a", 3000),
    "spaced": ("WITH (fillfactor = 30)", "n, md5(n::text) a", 20_000),
    "toasted": ("", "n, (SELECT string_agg(md5(n || '-' || i), '') FROM few i) a", 600),
}
INDEXES = """
CREATE UNIQUE INDEX ON narrow (n); CREATE INDEX ON texts (upper(a), c) INCLUDE (n);
CREATE INDEX ON texts (a) WITH (fillfactor = 20); CREATE INDEX ON sparse (a, n) WHERE a IS NOT NULL;
"""


def create(server):
    script = "CREATE TEMP TABLE few AS SELECT generate_series(1, 300);"
    for name, (options, columns, rows) in TABLES.items():
        script += (
            f"CREATE TABLE {name} {options} AS SELECT {columns} FROM generate_series(1, {rows}) n;"  # noqa: S608  # constants
        )
    server.as_owner(script + INDEXES)


def estimates(server):
    rows, unread = doctor_facts.bloat(server, "pg1", [BASE])
    assert unread == []
    return rows


def size(server, name):
    return int(server.sql(f"SELECT pg_table_size('{name}')"))


def test_full_relations_are_not_named(server):
    create(server)
    server.sql("VACUUM ANALYZE")

    assert estimates(server) == []


def test_remedy_gives_back_about_what_was_estimated(server, monkeypatch):
    monkeypatch.setattr(doctor_bloat, "WASTED_BYTES", 0)
    monkeypatch.setattr(doctor_bloat, "SHOWN", 20)
    create(server)
    server.sql("ANALYZE")
    server.as_owner("".join(f"DELETE FROM {name} WHERE n % 7 > 0;" for name in TABLES))  # noqa: S608  # constants
    server.sql("VACUUM")
    rows = doctor_bloat.bloated(estimates(server))
    before = {row["name"]: size(server, row["name"]) for row in rows}

    cure(server, doctor_bloat.bloat)
    assert {f"public.{name}" for name in TABLES} < {*before}
    assert sum(row["is_index"] for row in rows) == 3
    for row in rows:
        freed = before[row["name"]] - size(server, row["name"])
        assert row["wasted"] == pytest.approx(freed, rel=0.1), row["name"]


def test_table_without_statistics_is_said_to_be_unknown(server):
    server.as_owner("CREATE TABLE t AS SELECT generate_series(1, 100000) n; VACUUM t")
    rows = estimates(server)

    assert doctor_bloat.bloated(rows) == []
    assert "public.t" in doctor_bloat.unknown(rows)[0]


def test_locked_table_is_estimated_too(server):
    server.as_owner("CREATE TABLE t AS SELECT generate_series(1, 100000) n")
    server.as_owner("DELETE FROM t WHERE n % 9 > 0; VACUUM ANALYZE t")
    server.hold("BEGIN; LOCK public.t")

    assert [row["name"] for row in doctor_bloat.bloated(estimates(server))] == ["public.t"]
