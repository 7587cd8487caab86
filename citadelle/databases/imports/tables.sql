-- Describes each table for an import, from the catalog alone: no code of the application runs.
-- It works on PostgreSQL 11 and later, with any account.
WITH RECURSIVE tables AS (
  SELECT c.oid, c.relname, c.relkind, c.relowner, c.relreplident, c.relpersistence, n.nspname,
    c.relrowsecurity AND c.relforcerowsecurity AS forces_policies
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
  WHERE c.relkind IN ('r', 'p') AND n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'),
-- Each type of a column, with the types that it is made of.
parts (whole, part) AS (
  SELECT DISTINCT atttypid, atttypid FROM pg_attribute JOIN tables t ON t.oid = attrelid
  UNION
  SELECT whole, inside.type FROM parts JOIN pg_type t ON t.oid = part, LATERAL (
    SELECT t.typbasetype WHERE t.typtype = 'd'
    UNION ALL SELECT t.typelem WHERE t.typelem <> 0 AND t.typlen = -1
    UNION ALL SELECT atttypid FROM pg_attribute
      WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped) AS inside (type)),
-- Rows are compared by the default B-tree or hash operator class of each type (manual, 29.1).
types AS (
  SELECT whole AS oid, bool_or(part = 'money'::regtype) AS has_money,
    bool_and(t.typtype <> 'b' OR t.typelem <> 0 AND t.typlen = -1 OR EXISTS (
      SELECT FROM pg_opclass o JOIN pg_am m ON m.oid = o.opcmethod
      WHERE o.opcdefault AND m.amname IN ('btree', 'hash') AND (o.opcintype = part OR EXISTS (
        SELECT FROM pg_cast
        WHERE (castsource, casttarget, castmethod, castcontext) = (part, o.opcintype, 'b', 'i')))
    )) AS comparable
  FROM parts JOIN pg_type t ON t.oid = part GROUP BY whole),
-- The types in which a column's values are stored, once its domains, arrays and fields are opened.
stored (whole, modifier, path, part, part_modifier) AS (
  SELECT DISTINCT atttypid, atttypmod, '', atttypid, atttypmod
  FROM pg_attribute JOIN tables t ON t.oid = attrelid
  UNION ALL
  SELECT whole, modifier, path || step, inside.type, inside.type_modifier
  FROM stored JOIN pg_type t ON t.oid = part, LATERAL (
    SELECT '', t.typbasetype, t.typtypmod WHERE t.typtype = 'd'
    UNION ALL SELECT '[]', t.typelem, part_modifier WHERE t.typtype = 'b' AND t.typelem <> 0 AND t.typlen = -1
    UNION ALL SELECT '.' || row_number() OVER (ORDER BY attnum), atttypid, atttypmod FROM pg_attribute
      WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped
    UNION ALL SELECT '.' || t.typtype::text, rngsubtype, -1 FROM pg_range r
      WHERE t.typtype IN ('r', 'm') AND t.oid::text IN (rngtypid::text, to_jsonb(r) ->> 'rngmultitypid')
  ) AS inside (step, type, type_modifier)),
bases AS (
  SELECT whole, modifier,
    string_agg(CASE t.typtype WHEN 'e' THEN 'enum' ELSE format_type(part, part_modifier) END || path,
      ', ' ORDER BY path COLLATE "C") AS base,
    jsonb_object_agg(path, ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = part ORDER BY enumsortorder))
      FILTER (WHERE t.typtype = 'e') AS labels
  FROM stored JOIN pg_type t ON t.oid = part
  WHERE t.typtype = 'e' OR t.typtype = 'b' AND NOT (t.typelem <> 0 AND t.typlen = -1)
  GROUP BY whole, modifier),
columns AS (
  SELECT attrelid AS relation, json_object_agg(attname, json_build_object(
    'number', attnum, 'type', format_type(atttypid, atttypmod), 'nullable', NOT attnotnull,
    'base', coalesce(base, ''), 'labels', coalesce(labels, '{}'),
    'generated', coalesce(to_jsonb(a) ->> 'attgenerated', '') <> '',
    'required', attnotnull AND NOT atthasdef AND attidentity = '',
    'comparable', comparable, 'has_money', has_money) ORDER BY attnum) AS described
  FROM pg_attribute a JOIN tables t ON t.oid = attrelid JOIN types ON types.oid = atttypid
  LEFT JOIN bases ON (bases.whole, bases.modifier) = (atttypid, atttypmod)
  WHERE attnum > 0 AND NOT attisdropped GROUP BY attrelid),
checks AS (
  SELECT conrelid AS relation, oid, conname, convalidated FROM pg_constraint
  WHERE contype IN ('c', 'n') AND conrelid <> 0
  UNION
  SELECT attrelid, k.oid, conname, convalidated FROM pg_constraint k
  JOIN parts ON part = contypid JOIN pg_attribute ON atttypid = whole AND NOT attisdropped),
-- The objects whose expressions are computed for each row that arrives.
expressions (relation, class, id) AS (
  SELECT relation, 'pg_constraint'::regclass, oid FROM checks
  UNION ALL SELECT indrelid, 'pg_class'::regclass, indexrelid FROM pg_index
  UNION ALL SELECT adrelid, 'pg_attrdef'::regclass, d.oid FROM pg_attrdef d
    JOIN pg_attribute a ON (attrelid, attnum) = (adrelid, adnum) WHERE to_jsonb(a) ->> 'attgenerated' <> ''),
unpinned AS (
  SELECT relation, array_agg(DISTINCT p.oid::regprocedure::text) AS functions
  FROM expressions JOIN pg_depend ON (classid, objid, refclassid) = (class, id, 'pg_proc'::regclass)
  JOIN pg_proc p ON p.oid = refobjid JOIN pg_language l ON l.oid = prolang
  WHERE lanname IN ('sql', 'plpgsql') AND p.oid >= 16384 AND to_jsonb(p) ->> 'prosqlbody' IS NULL
    AND NOT EXISTS (SELECT FROM unnest(proconfig) AS setting WHERE setting ~ '^search_path=')
    AND NOT EXISTS (SELECT FROM pg_depend e WHERE (e.classid, e.objid, e.deptype) = (p.tableoid, p.oid, 'e'))
  GROUP BY relation),
check_names AS (
  SELECT relation, json_object_agg(conname, convalidated) AS validated FROM checks GROUP BY relation),
published AS (
  SELECT schemaname AS nspname, tablename AS relname, bool_or(pubname = 'citadelle') AS imported,
    bool_or(pubupdate OR pubdelete) AS publishes_changes
  FROM pg_publication_tables JOIN pg_publication USING (pubname) GROUP BY 1, 2)
SELECT jsonb_build_object(
  'path', ARRAY[nspname, relname],
  'name', format('%I.%I', nspname, relname),
  'oid', t.oid::int8,
  'partitioned', relkind = 'p',
  'children', ARRAY(SELECT inhrelid::int8 FROM pg_inherits WHERE inhparent = t.oid AND relkind = 'p' ORDER BY 1),
  'unlogged', relpersistence = 'u' AND relkind = 'r' AND NOT EXISTS (
    SELECT FROM pg_depend WHERE (classid, objid, deptype) = ('pg_class'::regclass, t.oid, 'e')),
  'columns', coalesce(columns.described, '{}'),
  'whole_rows', relreplident = 'f',
  'key', ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = t.oid AND attnum = ANY (key.numbers)),
  'identified', relreplident = 'f' OR coalesce(
    CASE relreplident WHEN 'd' THEN key.indisprimary WHEN 'i' THEN key.indisreplident END, false),
  'imported', coalesce(imported, false),
  'publishes_changes', coalesce(publishes_changes, false),
  'forces_policies', forces_policies AND NOT (rolsuper OR rolbypassrls),
  'owner', quote_ident(rolname),
  'revoked', ARRAY(SELECT privilege FROM unnest('{INSERT,SELECT,UPDATE,DELETE,TRUNCATE}'::text[]) AS privilege
    WHERE NOT has_table_privilege(relowner, t.oid, privilege)),
  'checks', coalesce(check_names.validated, '{}'),
  'functions', coalesce(unpinned.functions, '{}'),
  'triggers', ARRAY(SELECT tgname FROM pg_trigger WHERE tgrelid = t.oid AND tgenabled IN ('A', 'R')))
FROM tables t JOIN pg_roles r ON r.oid = relowner
LEFT JOIN columns ON columns.relation = t.oid
LEFT JOIN check_names ON check_names.relation = t.oid
LEFT JOIN unpinned ON unpinned.relation = t.oid
LEFT JOIN published USING (nspname, relname)
LEFT JOIN LATERAL (
  SELECT (indkey::int2[])[0:indnkeyatts - 1] AS numbers, indisprimary, indisreplident FROM pg_index
  WHERE indrelid = t.oid AND indimmediate AND (indisprimary OR indisreplident)
  ORDER BY indisreplident DESC LIMIT 1) AS key ON true
ORDER BY nspname, relname;
