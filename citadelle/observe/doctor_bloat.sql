-- Estimates the space that rewriting each table and each B-tree index would give back. It compares
-- the pages and the rows that the last VACUUM or ANALYZE counted with the width of the columns, so it
-- reads and locks no table. Where a width is uncertain it takes the larger, which understates the gain.
-- The sizes of the headers are in the manual, "Database Page Layout".
WITH relation AS (
    SELECT c.oid, relkind = 'i' AS is_index, relpages, reltuples, relnatts, reltoastrelid,
        indrelid, indkey,
        coalesce((SELECT option_value::int FROM pg_options_to_table(reloptions)
            WHERE option_name = 'fillfactor'), CASE relkind WHEN 'i' THEN 90 ELSE 100 END) AS fillfactor
    FROM pg_class c JOIN pg_am m ON m.oid = relam LEFT JOIN pg_index ON indexrelid = c.oid
    WHERE relpersistence <> 't' AND c.oid >= 16384 AND relnamespace <> 'pg_toast'::regnamespace
        AND (relkind IN ('r', 'm') AND amname = 'heap' OR amname = 'btree' AND indisvalid AND NOT indisexclusion)
        AND relpages::int8 + coalesce((SELECT t.relpages FROM pg_class t WHERE t.oid = c.reltoastrelid), 0) >= 128
), field AS (
    -- An index has statistics only for its expressions. It may leave out the null values.
    SELECT r.oid, attnum, attlen, stawidth, CASE WHEN is_index THEN 0 ELSE stanullfrac END AS nulls,
        stanullfrac > 0 AS has_nulls,
        CASE WHEN attlen < 0 AND stawidth < 127 THEN 1
            ELSE CASE attalign WHEN 'd' THEN 8 WHEN 'i' THEN 4 WHEN 's' THEN 2 ELSE 1 END END AS alignment
    FROM relation r JOIN pg_attribute ON attrelid = r.oid AND attnum > 0 AND NOT attisdropped
        LEFT JOIN LATERAL (SELECT stawidth, stanullfrac FROM pg_statistic WHERE NOT stainherit
            AND starelid = CASE WHEN indkey[attnum - 1] > 0 THEN indrelid ELSE r.oid END
            AND staattnum = coalesce(nullif(indkey[attnum - 1], 0), attnum) LIMIT 1) AS statistics ON true
    WHERE attgenerated <> 'v'
), padded AS (
    -- A value is padded unless the previous one is known to end on its boundary.
    SELECT oid, stawidth, has_nulls, (1 - nulls) * (stawidth + greatest(alignment - lag(
        CASE WHEN attlen < 0 OR has_nulls OR attlen % alignment > 0 THEN 1 ELSE alignment END, 1, 8)
        OVER (PARTITION BY oid ORDER BY attnum), 0)) AS width
    FROM field
), content AS (
    SELECT oid, sum(width) AS width, bool_or(has_nulls) AS has_nulls, bool_and(stawidth IS NOT NULL) AS is_analyzed
    FROM padded GROUP BY oid
), sized AS (
    SELECT r.oid, is_index, r.relpages::int8 + coalesce(toast.relpages, 0) AS pages,
        r.reltuples = 0 OR r.reltuples > 0 AND is_analyzed AS is_known,
        least(r.relpages, 1 + ceil(r.reltuples / greatest(1, floor(8152 * fillfactor / 100
            / (4 + 8 * ceil(header / 8.0) + 8 * ceil(coalesce(width, 0) / 8))))))
        -- A page of TOAST holds at least four chunks.
        + coalesce(least(toast.relpages, ceil(greatest(toast.reltuples, 0) / 4)), 0) AS needed
    FROM relation r JOIN content USING (oid) LEFT JOIN pg_class toast ON toast.oid = r.reltoastrelid,
        LATERAL (SELECT CASE WHEN is_index THEN 8 ELSE 23 END
            + CASE WHEN has_nulls THEN ceil(r.relnatts / 8.0) ELSE 0 END AS header) AS tuple
)
SELECT oid::regclass::text AS name, is_index, 8192 * pages AS bytes,
    CASE WHEN is_known THEN 8192 * (pages - needed)::int8 END AS wasted
FROM sized WHERE NOT is_known OR needed < 0.7 * pages
