-- Begins a transaction of the database's owner, in the copy or in the cluster, and defines how both
-- describe a table. This file is ASCII, which a database of any encoding accepts.
\set SHOW_CONTEXT never
\out /dev/null
BEGIN ISOLATION LEVEL READ COMMITTED, READ WRITE;
SET LOCAL transaction_timeout = 0;
SET LOCAL statement_timeout = 0;
SET LOCAL idle_in_transaction_session_timeout = 0;
-- Compiling the queries of the catalog would take longer than running them.
SET LOCAL jit = off;
SET LOCAL standard_conforming_strings = on;
-- A policy that would hide rows raises an error instead.
SET LOCAL row_security = off;
SELECT pg_catalog.set_config('search_path', '', true);
-- The bytes of a SQL_ASCII database may not be UTF-8, and must not change.
SELECT set_config('client_encoding', 'SQL_ASCII', true) WHERE getdatabaseencoding() = 'SQL_ASCII';

-- table_load.py has a sentence for each reason.
CREATE PROCEDURE pg_temp.refuse_any(reason text, names text[]) LANGUAGE plpgsql AS $$
BEGIN
    IF cardinality(names) > 0 THEN
        RAISE 'citadelle_refusal %', jsonb_build_object('reason', reason, 'names', names);
    END IF;
END $$;

-- The tables, with their partitions and inheritance children at every level.
CREATE FUNCTION pg_temp.with_children(roots oid[]) RETURNS oid[] LANGUAGE sql AS $$
    WITH RECURSIVE tree (relation) AS (
        SELECT unnest(roots)
        UNION
        SELECT inhrelid FROM tree JOIN pg_inherits ON inhparent = relation
    )
    SELECT ARRAY(SELECT relation FROM tree)
$$;

CREATE FUNCTION pg_temp.sequences_of(tables oid[]) RETURNS oid[] LANGUAGE sql AS $$
    SELECT ARRAY(
        SELECT seqrelid FROM pg_sequence
        JOIN pg_depend ON classid = 'pg_class'::regclass AND objid = seqrelid
        WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY (tables) AND deptype IN ('a', 'i'))
$$;

-- Names are quoted. The rights of citadelle_audit are left to its event trigger, which follows what
-- is declared today.
CREATE FUNCTION pg_temp.rights_on(tables oid[])
RETURNS TABLE (relation text, attribute text, role text, privilege text, grantable bool)
LANGUAGE sql AS $$
    WITH relations AS (SELECT unnest(tables || pg_temp.sequences_of(tables)) AS id),
    lists (id, attribute, acl) AS (
        SELECT id, '', coalesce(relacl,
            acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner))
        FROM relations JOIN pg_class ON oid = id
        UNION ALL
        SELECT id, format('(%I)', attname), attacl
        FROM relations JOIN pg_attribute ON attrelid = id AND NOT attisdropped
    )
    SELECT id::regclass::text, attribute,
        CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
        privilege_type, bool_or(is_grantable)
    FROM lists, aclexplode(acl)
    WHERE grantee IS DISTINCT FROM to_regrole('citadelle_audit')
    GROUP BY id, attribute, grantee, privilege_type
$$;

-- The settings give a value the same text on both sides. The digest ignores the order of the rows,
-- and that of the columns, which pg_dump may change in an inheritance child.
CREATE FUNCTION pg_temp.describe(tables oid[])
RETURNS TABLE (name text, owner text, parents text[], bound text, row_count int8, digest numeric)
LANGUAGE plpgsql
SET timezone = 'UTC' SET datestyle = 'ISO' SET intervalstyle = 'postgres'
SET extra_float_digits = 3 SET bytea_output = 'hex' SET lc_monetary = 'C'
AS $$
DECLARE
    relation record;
    columns text;
BEGIN
    FOR relation IN SELECT * FROM pg_class WHERE oid = ANY (tables) LOOP
        name := relation.oid::regclass;
        owner := relation.relowner::regrole;
        bound := pg_get_expr(relation.relpartbound, relation.oid);
        parents := ARRAY(SELECT inhparent::regclass::text FROM pg_inherits
            WHERE inhrelid = relation.oid ORDER BY inhseqno);
        row_count := NULL;
        digest := NULL;
        IF relation.relkind = 'r' THEN
            SELECT string_agg(quote_ident(attname), ', ' ORDER BY attname) INTO columns
            FROM pg_attribute WHERE attrelid = relation.oid AND attnum > 0 AND NOT attisdropped;
            EXECUTE format(
                'SELECT count(*), sum(hashtextextended(ROW(%s)::text COLLATE "C", 0)) FROM ONLY %s',
                columns, name) INTO row_count, digest;
        END IF;
        RETURN NEXT;
    END LOOP;
END $$;
