-- Prépare une base à partir vers Citadelle (docs/migration.md) ; l'application continue de s'en servir.
-- Sur l'ancien serveur (PostgreSQL 11 ou plus), en superutilisateur, dans cette base :
--     psql --set=ON_ERROR_STOP=1 --dbname=dossiers --file=ancien_serveur.sql
-- Si quelque chose doit arrêter l'import, ce script le dit et ne change rien. Sinon, il crée le rôle « citadelle »
-- (REPLICATION BYPASSRLS) et une publication, et met les tables sans clé en REPLICA IDENTITY FULL.
-- Rejouable : il ajoute alors les tables créées depuis. ancien_serveur_nettoyage.sql défait tout.

-- L'application ne peut substituer aucune fonction à celles que le superutilisateur appelle ici.
SET search_path = pg_catalog, pg_temp;
-- Le mot de passe prouvera aussi le serveur ; md5, le défaut avant la version 14, ne le sait pas.
SET password_encryption = 'scram-sha-256';
-- Une table que quelqu'un tient est attendue deux secondes, pour ne bloquer personne derrière : le lot de
-- tables en cours est alors défait, et le script est à rejouer.
SET lock_timeout = '2s';

DO $$
DECLARE
  -- Une transaction traite au plus ce nombre de tables, car la table des verrous sert aussi à l'application.
  lot CONSTANT int := 500;
  faites int := 0;
  -- Les tables de l'application qui restent à publier : une extension apporte les siennes à l'arrivée.
  tables regclass[] := ARRAY(
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind = 'r' AND c.relpersistence = 'p'
      AND n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'
      AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass
                      AND d.objid = c.oid AND d.deptype = 'e')
      AND NOT EXISTS (SELECT FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid
                      WHERE r.prrelid = c.oid AND p.pubname = 'citadelle'));
  -- Une table publiée dont aucune clé ne désigne les lignes refuserait tout UPDATE et DELETE : les lignes entières
  -- en tiennent lieu. Une table déjà publiée peut avoir perdu sa clé.
  sans_identite regclass[] := ARRAY(
    SELECT c.oid FROM pg_class c
    WHERE (c.oid IN (SELECT unnest(tables))
        OR c.relreplident <> 'f' AND c.oid IN (
          SELECT r.prrelid FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid
          WHERE p.pubname = 'citadelle'))
      AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indimmediate AND i.indisvalid
                      AND CASE c.relreplident WHEN 'd' THEN i.indisprimary WHEN 'i' THEN i.indisreplident END));
  publication oid := (SELECT oid FROM pg_publication WHERE pubname = 'citadelle');
  obstacles text[] := '{}';
  identites jsonb;
  colonne record;
  une record;
  place regnamespace;
  delai text;
BEGIN
  IF current_setting('wal_level') <> 'logical' THEN
    obstacles := obstacles || text 'Mettez wal_level à « logical », puis redémarrez ce serveur.';
  END IF;
  IF current_setting('ssl') <> 'on' THEN
    obstacles := obstacles || text 'Activez TLS (ssl = on) ; un certificat autosigné suffit.';
  END IF;
  -- Un import prend un slot, et deux de plus pendant la copie.
  IF publication IS NULL AND 3 > least(
      current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots),
      current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication)) THEN
    obstacles := obstacles
      || text 'Il faut trois slots libres : augmentez max_replication_slots et max_wal_senders, puis redémarrez.';
  END IF;
  IF EXISTS (SELECT FROM pg_roles WHERE rolname = 'citadelle' AND NOT (rolreplication AND rolbypassrls)) THEN
    obstacles := obstacles || text 'Un autre rôle s''appelle déjà « citadelle » : renommez-le.';
  END IF;
  IF EXISTS (SELECT FROM pg_largeobject_metadata) THEN
    obstacles := obstacles || text 'Les grands objets ne sont pas répliqués : migrez cette base par pg_dump.';
  END IF;
  -- Citadelle retrouvera une ligne par sa clé, ou sinon en comparant toutes ses colonnes.
  FOR colonne IN
    SELECT c.oid::regclass AS de, a.attname AS nom, a.atttypid::regtype AS type, cle.colonnes IS NULL AS sans_cle,
      a.attnum = ANY (cle.colonnes) AS dans_la_cle, coalesce(to_jsonb(a) ->> 'attgenerated', '') <> '' AS generee
    FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
    LEFT JOIN LATERAL (
      SELECT (i.indkey::int2[])[0:i.indnkeyatts - 1] AS colonnes FROM pg_index i
      WHERE i.indrelid = c.oid AND i.indimmediate AND (i.indisprimary OR i.indisreplident)
      ORDER BY i.indisreplident DESC LIMIT 1) AS cle ON true
    WHERE c.oid IN (SELECT unnest(tables)) ORDER BY c.oid::regclass::text, a.attnum
  LOOP
    -- Depuis la version 18, une table publiée en REPLICA IDENTITY FULL refuse aussi les UPDATE si elle en a une.
    IF colonne.generee AND (colonne.dans_la_cle
        OR colonne.de = ANY (sans_identite) AND current_setting('server_version_num')::int >= 180000) THEN
      obstacles := obstacles || format(
        '%s : la colonne générée %I n''est pas répliquée, et ne peut pas désigner les lignes. Donnez à la table une '
        'clé sans cette colonne (PRIMARY KEY, ou REPLICA IDENTITY USING INDEX).', colonne.de, colonne.nom);
    ELSIF colonne.sans_cle AND NOT colonne.generee THEN
      BEGIN
        EXECUTE format('PREPARE egalite AS SELECT DISTINCT NULL::%s', colonne.type);
        DEALLOCATE egalite;
      EXCEPTION WHEN undefined_function THEN
        obstacles := obstacles || format(
          '%s n''a pas de clé, et sa colonne %I (%s) ne se compare pas : le premier UPDATE ou DELETE arrêterait la '
          'réplication. Donnez à la table une clé (PRIMARY KEY, ou REPLICA IDENTITY USING INDEX), ou changez ce type.',
          colonne.de, colonne.nom, colonne.type);
      END;
    END IF;
  END LOOP;
  IF obstacles <> '{}' THEN
    RAISE EXCEPTION E'Rien n''est changé, car l''import de « % » n''aboutirait pas :\n%',
      current_database(), array_to_string(obstacles, E'\n');
  END IF;

  -- Le compte par lequel Citadelle lit. BYPASSRLS : sans lui, une table protégée ligne par ligne viendrait
  -- en partie, sans un mot.
  IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'citadelle') THEN
    CREATE ROLE citadelle LOGIN REPLICATION BYPASSRLS;
  END IF;
  -- Les délais donnés aux applications couperaient la copie d'une grande table.
  FOR delai IN SELECT name FROM pg_settings
      WHERE name IN ('statement_timeout', 'lock_timeout', 'transaction_timeout', 'idle_in_transaction_session_timeout')
  LOOP
    EXECUTE format('ALTER ROLE citadelle SET %I = 0', delai);
  END LOOP;
  -- Seul un superutilisateur peut lister les réglages des applications (app.site) : Citadelle lira leurs valeurs.
  EXECUTE format('ALTER ROLE citadelle SET citadelle.custom_settings = %L', (
    SELECT coalesce(string_agg(DISTINCT lower(nom), ' '), '') FROM (
      SELECT name FROM pg_file_settings
      UNION SELECT split_part(unnest(setconfig), '=', 1) FROM pg_db_role_setting WHERE (setdatabase, setrole) = (0, 0)
    ) AS reglages (nom)
    WHERE nom LIKE '%.%' AND lower(nom) NOT IN (SELECT lower(name) FROM pg_settings WHERE context <> 'user')));
  EXECUTE format('GRANT CONNECT ON DATABASE %I TO citadelle', current_database());
  FOR place IN SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' LOOP
    EXECUTE format('GRANT USAGE ON SCHEMA %s TO citadelle', place);
    EXECUTE format('GRANT SELECT ON ALL TABLES IN SCHEMA %s TO citadelle', place);
    EXECUTE format('GRANT SELECT ON ALL SEQUENCES IN SCHEMA %s TO citadelle', place);
  END LOOP;

  IF publication IS NULL THEN
    CREATE PUBLICATION citadelle;
  END IF;
  -- Le commentaire de la publication garde l'identité qu'avait chaque table, d'après son OID.
  identites := coalesce(substring(obj_description(publication, 'pg_publication') FROM '^\{.*\}$'), '{}');
  identites := identites || (
    SELECT coalesce(jsonb_object_agg(oid, CASE relreplident
      WHEN 'f' THEN coalesce(identites ->> oid::text, 'FULL') WHEN 'd' THEN 'DEFAULT' ELSE 'NOTHING' END), '{}')
    FROM pg_class WHERE oid IN (SELECT unnest(sans_identite)));
  EXECUTE format('COMMENT ON PUBLICATION citadelle IS %L', identites);
  -- Une à une, partitions comprises : celle que l'application créera demain n'est pas publiée sans sa clé.
  FOR une IN
    SELECT c.oid::regclass AS nom, nouvelle IS NOT NULL AS a_publier,
      sans_cle IS NOT NULL AND c.relreplident <> 'f' AS a_identifier
    FROM unnest(tables::oid[]) AS nouvelle FULL JOIN unnest(sans_identite::oid[]) AS sans_cle ON sans_cle = nouvelle
    JOIN pg_class c ON c.oid = coalesce(nouvelle, sans_cle) ORDER BY c.oid
  LOOP
    IF une.a_identifier THEN
      EXECUTE format('ALTER TABLE ONLY %s REPLICA IDENTITY FULL', une.nom);
      RAISE NOTICE '% passe en REPLICA IDENTITY FULL.', une.nom;
    END IF;
    IF une.a_publier THEN
      EXECUTE format('ALTER PUBLICATION citadelle ADD TABLE ONLY %s', une.nom);
    END IF;
    faites := faites + 1;
    IF faites % lot = 0 THEN
      COMMIT;
      RAISE NOTICE '% tables sont prêtes.', faites;
    END IF;
  END LOOP;
END
$$;
