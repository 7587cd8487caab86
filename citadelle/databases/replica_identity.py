"""Find the tables on which a publication makes UPDATE and DELETE fail (manual, 29.1).

Only the catalog is read, and no table is locked.
"""

from __future__ import annotations

import json

from citadelle.clients.postgres import run_sql
from citadelle.model.topology import Topology

# These are the tables that a publication can hold. A partitioned table's identity does not count,
# only those of its partitions. A deferrable key is no identity. Since PostgreSQL 18, an identity
# cannot include a generated column that is not published, and a virtual one never is.
_TABLES = """
    SELECT c.oid, format('%I.%I', nspname, relname) AS name,
        relreplident <> 'f' AND i.indexrelid IS NULL AS has_no_identity,
        g.numbers IS NOT NULL AS has_generated_columns, g.has_virtual,
        coalesce(relreplident = 'f' AND g.numbers IS NOT NULL
            OR g.numbers && (indkey::int2[])[0:indnkeyatts - 1], false) AS has_generated_identity
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        LEFT JOIN pg_index i ON indrelid = c.oid AND indisvalid AND indimmediate
            AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END
        LEFT JOIN (SELECT attrelid, array_agg(attnum) AS numbers,
                bool_or(attgenerated = 'v') AS has_virtual
            FROM pg_attribute WHERE attgenerated <> '' AND NOT attisdropped
                AND current_setting('server_version_num')::int >= 180000
            GROUP BY attrelid) AS g ON attrelid = c.oid
    WHERE relkind = 'r' AND relpersistence = 'p' AND c.oid >= 16384"""
_UNUSABLE = f"""
    SELECT coalesce(json_agg(name ORDER BY name), '[]') FROM ({_TABLES}) AS t
    WHERE has_no_identity OR has_generated_identity;"""  # noqa: S608  # a constant
# These tables refuse UPDATE or DELETE now. A partition is also published through its ancestors.
PUBLISHED = f"""
    WITH unusable AS MATERIALIZED (
        SELECT * FROM ({_TABLES}) AS t WHERE has_no_identity OR has_generated_identity
    ), lineage AS MATERIALIZED (
        SELECT u.oid, c.oid AS member, relnamespace
        FROM unusable u, LATERAL (SELECT u.oid UNION SELECT pg_partition_ancestors(u.oid)) a (oid)
            JOIN pg_class c ON c.oid = a.oid
    ), covered (oid, publication, lists_columns) AS (
        SELECT u.oid, p.oid, false FROM unusable u JOIN pg_publication p ON puballtables
        UNION SELECT l.oid, prpubid, prattrs IS NOT NULL
            FROM lineage l JOIN pg_publication_rel ON prrelid = member
        UNION SELECT l.oid, pnpubid, false
            FROM lineage l JOIN pg_publication_namespace ON pnnspid = relnamespace
    )
    SELECT name, min(pubname::text) AS publication,
        NOT bool_or(has_generated_columns OR lists_columns) AS can_be_full
    FROM unusable JOIN covered USING (oid) JOIN pg_publication p ON p.oid = publication
    WHERE (pubupdate OR pubdelete) AND (has_no_identity
        OR NOT lists_columns AND (has_virtual OR to_jsonb(p) ->> 'pubgencols' = 'n'))
    GROUP BY name ORDER BY name"""  # noqa: S608  # a constant


def unusable(topology: Topology, node: str, database: str) -> list[str]:
    """Return the quoted names of the tables that a publication FOR ALL TABLES would break."""
    names: list[str] = json.loads(run_sql(topology, node, _UNUSABLE, database=database))
    return names
