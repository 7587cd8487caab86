-- Prépare une base à partir vers Citadelle (docs/migration.md) ; l'application continue de s'en servir.
-- Sur l'ancien serveur (PostgreSQL 11 ou plus), en superutilisateur, dans cette base :
--     psql --dbname=dossiers --file=ancien_serveur.sql --command='\password citadelle'
-- Rejouable : il ajoute alors les tables créées depuis.

-- Le mot de passe prouvera aussi le serveur ; md5, le défaut avant la version 14, ne le sait pas.
SET password_encryption = 'scram-sha-256';
-- Une table que quelqu'un tient est attendue deux secondes, pour ne bloquer personne derrière : tout est alors
-- défait, et à rejouer.
SET lock_timeout = '2s';

DO $$
DECLARE
  -- Celles de l'application : une extension apporte les siennes, qui sont déjà à l'arrivée.
  tables regclass[] := ARRAY(
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind = 'r' AND c.relpersistence = 'p'
      AND n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'
      AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass
                      AND d.objid = c.oid AND d.deptype = 'e'));
  one regclass;
  place regnamespace;
BEGIN
  -- Le compte par lequel Citadelle lit. BYPASSRLS : sans lui, une table protégée ligne par ligne viendrait
  -- en partie, sans un mot.
  IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'citadelle') THEN
    CREATE ROLE citadelle LOGIN REPLICATION BYPASSRLS;
  END IF;
  FOR place IN SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' LOOP
    EXECUTE format('GRANT USAGE ON SCHEMA %s TO citadelle', place);
    EXECUTE format('GRANT SELECT ON ALL TABLES IN SCHEMA %s TO citadelle', place);
    EXECUTE format('GRANT SELECT ON ALL SEQUENCES IN SCHEMA %s TO citadelle', place);
  END LOOP;

  -- Une table publiée dont aucune clé ne dit les lignes refuserait tout UPDATE et DELETE : les lignes entières en
  -- tiennent lieu.
  FOR one IN SELECT oid FROM pg_class c WHERE oid = ANY (tables) AND (relreplident = 'n' OR relreplident = 'd'
      AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisprimary AND i.indimmediate)) LOOP
    EXECUTE format('ALTER TABLE ONLY %s REPLICA IDENTITY FULL', one);
  END LOOP;

  IF NOT EXISTS (SELECT FROM pg_publication WHERE pubname = 'citadelle') THEN
    CREATE PUBLICATION citadelle;
  END IF;
  -- Une à une, partitions comprises : celle que l'application créera demain n'est pas publiée sans sa clé.
  FOR one IN SELECT oid FROM pg_class c WHERE oid = ANY (tables)
      AND NOT EXISTS (SELECT FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid
                      WHERE r.prrelid = c.oid AND p.pubname = 'citadelle') LOOP
    EXECUTE format('ALTER PUBLICATION citadelle ADD TABLE ONLY %s', one);
  END LOOP;
END
$$;
