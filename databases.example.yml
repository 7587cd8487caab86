# databases.yml : les bases et les rôles des applications (docs/bases.md). Ce fichier est facultatif. « invoke db.add »
# l'écrit, « invoke plan » montre l'effet d'une modification, et « invoke up » l'applique.
# Il ne contient aucun secret : c'est « invoke db.password NOM » qui donne un mot de passe à un rôle.
# Retirer une base ou un rôle ferme son accès, et n'efface aucune donnée. Une clé est facultative, sauf
# mention contraire.

# Ces clés publiques, age ou SSH, chiffrent les archives. Écrivez-en une par ligne, précédée d'un tiret.
archive_recipients:

databases:
  # Chaque base porte le nom qu'emploie son application, de 63 octets au plus. Ce nom suffit : « dossiers: {} ». Un
  # cluster accepte 500 bases, celles de .env comprises.
  DPI-Prod:
    # Ce rôle crée les schémas et les tables de la base ; il est fixé à la création. Par défaut, il a le nom de la base.
    owner: dpi
    # L'encodage est fixé à la création : UTF8 (par défaut), LATIN9, WIN1252… Hors d'UTF8, les noms de la base et de ses
    # rôles ne peuvent pas avoir d'accent.
    encoding: UTF8
    # L'ordre de tri est fixé à la création : une langue, C ou C.UTF-8. Par défaut, c'est APP_LOCALE (.env).
    locale: fr-FR
    # Cette locale de la libc remplace « locale », pour garder le tri d'un ancien serveur.
    # Exemple : en_US.UTF-8
    lc_collate:
    # Cette locale de la libc classe les caractères (lettres, majuscules), si elle diffère de lc_collate.
    lc_ctype:
    # Ces extensions sont créées avec leurs dépendances, dans le schéma « public » ; « nom: schéma » en choisit un
    # autre. Une extension retirée de la liste reste dans la base.
    extensions: [vector, earthdistance, pg_trgm: recherche]
    # Ces réglages de PostgreSQL valent pour les nouvelles sessions de la base. Pour une valeur secrète, écrivez
    # {secret: FICHIER} (docs/secrets.md).
    settings:
      work_mem: 32MB
      search_path: public, recherche
    # L'accès vaut « read-write » par défaut. « closed » refuse toute connexion, sauf celles du
    # superutilisateur. « read-only » n'est qu'un défaut, qu'un client peut lever : pour interdire
    # l'écriture, utilisez le profil d'un rôle.
    access: read-write
    # La base accepte au plus ce nombre de connexions, celles des PgBouncer comprises. Ce nombre va de 0, qui la ferme,
    # à 5000. Par défaut, elle n'a pas de limite propre.
    connection_limit: 100
    # Les entrées NOM et NOM_ro de PgBouncer sont en mode « transaction » (par défaut) ou « session ». L'entrée
    # NOM_session est toujours en mode session.
    pool_mode: transaction
    # Avec « oui », une connexion du mode session sert au client suivant, ce qui convient à un logiciel qui se connecte
    # à chaque requête. Par défaut, chaque client a une connexion neuve.
    reuse_sessions: non
    # Chaque PgBouncer réserve ce nombre de connexions, de 1 à 1000, aux entrées NOM et NOM_ro, hors du partage entre
    # les bases. Par défaut, leur nombre suit la demande.
    pool_size: 10
    # Le journal d'audit garde les lectures de ces tables, écrites « schéma.table ».
    trace_reads: [public.patients]
    # Le journal d'audit garde les écritures dans ces tables.
    trace_writes: [public.patients, public.sejours]
    # Les archives sont des pg_dump chiffrés pour archive_recipients, gardés dans le dépôt des sauvegardes. Donnez les
    # deux nombres : ils n'ont pas de défaut, car 0 efface les archives de cette sorte.
    archives:
      # Le dépôt garde ce nombre d'archives du 1er du mois, 1200 au plus.
      # Exemple : 12
      monthly:
      # Le dépôt garde ce nombre d'archives du 1er janvier, 100 au plus.
      # Exemple : 10
      yearly:
    # Ces slots de réplication logique (CDC) survivent à un failover. Le premier fait redémarrer les nœuds un par un. Un
    # nom de slot ne contient que des minuscules, des chiffres et des « _ ».
    slots:
      entrepot:
        # Ce compte, obligatoire, lit le slot par le port 5000. Il peut aussi lire toute la base.
        role: cdc
        # Ce plugin met en forme les changements : pgoutput (par défaut), test_decoding, wal2json (PG_EXTENSIONS)…
        plugin: pgoutput
        # Avec « oui », une publication de toutes les tables est créée, sous le nom du slot. Par défaut, l'application
        # crée la sienne.
        all_tables: non
    # Ces serveurs étrangers servent à postgres_fdw. Le propriétaire y ajoute son compte par CREATE USER MAPPING.
    servers:
      labo:
        # Cette clé, obligatoire, nomme la base sur le serveur distant.
        database: resultats
        # Cette clé, obligatoire, donne le nom DNS ou l'adresse IPv4 du serveur, qui doit offrir TLS et SCRAM.
        address: 192.0.2.40
        # Le serveur distant écoute sur ce port, 5432 par défaut.
        port: 5432

roles:
  # Le nom d'un groupe commence par « + ». Un groupe ne se connecte pas : ses membres ont ses droits et ses réseaux.
  +medecins:
    # Le rôle a un profil par base, qui couvre aussi les tables à venir. « owner » a les droits du propriétaire,
    # « read-write » lit et écrit, « read-only » ne fait que lire, et « connect » n'a que ce que vos GRANT lui donnent.
    databases: {DPI-Prod: read-write}
    # Le rôle ne se connecte que depuis ces réseaux IPv4, directement ou par PgBouncer. Sans cette clé, sur lui ou sur
    # ses groupes, il se connecte de partout ; une liste vide est refusée.
    networks: [10.20.0.0/16]
  # Un rôle sans « + » est un compte, qui peut se connecter une fois qu'il a un mot de passe.
  marie.dupont:
    # Le rôle est membre de ces groupes.
    groups: [medecins]
    # Ces réglages l'emportent sur ceux de la base. Ceux d'un groupe valent pour ses membres.
    settings: {timezone: Europe/Paris}
    # Le rôle a au plus ce nombre de connexions, de 0 à 5000, y compris celles que les PgBouncer gardent ouvertes pour
    # lui. Par défaut, il n'a pas de limite propre.
    connection_limit: 5
    # Le mot de passe est accepté jusqu'à la fin de ce jour, dans le fuseau de TIME_ZONE. Par défaut, il n'expire pas.
    # Cette clé est refusée pour un rôle de l'annuaire.
    expires: 2027-06-30
    # « non » verrouille le compte et ferme ses sessions, sans effacer son mot de passe ni ses droits. Cette valeur est
    # refusée pour un groupe.
    login: oui
    # Avec « oui », le rôle peut se connecter à template1, où certains logiciels lisent la liste des bases.
    list_databases: non
    # Avec « oui », le mot de passe est vérifié par l'annuaire (LDAP_ADDRESS), et le rôle ne passe pas par PgBouncer. La
    # valeur d'un groupe vaut pour ses membres.
    ldap: non
    # Avec « oui », le rôle surveille et entretient toutes les bases, et peut arrêter des sessions, sans lire les
    # tables. La valeur d'un groupe vaut pour ses membres.
    dba: non
