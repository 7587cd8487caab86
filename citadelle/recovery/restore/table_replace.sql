-- The steps that replace a table in the cluster. It follows table_describe.sql, and the temporary
-- table citadelle_survey holds the output of table_survey.sql.
CREATE TEMPORARY TABLE citadelle_tables AS
SELECT t.* FROM pg_temp.citadelle_survey, jsonb_to_recordset(survey -> 'tables')
    AS t (name text, owner text, parents text[], bound text, row_count int8, digest numeric);
-- A role that has been dropped since gets nothing.
CREATE TEMPORARY TABLE citadelle_rights AS
SELECT r.* FROM pg_temp.citadelle_survey, jsonb_to_recordset(survey -> 'rights')
    AS r (relation text, attribute text, role text, privilege text, grantable bool)
WHERE role = 'PUBLIC' OR to_regrole(role) IS NOT NULL;
CREATE TEMPORARY TABLE citadelle_moves (name text, statement text);
CREATE TEMPORARY TABLE citadelle_sequences (name text, former oid);
CREATE TEMPORARY TABLE citadelle_schemas (name name);

-- The tables that now have the names of the copy's, with their children.
CREATE FUNCTION pg_temp.current_tables() RETURNS oid[] LANGUAGE sql AS $$
    SELECT pg_temp.with_children(ARRAY(
        SELECT c.oid FROM pg_temp.citadelle_tables JOIN pg_class c ON c.oid = to_regclass(name)
        WHERE relkind IN ('r', 'p', 'f')))
$$;

-- The objects that depend on the tables, or on what DROP TABLE would remove with them, such as their
-- types and sequences.
CREATE FUNCTION pg_temp.dependencies(tables oid[]) RETURNS TABLE (class regclass, id oid, part int)
LANGUAGE sql AS $$
    WITH RECURSIVE parts (class, id) AS (
        SELECT 'pg_class'::regclass::oid, unnest(tables)
        UNION
        SELECT classid, objid FROM parts JOIN pg_depend ON (refclassid, refobjid) = (class, id)
        WHERE deptype IN ('a', 'i') AND classid <> 'pg_publication_rel'::regclass
    )
    SELECT classid, objid, objsubid FROM parts JOIN pg_depend ON (refclassid, refobjid) = (class, id)
    WHERE (classid, objid) NOT IN (TABLE parts)
    UNION
    SELECT 'pg_subscription'::regclass, srsubid, 0 FROM pg_subscription_rel
    WHERE srrelid = ANY (tables)
$$;

-- The statements name the tables, so they bind each dependant to whichever table has that name when
-- they run. "attach" is NULL for a dependant that cannot be moved.
CREATE FUNCTION pg_temp.dependants(tables oid[])
RETURNS TABLE (name text, relation oid, owner oid, detach text, attach text)
LANGUAGE sql
SET datestyle = 'ISO' SET intervalstyle = 'postgres' SET extra_float_digits = 3
AS $$
    WITH dependencies AS (SELECT * FROM pg_temp.dependencies(tables)),
    movable (class, id, relation, detach, attach) AS (
        SELECT r.tableoid, r.oid, v.oid, NULL,
            format('CREATE OR REPLACE VIEW %s %s AS %s', v.oid::regclass,
                'WITH (' || array_to_string(reloptions, ', ') || ')', pg_get_viewdef(v.oid))
        FROM dependencies JOIN pg_rewrite r ON (r.tableoid, r.oid) = (class, id)
        JOIN pg_class v ON v.oid = ev_class
        WHERE relkind = 'v' AND relpersistence <> 't' AND rulename = '_RETURN'
        UNION ALL
        -- A key that references the parent of a partition also references that partition.
        SELECT k.tableoid, k.oid, conrelid,
            format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname),
            format('ALTER TABLE %1$s ADD CONSTRAINT %2$I %3$s; COMMENT ON CONSTRAINT %2$I ON %1$s IS %4$L',
                conrelid::regclass, conname, pg_get_constraintdef(k.oid),
                obj_description(k.oid, 'pg_constraint'))
        FROM pg_constraint k
        WHERE contype = 'f' AND conparentid = 0 AND conrelid <> ALL (tables)
            AND confrelid IN (SELECT unnest(tables)
                UNION SELECT pg_partition_ancestors(unnest(tables)))
        UNION ALL
        SELECT p.tableoid, p.oid, polrelid, NULL,
            format('ALTER POLICY %I ON %s %s %s', polname, polrelid::regclass,
                'USING (' || pg_get_expr(polqual, polrelid) || ')',
                'WITH CHECK (' || pg_get_expr(polwithcheck, polrelid) || ')')
        FROM dependencies JOIN pg_policy p ON (p.tableoid, p.oid) = (class, id)
        UNION ALL
        SELECT d.tableoid, d.oid, adrelid, NULL,
            format('ALTER TABLE ONLY %s ALTER %I SET DEFAULT %s', adrelid::regclass, attname,
                pg_get_expr(adbin, adrelid))
        FROM dependencies JOIN pg_attrdef d ON (d.tableoid, d.oid) = (class, id)
        JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
        WHERE attgenerated = ''
        UNION ALL
        -- CREATE OR REPLACE changes the body of a function, but not the types of its signature.
        SELECT f.tableoid, f.oid, NULL, NULL, pg_get_functiondef(f.oid)
        FROM dependencies JOIN pg_proc f ON (f.tableoid, f.oid) = (class, id)
        WHERE prosqlbody IS NOT NULL AND NOT EXISTS (
            SELECT FROM pg_class c JOIN pg_type t ON t.oid = reltype
            WHERE c.oid = ANY (tables) AND ARRAY[t.oid, typarray]
                && (coalesce(proallargtypes, proargtypes::oid[]) || prorettype))
    )
    SELECT coalesce(pg_describe_object('pg_class'::regclass, ev_class, 0),
            pg_describe_object(class, id, coalesce(part, 0))),
        relation, coalesce(relowner, proowner), detach, attach
    FROM dependencies FULL JOIN movable USING (class, id)
    LEFT JOIN pg_class c ON c.oid = relation
    LEFT JOIN pg_proc f ON (f.tableoid, f.oid) = (class, id)
    LEFT JOIN pg_rewrite r ON (r.tableoid, r.oid) = (class, id) AND rulename = '_RETURN'
    -- The keys that PostgreSQL derives for partitions follow the one that was declared.
    WHERE (class, id) NOT IN (
        SELECT tableoid, oid FROM pg_constraint WHERE contype = 'f' AND conparentid <> 0)
$$;

-- Takes before the load the locks that its end needs: by then, a session could hold one of them while
-- it waits for the table. A failed attempt releases them all, and the next begins with the busy one.
CREATE PROCEDURE pg_temp.lock_all(tables oid[]) LANGUAGE plpgsql SET lock_timeout = 0 AS $$
DECLARE
    relations oid[] := tables || ARRAY(
        SELECT relation FROM pg_temp.dependants(tables)
        UNION SELECT confrelid FROM pg_constraint WHERE conrelid = ANY (tables)
        UNION SELECT inhparent FROM pg_inherits WHERE inhrelid = ANY (tables));
    busy regclass;
    statement text;
BEGIN
    FOR attempt IN 1..12 LOOP
        -- The later attempts outlast deadlock_timeout, after which autovacuum gives way.
        PERFORM set_config('lock_timeout', (attempt * 250)::text, true);
        BEGIN
            FOR busy, statement IN
                -- LOCK TABLE on a view would also lock every table that it reads.
                SELECT oid, CASE relkind
                    WHEN 'v' THEN format('ALTER VIEW %s OWNER TO %s', oid::regclass, relowner::regrole)
                    ELSE format('LOCK TABLE %s', oid::regclass) END
                FROM pg_class
                WHERE oid = ANY (relations) AND relkind IN ('r', 'p', 'v')
                    AND pg_has_role(relowner, 'USAGE')
                ORDER BY array_position(relations, oid)
            LOOP
                EXECUTE statement;
            END LOOP;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            relations := busy::oid || relations;
        END;
    END LOOP;
    CALL pg_temp.refuse_any('locked', ARRAY[busy::text]);
END $$;

CREATE PROCEDURE pg_temp.refuse_unmovable(tables oid[]) LANGUAGE plpgsql AS $$
DECLARE
    names text[];
BEGIN
    names := ARRAY(
        SELECT name FROM pg_temp.dependants(tables)
        WHERE attach IS NULL OR NOT pg_has_role(owner, 'USAGE') ORDER BY name);
    CALL pg_temp.refuse_any('unmovable', names);
    names := ARRAY(
        SELECT format('%s (%s)', inhrelid::regclass, inhparent::regclass) FROM pg_inherits
        WHERE inhrelid = ANY (tables) AND inhparent <> ALL (tables) AND NOT EXISTS (
            SELECT FROM pg_temp.citadelle_tables
            WHERE name = inhrelid::regclass::text AND inhparent::regclass::text = ANY (parents)));
    CALL pg_temp.refuse_any('attached', names);
END $$;

-- A table that was moved or renamed keeps its OID. Only the operator knows whether its dependants
-- should leave it.
CREATE PROCEDURE pg_temp.refuse_renamed() LANGUAGE plpgsql AS $$
DECLARE
    names text[] := ARRAY(
        SELECT format('%s (%s)', name, c.oid::regclass)
        FROM pg_temp.citadelle_survey
        JOIN pg_database d ON d.oid = (survey ->> 'database')::oid AND datname = current_database()
        JOIN pg_class c ON c.oid = (survey ->> 'oid')::oid AND relkind IN ('r', 'p'),
            pg_temp.dependants(pg_temp.with_children(ARRAY[c.oid]))
        WHERE to_regclass(survey ->> 'root') IS NULL ORDER BY name);
BEGIN
    CALL pg_temp.refuse_any('renamed', names);
END $$;

-- Frees the rest of the database from the tables that are set aside.
CREATE PROCEDURE pg_temp.detach(tables oid[]) LANGUAGE plpgsql AS $$
DECLARE
    statement text;
BEGIN
    FOR statement IN SELECT detach FROM pg_temp.dependants(tables) WHERE detach IS NOT NULL LOOP
        EXECUTE statement;
    END LOOP;
    FOR statement IN
        SELECT format(CASE WHEN relispartition THEN 'ALTER TABLE %2$s DETACH PARTITION %1$s'
            ELSE 'ALTER TABLE %1$s NO INHERIT %2$s' END, inhrelid::regclass, inhparent::regclass)
        FROM pg_inherits JOIN pg_class ON oid = inhrelid
        WHERE inhrelid = ANY (tables) AND inhparent <> ALL (tables)
    LOOP
        EXECUTE statement;
    END LOOP;
    FOR statement IN
        SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname)
        FROM pg_constraint
        WHERE contype = 'f' AND conparentid = 0 AND conrelid = ANY (tables)
            AND confrelid <> ALL (tables)
        UNION ALL
        SELECT format('DROP STATISTICS %s.%I', stxnamespace::regnamespace, stxname)
        FROM pg_statistic_ext WHERE stxrelid = ANY (tables)
    LOOP
        EXECUTE statement;
    END LOOP;
END $$;

-- Default privileges would open the schema to the profiles. The DBAs name tables, and read none.
CREATE PROCEDURE pg_temp.create_closed_schema(kept name) LANGUAGE plpgsql AS $$
DECLARE
    role text;
BEGIN
    EXECUTE format('CREATE SCHEMA %I', kept);
    FOR role IN
        SELECT DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_namespace, aclexplode(nspacl)
        WHERE nspname = kept AND grantee <> nspowner
            AND grantee IS DISTINCT FROM to_regrole('citadelle_dba')
    LOOP
        EXECUTE format('REVOKE ALL ON SCHEMA %I FROM %s', kept, role);
    END LOOP;
    INSERT INTO pg_temp.citadelle_schemas VALUES (kept);
END $$;

-- Each schema gets its own counterpart, in which the names of indexes and sequences stay unique.
CREATE PROCEDURE pg_temp.set_aside(prefix text) LANGUAGE plpgsql AS $$
DECLARE
    tables oid[] := pg_temp.current_tables();
    relation regclass;
    kept name;
BEGIN
    CALL pg_temp.refuse_renamed();
    CALL pg_temp.lock_all(tables);
    -- A partition may have been added before the locks were granted.
    tables := pg_temp.current_tables();
    CALL pg_temp.refuse_unmovable(tables);
    INSERT INTO pg_temp.citadelle_moves SELECT name, attach FROM pg_temp.dependants(tables);
    INSERT INTO pg_temp.citadelle_sequences
    SELECT id::regclass, id FROM unnest(pg_temp.sequences_of(tables)) id;
    CALL pg_temp.detach(tables);
    FOR relation, kept IN
        SELECT c.oid, prefix || nspname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE c.oid = ANY (tables)
    LOOP
        IF kept NOT IN (TABLE pg_temp.citadelle_schemas) THEN
            CALL pg_temp.create_closed_schema(kept);
        END IF;
        EXECUTE format('ALTER TABLE %s SET SCHEMA %I', relation, kept);
    END LOOP;
END $$;

-- The new tables are still empty. A logical consumer knows them by name, and would add their rows to
-- the former ones.
CREATE PROCEDURE pg_temp.truncate_for_consumers() LANGUAGE plpgsql AS $$
DECLARE
    published text;
BEGIN
    SELECT string_agg(DISTINCT name, ', ') INTO published FROM pg_temp.citadelle_tables
    JOIN pg_publication_tables ON name = format('%I.%I', schemaname, tablename);
    IF published IS NOT NULL THEN
        EXECUTE 'TRUNCATE ' || published;
    END IF;
END $$;

-- Adds what the dump leaves out. A partition joins its parent last, so that its rows do not fire the
-- parent's triggers, and so that its own indexes are the ones that get attached.
CREATE PROCEDURE pg_temp.complete_tables() LANGUAGE plpgsql AS $$
DECLARE
    statement text;
BEGIN
    FOR statement IN
        SELECT format('ALTER TABLE %s ATTACH PARTITION %s %s', parents[1], name, bound)
        FROM pg_temp.citadelle_tables, pg_temp.citadelle_survey
        WHERE name = survey ->> 'root' AND bound IS NOT NULL
        UNION ALL
        SELECT jsonb_array_elements_text(survey -> 'statistics') FROM pg_temp.citadelle_survey
    LOOP
        EXECUTE statement;
    END LOOP;
    -- A partitioned table is analysed with its partitions.
    FOR statement IN
        SELECT 'ANALYZE ' || name FROM pg_temp.citadelle_tables, pg_temp.citadelle_survey
        WHERE name = survey ->> 'root' OR bound IS NULL
    LOOP
        EXECUTE statement;
    END LOOP;
END $$;

-- A number that was given since the restored time is not given again.
CREATE PROCEDURE pg_temp.advance_sequences() LANGUAGE sql AS $$
    SELECT setval(seqrelid, given)
    FROM pg_temp.citadelle_sequences JOIN pg_sequence ON seqrelid = to_regclass(name),
        pg_sequence_last_value(former) given
    WHERE sign(seqincrement) * (given::numeric - coalesce(pg_sequence_last_value(seqrelid), seqstart)) >= 0
$$;

CREATE PROCEDURE pg_temp.move_dependants() LANGUAGE plpgsql AS $$
DECLARE
    dependant record;
    detail text;
    failures text[] := '{}';
BEGIN
    FOR dependant IN SELECT * FROM pg_temp.citadelle_moves ORDER BY name LOOP
        BEGIN
            EXECUTE dependant.statement;
        EXCEPTION WHEN OTHERS THEN
            GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
            failures := failures || concat_ws(' : ', dependant.name, SQLERRM, nullif(detail, ''));
        END;
    END LOOP;
    CALL pg_temp.refuse_any('unfit', failures);
END $$;

-- A new table gets today's default privileges, which the copy's table may not have had.
CREATE PROCEDURE pg_temp.restore_rights() LANGUAGE plpgsql AS $$
DECLARE
    tables oid[] := pg_temp.current_tables();
    statement text;
BEGIN
    FOR statement IN
        SELECT format('REVOKE %s %s ON %s FROM %s', privilege, attribute, relation, role)
        FROM (SELECT * FROM pg_temp.rights_on(tables) EXCEPT TABLE pg_temp.citadelle_rights) extra
    LOOP
        EXECUTE statement;
    END LOOP;
    FOR statement IN
        SELECT format('GRANT %s %s ON %s TO %s %s', privilege, attribute, relation, role,
            CASE WHEN grantable THEN 'WITH GRANT OPTION' END)
        FROM (TABLE pg_temp.citadelle_rights EXCEPT SELECT * FROM pg_temp.rights_on(tables)) missing
    LOOP
        EXECUTE statement;
    END LOOP;
END $$;

CREATE PROCEDURE pg_temp.compare_with_copy() LANGUAGE plpgsql AS $$
DECLARE
    tables oid[] := pg_temp.current_tables();
    names text[];
BEGIN
    names := ARRAY(
        SELECT name FROM pg_temp.describe(tables) here
        FULL JOIN pg_temp.citadelle_tables there USING (name)
        WHERE to_jsonb(here) IS DISTINCT FROM to_jsonb(there) ORDER BY name);
    CALL pg_temp.refuse_any('different_rows', names);
    names := ARRAY(
        SELECT DISTINCT format('%s (%s)', relation, role)
        FROM (SELECT * FROM pg_temp.rights_on(tables) UNION ALL TABLE pg_temp.citadelle_rights) sides
        GROUP BY relation, attribute, role, privilege, grantable HAVING count(*) = 1);
    CALL pg_temp.refuse_any('different_rights', names);
END $$;
