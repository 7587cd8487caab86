-- Défait ce qu'ancien_serveur.sql a fait dans une base, une fois son import fini ou abandonné (docs/migration.md).
-- Sur l'ancien serveur, en superutilisateur, dans cette base :
--     psql --set=ON_ERROR_STOP=1 --dbname=dossiers --file=ancien_serveur_nettoyage.sql
-- Le rôle « citadelle » est supprimé avec la dernière base. Rejouable.

-- L'application ne peut substituer aucune fonction à celles que le superutilisateur appelle ici.
SET search_path = pg_catalog, pg_temp;
-- Une table que quelqu'un tient est attendue deux secondes : le lot de tables en cours est alors défait, et le
-- script est à rejouer.
SET lock_timeout = '2s';

DO $$
DECLARE
  -- Une transaction traite au plus ce nombre de tables, car la table des verrous sert aussi à l'application.
  lot CONSTANT int := 500;
  faites int := 0;
  publication oid := (SELECT oid FROM pg_publication WHERE pubname = 'citadelle');
  identites jsonb := coalesce(substring(obj_description(publication, 'pg_publication') FROM '^\{.*\}$'), '{}');
  compte oid := (SELECT oid FROM pg_roles WHERE rolname = 'citadelle' AND rolreplication AND rolbypassrls);
  slot name := (SELECT min(slot_name::text) FROM pg_replication_slots
                WHERE database = current_database() AND slot_name ~ '^citadelle_');
  autres_bases name[];
  base name;
  une record;
BEGIN
  IF slot IS NOT NULL THEN
    RAISE EXCEPTION 'Rien n''est changé, car Citadelle suit encore cette base : « invoke db.import NOM --finish » ou '
      '« --abandon ». Si elle ne connaît plus cet import : SELECT pg_drop_replication_slot(%);', quote_literal(slot);
  END IF;

  -- DROP PUBLICATION prend un verrou par table qu'elle liste encore : il ne lui en est laissé qu'un lot.
  FOR une IN
    WITH publiees AS (
      SELECT c.oid, c.relreplident = 'f' AS entiere, n.nspname, c.relname FROM pg_publication_rel r
      JOIN pg_class c ON c.oid = r.prrelid JOIN pg_namespace n ON n.oid = c.relnamespace WHERE r.prpubid = publication)
    SELECT oid::regclass AS nom, entiere, identites ->> oid::text AS identite, (nspname, relname) IN (
        SELECT t.schemaname, t.tablename FROM pg_publication_tables t JOIN pg_publication p USING (pubname)
        WHERE pubname <> 'citadelle' AND (p.pubupdate OR p.pubdelete)) AS publiee_ailleurs
    FROM (SELECT * FROM publiees WHERE entiere UNION ALL (SELECT * FROM publiees WHERE NOT entiere OFFSET lot)) AS t
  LOOP
    EXECUTE format('ALTER PUBLICATION citadelle DROP TABLE ONLY %s', une.nom);
    IF une.entiere AND une.identite IS NULL THEN
      RAISE WARNING '% reste en REPLICA IDENTITY FULL, car son identité d''origine n''a pas été notée. Si vous ne '
        'l''aviez pas choisie : ALTER TABLE ONLY % REPLICA IDENTITY DEFAULT;', une.nom, une.nom;
    ELSIF une.entiere AND une.identite IN ('DEFAULT', 'NOTHING') THEN
      IF une.publiee_ailleurs THEN
        RAISE WARNING '% reste en REPLICA IDENTITY FULL, car une autre publication en a besoin.', une.nom;
      ELSE
        EXECUTE format('ALTER TABLE ONLY %s REPLICA IDENTITY %s', une.nom, une.identite);
      END IF;
    END IF;
    faites := faites + 1;
    IF faites % lot = 0 THEN
      COMMIT;
      RAISE NOTICE '% tables ne sont plus publiées.', faites;
    END IF;
  END LOOP;
  DROP PUBLICATION IF EXISTS citadelle;

  IF compte IS NULL THEN
    RETURN;
  END IF;
  -- DROP OWNED retire aussi le droit d'entrer dans les autres bases, dont l'import continue peut-être.
  autres_bases := ARRAY(SELECT d.datname FROM pg_database d, aclexplode(d.datacl) a
                        WHERE a.grantee = compte AND d.datname <> current_database());
  DROP OWNED BY citadelle;
  FOREACH base IN ARRAY autres_bases LOOP
    EXECUTE format('GRANT CONNECT ON DATABASE %I TO citadelle', base);
  END LOOP;
  IF EXISTS (SELECT FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass AND refobjid = compte
             AND deptype IN ('a', 'o', 'r') AND classid <> 'pg_db_role_setting'::regclass) THEN
    RAISE NOTICE 'Le rôle citadelle reste, car d''autres bases sont à nettoyer.';
  ELSE
    DROP ROLE citadelle;
    RAISE NOTICE 'Le rôle citadelle est supprimé : retirez sa ligne de pg_hba.conf.';
  END IF;
END
$$;
