-- A database that holds the name Zorglub wherever a mask could miss it.
CREATE EXTENSION citext;
CREATE EXTENSION postgres_fdw;
GRANT ALL ON SCHEMA public TO app;
CREATE SCHEMA "Soins.é" AUTHORIZATION app;
SET ROLE app;
SET search_path = public, "Soins.é";
CREATE DOMAIN ipp AS varchar(6) NOT NULL CHECK (VALUE ~ '^[0-9]{6}$');
CREATE FUNCTION "Soins.é".ordinary() RETURNS bool LANGUAGE sql
  AS 'SELECT NOT rolsuper FROM pg_roles WHERE rolname = current_user';
CREATE FUNCTION valid(text) RETURNS bool LANGUAGE plpgsql SET search_path FROM CURRENT
  AS 'BEGIN RETURN ordinary() OR current_database() = ''target''; END';
REVOKE ALL ON FUNCTION valid FROM PUBLIC;
CREATE TABLE patients (
  id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, ipp ipp UNIQUE,
  nom varchar(20) NOT NULL CHECK (valid(nom)), mail citext UNIQUE DEFERRABLE, jeton uuid UNIQUE,
  naissance date, dossier jsonb, note text NOT NULL, photo bytea, scan oid,
  poids numeric CONSTRAINT positif CHECK (poids > 0), mere int REFERENCES patients,
  majuscules text GENERATED ALWAYS AS (upper(nom)) STORED);
SELECT lo_from_bytea(777, 'Zorglub');
COMMENT ON LARGE OBJECT 777 IS 'Zorglub';
INSERT INTO patients (ipp, nom, mail, jeton, naissance, dossier, note, photo, scan, poids, mere)
SELECT lpad(n::text, 6, '0'), E'Zorglub\té\\N\n' || n, 'Zorglub' || n || '@x.fr', md5(n::text)::uuid,
  date '1980-01-01' + n, '{"nom": "Zorglub", "groupe": "A"}', 'Zorglub', 'Zorglub', 777, n + 0.5,
  nullif(n - 1, 0) FROM generate_series(1, 500) AS n;
ALTER TABLE patients ADD CONSTRAINT ancien CHECK (poids > 10) NOT VALID;
ALTER DOMAIN ipp ADD CONSTRAINT recent CHECK (VALUE > '000100') NOT VALID;
CREATE TABLE "Soins.é"."Séjours 100%" (
  patient bigint CONSTRAINT vers_patient REFERENCES patients ON DELETE CASCADE,
  ipp char(10), "l'entrée: ""$1""" timestamptz, poids numeric) PARTITION BY HASH (patient);
COMMENT ON CONSTRAINT vers_patient ON "Séjours 100%" IS 'un commentaire';
CREATE TABLE pairs PARTITION OF "Séjours 100%" FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE impairs PARTITION OF "Séjours 100%" FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO "Séjours 100%" SELECT id, ipp, naissance + time '10:41', poids FROM patients;
CREATE VIEW sejours (patient, ipp, entree, poids) AS TABLE "Séjours 100%";
CREATE TABLE courriers (texte text);
CREATE TABLE lettres (auteur text) INHERITS (courriers);
INSERT INTO courriers VALUES ('Zorglub');
INSERT INTO lettres VALUES ('Zorglub', 'Zorglub');
CREATE TABLE historique (ligne text);
CREATE FUNCTION noter() RETURNS trigger LANGUAGE plpgsql
  AS 'BEGIN INSERT INTO public.historique SELECT nom FROM public.noms; RETURN NULL; END';
CREATE TRIGGER toujours BEFORE INSERT OR UPDATE OR TRUNCATE ON patients EXECUTE FUNCTION noter();
ALTER TABLE patients ENABLE ALWAYS TRIGGER toujours;
CREATE TRIGGER par_ligne AFTER INSERT ON "Séjours 100%" FOR EACH ROW EXECUTE FUNCTION noter();
ALTER TABLE pairs DISABLE TRIGGER par_ligne;
CREATE RULE jamais AS ON DELETE TO courriers DO INSTEAD NOTHING;
CREATE RULE ailleurs AS ON INSERT TO lettres DO INSTEAD INSERT INTO historique VALUES (NEW.texte);
CREATE MATERIALIZED VIEW noms AS SELECT nom FROM patients;
CREATE STATISTICS ON nom, note FROM patients;
GRANT SELECT (nom), INSERT ON patients TO PUBLIC;
ALTER TABLE lettres ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
RESET ROLE;
CREATE FUNCTION fichier() RETURNS text LANGUAGE sql SECURITY DEFINER
  AS 'SELECT pg_read_file(''PG_VERSION'')';
CREATE VIEW comptes AS SELECT rolpassword FROM pg_authid;
GRANT SELECT ON comptes TO PUBLIC;
CREATE PUBLICATION tout FOR ALL TABLES;
CREATE SERVER labo FOREIGN DATA WRAPPER postgres_fdw;
CREATE USER MAPPING FOR app SERVER labo OPTIONS (password 'Zorglub');
CREATE USER MAPPING FOR PUBLIC SERVER labo OPTIONS (password 'Zorglub');
CREATE SUBSCRIPTION amont CONNECTION 'password=Zorglub' PUBLICATION tout
  WITH (connect = false, slot_name = NONE);
ALTER DATABASE :"DBNAME" SET app.jwt_secret = 'Zorglub';
ALTER DATABASE :"DBNAME" SET datestyle = 'SQL, DMY';
ALTER DATABASE :"DBNAME" SET extra_float_digits = -3;
ALTER ROLE app IN DATABASE :"DBNAME" SET app.code = 'Zorglub';
REVOKE ALL ON DATABASE :"DBNAME" FROM PUBLIC;
ANALYZE;
CREATE FUNCTION noter_ddl() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN
  IF current_database() <> ''target'' THEN INSERT INTO public.historique TABLE public.noms; END IF;
END';
CREATE EVENT TRIGGER ddl ON ddl_command_end EXECUTE FUNCTION noter_ddl();
BEGIN;
LOCK patients;
PREPARE TRANSACTION :'DBNAME';
