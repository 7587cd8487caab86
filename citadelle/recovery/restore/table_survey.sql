-- Prints, as JSON, what the copy knows of the table whose OID is :root. It follows table_describe.sql.
CREATE FUNCTION pg_temp.survey(root oid) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    tables oid[] := pg_temp.with_children(ARRAY[root]);
    names text[];
BEGIN
    names := ARRAY(SELECT oid::regclass::text FROM pg_class
        WHERE oid = ANY (tables) AND (relkind = 'f' OR relkind = 'r' AND relpersistence = 'u'));
    CALL pg_temp.refuse_any('not_backed_up', names);
    IF to_regclass('timescaledb_information.hypertables') IS NOT NULL THEN
        names := ARRAY(SELECT root::regclass::text FROM timescaledb_information.hypertables
            WHERE format('%I.%I', hypertable_schema, hypertable_name) = root::regclass::text);
        CALL pg_temp.refuse_any('hypertable', names);
    END IF;
    RETURN jsonb_build_object(
        'encoding', current_setting('client_encoding'),
        'database', (SELECT oid FROM pg_database WHERE datname = current_database()),
        'oid', root,
        'root', root::regclass::text,
        'tables', ARRAY(SELECT to_jsonb(t) FROM pg_temp.describe(tables) t),
        'rights', ARRAY(SELECT to_jsonb(r) FROM pg_temp.rights_on(tables) r),
        -- pg_dump --table leaves them out.
        'statistics', ARRAY(SELECT pg_get_statisticsobjdef(oid) FROM pg_statistic_ext
            WHERE stxrelid = ANY (tables)),
        -- The entries of pg_restore --list that tie a partition and its indexes to its parent.
        'attachments', ARRAY(
            SELECT format('; 0 0 %s ATTACH %s %s ',
                CASE c.oid WHEN root THEN 'TABLE' ELSE 'INDEX' END, nspname, relname)
            FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE relispartition AND (c.oid = root
                OR c.oid IN (SELECT indexrelid FROM pg_index WHERE indrelid = root))));
END $$;

SELECT pg_temp.survey(:root) AS survey \gset
ROLLBACK;
\echo :survey
