-- Prints a line of JSON for each key that holds a value which its sequence has yet to give, or that
-- could not be read. It covers the sequences whose OID is between :first and :last.
--
-- Planning a query on a table runs the application's index expressions, so the table's owner must
-- read it. Unlike SET ROLE, a SECURITY DEFINER function lets no code take the session's role back.
-- Its transaction is read-only by then, and is rolled back.
SET client_min_messages = error;
SELECT $create$
CREATE FUNCTION pg_temp.check_keys(keys jsonb) RETURNS SETOF jsonb LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET row_security = off SET enable_seqscan = off
SET lock_timeout = '50ms' AS $body$
DECLARE
    -- Without an index that begins with the column, about this many pages are read.
    sampled_pages CONSTANT int := 128;
    one record;
    source text;
    furthest numeric;
    nearest numeric;
    upcoming numeric;
    finding jsonb;
BEGIN
    FOR one IN SELECT * FROM jsonb_to_recordset(keys) AS k (sequence text, relation text,
        root text, "column" text, step int8, bound int8, is_indexed bool, is_superuser bool)
    LOOP
        finding := NULL;
        BEGIN
            source := 'ONLY ' || one.relation;
            IF NOT one.is_indexed THEN
                source := format('%s TABLESAMPLE SYSTEM (%s) REPEATABLE (0)', source, 100.0
                    * sampled_pages / greatest(pg_relation_size(one.relation) / 8192, sampled_pages));
            END IF;
            EXECUTE format(CASE WHEN one.step > 0 THEN 'SELECT max(%s) FROM %s WHERE %1$s <= $1'
                ELSE 'SELECT min(%s) FROM %s WHERE %1$s >= $1' END, one."column", source)
                INTO furthest USING one.bound;
            -- The sequence is read after the table, because an insertion advances it first.
            upcoming := pg_sequence_last_value(one.sequence)::numeric + one.step;
            IF upcoming IS NULL AND furthest IS NOT NULL THEN
                EXECUTE format('SELECT last_value + is_called::int * $1::numeric FROM %s',
                    one.sequence) INTO upcoming USING one.step;
            END IF;
            IF (furthest - upcoming) * one.step >= 0 THEN
                EXECUTE format(CASE WHEN one.step > 0 THEN 'SELECT min(%s) FROM %s WHERE %1$s >= $1'
                    ELSE 'SELECT max(%s) FROM %s WHERE %1$s <= $1' END, one."column", source)
                    INTO nearest USING upcoming::int8;
                finding := to_jsonb(one) || jsonb_build_object(
                    'upcoming', upcoming, 'furthest', furthest, 'nearest', coalesce(nearest, furthest));
            END IF;
            -- Leaving the block by an error releases its locks, and undoes whatever was set.
            RAISE SQLSTATE 'CT000';
        EXCEPTION
            WHEN SQLSTATE 'CT000' THEN NULL;
            WHEN OTHERS THEN finding := to_jsonb(one) || jsonb_build_object('error', SQLSTATE);
        END;
        IF finding IS NOT NULL THEN
            RETURN NEXT finding;
        END IF;
    END LOOP;
END $body$ $create$ AS create_function \gset
-- A sequence feeds the column that owns it, or whose default is its next value, and the same column
-- of the partitions.
WITH RECURSIVE fed (sequence, root, relation, name) AS (
    SELECT sequence, coalesce(pg_partition_root(attrelid), attrelid), attrelid, attname FROM (
        SELECT objid, refobjid, refobjsubid FROM pg_depend JOIN pg_sequence ON seqrelid = objid
        WHERE classid = 'pg_class'::regclass AND refobjsubid > 0 AND seqrelid BETWEEN :first AND :last
        UNION SELECT seqrelid, adrelid, adnum FROM pg_attrdef a
            JOIN pg_depend ON (classid, objid, refclassid) = (a.tableoid, a.oid, 'pg_class'::regclass)
            JOIN pg_sequence ON seqrelid = refobjid
        WHERE pg_get_expr(adbin, 0) = format('nextval(%L::regclass)', seqrelid::regclass)
            AND seqrelid BETWEEN :first AND :last
    ) AS link (sequence, relation, number)
        JOIN pg_attribute ON (attrelid, attnum) = (relation, number)
    UNION SELECT sequence, root, inhrelid, name FROM fed JOIN pg_inherits ON inhparent = relation
        JOIN pg_class c ON c.oid = inhrelid AND relispartition
), keys AS (
    -- A superuser's table may also call the application's functions.
    SELECT CASE WHEN rolsuper THEN 'pg_read_all_data'::regrole ELSE relowner::regrole END AS reader,
        row_number() OVER (PARTITION BY relowner) / 500 AS batch,
        jsonb_build_object('sequence', sequence::regclass, 'relation', relation::regclass,
            'root', root::regclass, 'column', quote_ident(name), 'step', seqincrement,
            'bound', CASE WHEN seqincrement > 0 THEN seqmax ELSE seqmin END,
            'is_indexed', is_indexed, 'is_superuser', rolsuper) AS described
    FROM fed JOIN pg_sequence ON seqrelid = sequence JOIN pg_class c ON c.oid = relation
        JOIN pg_roles r ON r.oid = relowner
        JOIN pg_attribute ON (attrelid, attname) = (relation, name)
        JOIN pg_type t ON t.oid = atttypid,
        LATERAL (SELECT bool_or(indisunique) AS is_unique,
                bool_or(indkey[0] = attnum AND indpred IS NULL AND relam = 403) AS is_indexed
            FROM pg_index JOIN pg_class i ON i.oid = indexrelid
            WHERE indrelid = relation AND indisvalid AND attnum = ANY (indkey)) AS indexes
    WHERE relkind = 'r' AND relpersistence <> 't' AND is_unique AND NOT seqcycle
        AND ARRAY[atttypid, typbasetype] && '{int2,int4,int8,numeric}'::regtype[]::oid[]
        -- This also counts the insertions that have failed.
        AND pg_stat_get_tuples_inserted(relation) > 0
        -- A subscription copies no sequence; `db.import` sets them when it ends.
        AND relation NOT IN (SELECT srrelid FROM pg_subscription_rel)
)
-- The superuser's audit would take a line for each table. Traced tables keep theirs.
SELECT 'BEGIN', $$SET LOCAL pgaudit.log = 'ddl,role'$$, :'create_function',
    format('ALTER FUNCTION pg_temp.check_keys OWNER TO %s', reader), 'SET TRANSACTION READ ONLY',
    format('SELECT pg_temp.check_keys(%L)', jsonb_agg(described)), 'ROLLBACK'
FROM keys GROUP BY reader, batch \gexec
