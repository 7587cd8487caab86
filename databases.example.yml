# databases.yml : les bases et les rôles des applications (docs/bases.md). Facultatif : « invoke db.add » l'écrit,
# « invoke plan » montre ce qu'il change, « invoke up » l'applique. Aucun secret ici : « invoke db.password NOM »
# donne un mot de passe. Retirer une ligne ferme l'accès et n'efface jamais de données. Toute clé est facultative.

# Les clés publiques, age ou SSH, qui ouvrent les archives (docs/sauvegardes.md) : une par ligne, précédée d'un tiret.
archive_recipients:

databases:
  # Le nom de la base, tel que l'application l'écrit. Seul, il suffit : « dossiers: {} ».
  DPI-Prod:
    # Le rôle qui y crée schémas et tables ; sinon, un rôle du nom de la base.
    owner: dpi
    # Jeu de caractères, fixé à la création : UTF8, LATIN9, WIN1252…
    encoding: UTF8
    # Ordre de tri, fixé à la création : une langue, C ou C.UTF-8 ; sinon APP_LOCALE (.env).
    locale: fr-FR
    # À sa place, le tri de la libc d'un ancien serveur (en_US.UTF-8) ; et ses classes de lettres, si elles diffèrent.
    lc_collate:
    lc_ctype:
    # Créées dans « public », avec leurs dépendances ; « nom: schéma » en choisit un autre.
    extensions: [vector, earthdistance, pg_trgm: recherche]
    # Réglages de PostgreSQL pour les sessions de cette base. Une clé s'écrit {secret: FICHIER} (docs/secrets.md).
    settings:
      work_mem: 32MB
      search_path: public, recherche
    # « read-write » ; « read-only » refuse les écritures par défaut, « closed » toute connexion (docs/changements.md).
    access: read-write
    # Connexions simultanées à cette base, au plus, celles des PgBouncer comprises.
    connection_limit: 100
    # Mode des entrées NOM et NOM_ro de PgBouncer : « transaction » ou « session ». NOM_session est toujours en session.
    pool_mode: transaction
    # En mode session, un client peut reprendre le processus d'un autre : pour un logiciel qui se connecte à chaque requête.
    reuse_sessions: non
    # Connexions réservées à cette base sur chaque PgBouncer ; sinon, elles suivent la demande.
    pool_size: 10
    # Tables dont la trace d'audit garde les lectures, et les écritures (docs/trace.md).
    trace_reads: [public.patients]
    trace_writes: [public.patients, public.sejours]
    # Des pg_dump chiffrés pour archive_recipients, gardés au dépôt des sauvegardes.
    archives:
      # Combien d'archives du 1er du mois sont gardées (12, par exemple), et combien du 1er janvier (10) : les deux.
      monthly:
      yearly:
    # Slots de réplication logique (CDC), qui survivent à un failover. Le premier redémarre PostgreSQL, nœud par nœud.
    slots:
      entrepot:
        # Le compte qui le lit, par le port 5000 ; il lit aussi toute la base.
        role: cdc
        # Le format des changements : pgoutput, test_decoding, wal2json (PG_EXTENSIONS)…
        plugin: pgoutput
        # Crée une publication de toutes les tables, du nom du slot ; sinon, l'application crée la sienne.
        all_tables: non
    # Serveurs de postgres_fdw ; le propriétaire y ajoute son compte (CREATE USER MAPPING).
    servers:
      labo:
        # La base, là-bas.
        database: resultats
        # Son adresse IPv4 et son port ; il doit offrir TLS et SCRAM.
        address: 192.0.2.40
        port: 5432

roles:
  # Un groupe commence par « + » : il ne se connecte pas, ses membres ont ses droits et ses réseaux.
  +medecins:
    # Un profil par base, tables à venir comprises : owner, read-write, read-only, ou connect (vos GRANT font le reste).
    databases: {DPI-Prod: read-write}
    # D'où l'on se connecte ; sinon, de partout.
    networks: [10.20.0.0/16]
  marie.dupont:
    # Les groupes dont ce rôle est membre.
    groups: [medecins]
    # Réglages de ses sessions, qui l'emportent sur ceux de la base ; sur un groupe, valent pour ses membres.
    settings: {timezone: Europe/Paris}
    # Connexions simultanées, au plus.
    connection_limit: 5
    # Dernier jour où le mot de passe est accepté, à l'heure de TIME_ZONE.
    expires: 2027-06-30
    # « non » verrouille ce compte, sans effacer son mot de passe ni ses droits.
    login: oui
    # Laisse entrer dans template1, où des logiciels lisent la liste des bases.
    list_databases: non
    # Son mot de passe est celui de l'annuaire (LDAP_ADDRESS, docs/bases.md) ; sur un groupe, vaut pour ses membres.
    ldap: non
    # Surveille, arrête des sessions et entretient toutes les bases, sans lire leurs tables ; de même sur un groupe.
    dba: non
