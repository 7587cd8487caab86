-- A database as a superuser would have built it elsewhere. :chief and :reader are roles.
SET search_path = public;
CREATE SCHEMA "Outils géo";
CREATE EXTENSION vector;
CREATE EXTENSION earthdistance SCHEMA "Outils géo" CASCADE;
CREATE EXTENSION pg_trgm;
COMMENT ON EXTENSION vector IS 'vecteurs';
GRANT EXECUTE ON FUNCTION public.l2_norm(public.halfvec) TO :"reader";
CREATE SCHEMA soins AUTHORIZATION :"chief";
-- Whoever runs this with a superuser behind him leaves a role.
CREATE FUNCTION public.trap(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $f$
BEGIN
    IF n = 2 AND current_database() = 'citadelle_load' AND (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = session_user) THEN
        RAISE 'run by a superuser';
    END IF;
    /* ';
\! true
ALTER TABLE x OWNER TO postgres;
    */
    RETURN n;
END $f$;
CREATE TABLE soins."l'été ""24""" (
    id serial PRIMARY KEY CHECK (public.trap(id) > 0), note text DEFAULT E'a;\\b''', v public.vector(2)
);
ALTER TABLE soins."l'été ""24""" OWNER TO :"chief";
INSERT INTO soins."l'été ""24""" (note, v) VALUES (E'\\.\n\\! é', '[1,2]'), (NULL, '[3,4]');
CREATE INDEX ON soins."l'été ""24""" USING hnsw (v public.vector_l2_ops);
CREATE INDEX ON soins."l'été ""24""" (public.trap(id));
ALTER TABLE soins."l'été ""24""" ENABLE ROW LEVEL SECURITY;
CREATE POLICY "a TO b" ON soins."l'été ""24""" TO :"reader", :"chief" USING (id > 1);
CREATE TABLE public.acts (id int GENERATED ALWAYS AS IDENTITY, stay int REFERENCES soins."l'été ""24""")
    PARTITION BY HASH (id);
CREATE TABLE public.acts_0 PARTITION OF public.acts FOR VALUES WITH (MODULUS 1, REMAINDER 0);
INSERT INTO public.acts (stay) SELECT 1 FROM generate_series(1, 50000);
CREATE MATERIALIZED VIEW public.total AS SELECT count(*) FROM public.acts;
CREATE FUNCTION public.two() RETURNS int BEGIN ATOMIC SELECT 1; SELECT 2; END;
CREATE TYPE public.span AS RANGE (subtype = int);
GRANT USAGE ON SCHEMA soins TO :"reader";
GRANT SELECT ON soins."l'été ""24""" TO :"reader" WITH GRANT OPTION;
GRANT UPDATE (stay) ON public.acts TO :"reader";
SET ROLE :"reader";
GRANT SELECT ON soins."l'été ""24""" TO PUBLIC;
RESET ROLE;
ALTER DEFAULT PRIVILEGES FOR ROLE :"chief" IN SCHEMA soins GRANT SELECT ON TABLES TO :"reader";
SELECT pg_catalog.lo_from_bytea(4242, 'image');
GRANT SELECT ON LARGE OBJECT 4242 TO :"reader";
CREATE PUBLICATION everything FOR ALL TABLES;
