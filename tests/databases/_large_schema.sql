-- A schema of :tables tables with a few rows each. A tenth of them are partitions, a quarter of the
-- others have a foreign key, and a tenth have a view.
SET synchronous_commit = off;
SELECT format('CREATE TABLE t%s (id serial PRIMARY KEY, parent int %s, nom text NOT NULL, jour date);
    CREATE INDEX ON t%1$s (jour);
    INSERT INTO t%1$s SELECT n, n, ''Durand '' || n, ''2026-01-01''::date + n FROM generate_series(1, 5) n;
    SELECT setval(''t%1$s_id_seq'', 5)', n,
    CASE WHEN n % 4 = 0 THEN format('REFERENCES t%s', n / 2) END)
FROM generate_series(1, :tables * 9 / 10) AS n \gexec
SELECT format('CREATE VIEW v%s AS SELECT id, nom FROM t%1$s WHERE jour > ''2026-01-02''', n)
FROM generate_series(10, :tables * 9 / 10, 10) AS n \gexec
SELECT format('CREATE TABLE p%s (id int PRIMARY KEY, mesure int) PARTITION BY LIST (id)', n)
FROM generate_series(0, :tables / 1000 - 1) AS n \gexec
SELECT format('CREATE TABLE p%s_%s PARTITION OF p%1$s FOR VALUES IN (%2$s); INSERT INTO p%1$s_%2$s VALUES (%2$s, 1)',
    n / 100, n)
FROM generate_series(0, :tables / 10 - 1) AS n \gexec
SET synchronous_commit = on;
CREATE TABLE patients AS SELECT 1 AS id;
