# patroni.yml : configuration de Patroni sur pg3 (centre de données : dc2).
# Patroni démarre PostgreSQL, tient le verrou du primaire dans etcd et décide des bascules.
# Fichier généré depuis config/patroni/patroni.yml.j2 ; il contient des secrets (mode 0400).

# Nom du cluster dans etcd ; les clés vivent sous /service/citadelle/.
scope: citadelle
# Préfixe des clés ; le rôle « patroni » d'etcd n'a de droits que sous <namespace>/<scope>/.
namespace: /service/
# Nom de ce membre, unique dans le cluster.
name: pg3

log:
  # Niveau de détail ; DEBUG écrirait les requêtes HTTP avec leurs en-têtes.
  level: INFO
  # Une ligne par battement identique serait illisible : on ne garde que les changements.
  deduplicate_heartbeat_logs: true

# --- API REST ----------------------------------------------------------------------------
restapi:
  # Boucle locale seulement : la passerelle du pod (pg3-gw) est le seul accès. Cinq
  # connexions muettes suffisent à figer ce serveur (patroni#3705) : la passerelle les coupe.
  listen: 127.0.0.1:8008
  # Adresse annoncée aux autres membres : la passerelle, sous le nom de son certificat.
  connect_address: pg3:8008
  # Certificat de ce serveur (plan « rest », nom « localhost »).
  certfile: /etc/citadelle/tls/rest-server.crt
  keyfile: /etc/citadelle/tls/rest-server.key
  # Autorité des certificats clients acceptés.
  cafile: /etc/citadelle/tls/ca-rest.crt
  # Exiger un certificat pour TOUTE requête, lecture comprise : GET /config montre les
  # paramètres, et l'authentification Basic ne protège jamais les lectures.
  verify_client: required
  # Authentification Basic, en plus du certificat, pour ce qui modifie l'état.
  authentication:
    username: "patroni_rest"
    password: "fictif.PATRONI_REST_PASSWORD.0123456789"
  # Fils d'exécution du serveur : plus que de contrôles de santé simultanés.
  thread_pool_size: 20
  # File d'attente des connexions : 5 par défaut, trop peu pour les répartiteurs.
  request_queue_size: 64
  # L'en-tête « Server » n'annonce que le nom du produit, pas les versions.
  server_tokens: productonly

# Comment Patroni (et patronictl) appelle l'API REST des autres membres : sans ce certificat,
# « verify_client: required » casserait l'élection.
ctl:
  certfile: /etc/citadelle/tls/rest-client.crt
  keyfile: /etc/citadelle/tls/rest-client.key
  cacert: /etc/citadelle/tls/ca-rest.crt
  # Ne jamais se dispenser de vérifier le nom du serveur.
  insecure: false

# --- etcd --------------------------------------------------------------------------------
etcd3:
  # Tous les membres, le plus proche d'abord : Patroni passe au suivant quand l'un ne répond pas.
  hosts: ["etcd3:2379", "etcd1:2379", "etcd2:2379"]
  # TLS obligatoire.
  protocol: https
  # Autorité du plan « dcs-client », certificat au CN vide (voir etcd.yml) et sa clé.
  cacert: /etc/citadelle/tls/ca-dcs-client.crt
  cert: /etc/citadelle/tls/dcs-client.crt
  key: /etc/citadelle/tls/dcs-client.key
  # Utilisateur limité au préfixe du cluster.
  username: patroni
  password: "fictif.ETCD_PATRONI_PASSWORD.0123456789"
  # Les PostgreSQL du cluster, et où les joindre : etcd dit seulement comment ils vont. Qui y
  # écrirait une autre adresse recevrait sinon les mots de passe de Patroni.
  members:
    pg1:
      conn_url: postgres://pg1:5432/postgres
      api_url: https://pg1:8008/patroni
    pg2:
      conn_url: postgres://pg2:5432/postgres
      api_url: https://pg2:8008/patroni
    pg3:
      conn_url: postgres://pg3:5432/postgres
      api_url: https://pg3:8008/patroni
    pg4:
      conn_url: postgres://pg4:5432/postgres
      api_url: https://pg4:8008/patroni
    pg5:
      conn_url: postgres://pg5:5432/postgres
      api_url: https://pg5:8008/patroni
    pg6:
      conn_url: postgres://pg6:5432/postgres
      api_url: https://pg6:8008/patroni
    pg7:
      conn_url: postgres://pg7:5432/postgres
      api_url: https://pg7:8008/patroni
    pg8:
      conn_url: postgres://pg8:5432/postgres
      api_url: https://pg8:8008/patroni
    pg9:
      conn_url: postgres://pg9:5432/postgres
      api_url: https://pg9:8008/patroni
  # Configuration partagée. Patroni l'écrit dans etcd au premier démarrage, puis l'y relit ; « invoke
  # up » la remet à ces valeurs si .env a changé. De ce qu'il relit, il ne retient que ces réglages
  # et la pause : ni un autre nom, ni autre chose qu'un nombre ou un mot (docker/overrides/etcd3.py).
  shared: &shared
    # Durée du bail du primaire, en secondes : sans renouvellement, une élection commence.
    ttl: 30
    # Pause entre deux tours de la boucle de Patroni, en secondes.
    loop_wait: 10
    # Temps laissé à etcd et à PostgreSQL pour répondre avant de renoncer, en secondes.
    retry_timeout: 10
    # Retard maximal, en octets, d'un réplica encore promouvable en mode asynchrone.
    maximum_lag_on_failover: 1048576
    # Un PostgreSQL mort n'est pas relancé sur place si un réplica synchrone peut prendre la suite.
    primary_start_timeout: 0
    # Secondes de silence d'un primaire après lesquelles son réplica synchrone lui succède, sans
    # attendre la fin du bail (docs/failover.md) ; 0 : jamais. Lu par l'agent de failover de chaque pod.
    succession_seconds: 2
    # De même quand sa machine ne répond plus du tout : elle n'est peut-être que suspendue.
    silent_machine_seconds: 8
    # Réplication synchrone : un commit acquitté est sur deux nœuds, donc jamais perdu.
    synchronous_mode: true
    # Nombre de réplicas dont un commit attend l'accord : un, du centre préféré d'abord ; avec
    # REMOTE_REPLICATION=synchrone, de quoi en compter toujours un dans un autre centre. Quand l'un
    # tombe, un autre prend sa place, ou le commit se contente de ceux qui restent.
    synchronous_node_count: 1
    # SYNCHRONOUS_STRICT. Avec « true », les commits attendent un réplica, même distant. Avec « false », un
    # primaire sans réplica continue seul, et aucun nœud ne peut alors le remplacer.
    synchronous_mode_strict: true
    # Patroni supprime les emplacements de réplication qu'il ne connaît pas, sauf ceux-ci : les vôtres, avec
    # wal_level=logical.
    ignore_slots:
      - type: logical
    postgresql:
      # Rembobiner plutôt que recopier, et emplacements de réplication pour chaque membre.
      use_pg_rewind: true
      use_slots: true
      # Paramètres que Patroni n'accepte que d'ici : ils doivent être égaux sur tous les nœuds.
      parameters:
        max_connections: 200
        # Nécessaire à pg_rewind même sans sommes de contrôle.
        wal_log_hints: "on"
        # PG_SETTINGS change les suivants. wal_keep_size est en Mio : Patroni l'écrit toujours dans
        # postgresql.conf, qui l'emporte sur postgresql.base.conf.
        max_wal_senders: 10
        max_replication_slots: 10
        max_worker_processes: 8
        max_prepared_transactions: 0
        max_locks_per_transaction: 1024
        wal_keep_size: 256
        wal_level: "replica"
        track_commit_timestamp: "off"

# --- Premier démarrage du cluster --------------------------------------------------------
bootstrap:
  # Ce qu'il écrit alors dans etcd : la configuration partagée, ci-dessus.
  dcs: *shared
  # Options d'initdb.
  initdb:
    # Jeu de caractères de toutes les bases.
    - encoding: UTF8
    # Classement « C.UTF-8 » intégré à PostgreSQL : identique sur tous les nœuds, quelle que
    # soit la version de la libc (un index ne se corrompt pas à la mise à jour du système).
    - locale-provider: builtin
    - builtin-locale: C.UTF-8
    - locale: C.UTF-8
    # Sommes de contrôle des pages : une corruption du disque se voit à la lecture.
    - data-checksums
    # Le groupe lit les données, jamais ne les écrit : c'est celui de l'agent des sauvegardes.
    - allow-group-access
    # pg_hba.conf provisoire d'initdb : même là, jamais « trust ».
    - auth-local: peer
    - auth-host: scram-sha-256

# --- PostgreSQL --------------------------------------------------------------------------
# Tout ce qui suit est LOCAL : la valeur d'ici l'emporte sur celle que /config tient dans etcd.
# Qui aurait le certificat ET le mot de passe etcd de Patroni ne peut donc ni ouvrir un accès ni
# imposer ces commandes (docs/securite.md, « Filtrage de la configuration lue dans etcd »).
postgresql:
  # Boucle locale (la passerelle) et adresse du pod (réplication entre pods).
  listen: 127.0.0.1,10.209.65.23:5432
  # Adresse que les réplicas emploient ; le nom est vérifié dans le certificat (verify-full).
  connect_address: pg3:5432
  # Données : un volume propre au nœud. Clés et mots de passe n'y sont PAS : l'utilisateur
  # « rewind » peut lire tout fichier de ce répertoire.
  data_dir: /var/lib/citadelle/pgdata
  # Binaires de PostgreSQL, sous leurs noms d'origine : etcd n'en choisit pas d'autres.
  bin_dir: /usr/lib/postgresql/17/bin
  bin_name: {}
  # Fichier de mots de passe de Patroni : en mémoire (tmpfs), hors de data_dir.
  pgpass: /run/patroni/pgpass
  # Le superutilisateur ne passe que par la socket Unix : jamais par le réseau.
  use_unix_socket: true
  use_unix_socket_repl: true
  # Rembobiner un ancien primaire au lieu de le recopier entièrement.
  use_pg_rewind: true
  # Si le rembobinage échoue, Patroni ne détruit rien : le moniteur en décide (docs/failover.md).
  remove_data_directory_on_rewind_failure: false
  remove_data_directory_on_diverged_timelines: false
  # Aucune commande appelée lors des changements d'état : c'est une exécution de code à
  # distance si etcd la choisit.
  callbacks: {}
  # Un réplica se crée par pg_basebackup ; une réparation essaie d'abord la dernière sauvegarde.
  create_replica_methods: [delta, basebackup]
  delta:
    # Ne recopie que les fichiers qui diffèrent : les données restent en place. Sans argument de Patroni.
    command: /usr/local/lib/citadelle/monitor/delta-restore
    keep_data: true
    no_params: true
  basebackup:
    # Point de contrôle immédiat au lieu d'attendre le suivant (jusqu'à 5 minutes).
    - checkpoint: fast
  # Délai de pg_ctl, en secondes : celui par défaut, fixé ici.
  pg_ctl_timeout: 60
  recovery_conf:
    # Ne lit le dépôt que pour pg_rewind, ou pour un réplica à qui il manque du WAL.
    # « exit 1 » : pendant un « invoke roll », une ancienne image n'a pas ce script, et le code 127
    # arrêterait PostgreSQL.
    restore_command: &fetch /usr/local/lib/citadelle/monitor/fetch-wal %f %p || exit 1
  # Commandes de promotion et d'arrêt : aucune.
  pre_promote: ""
  before_stop: ""
  # Fichier inclus avant les paramètres ci-dessous : le nôtre, livré en lecture seule, et non
  # celui qu'initdb laisse dans data_dir.
  custom_conf: /etc/citadelle/postgresql.base.conf
  authentication:
    # Superutilisateur, employé par la socket Unix seulement (authentification « peer »).
    superuser:
      username: "postgres"
      password: "fictif.POSTGRES_PASSWORD.0123456789"
    # Réplication : certificat au nom du rôle, mot de passe SCRAM. libpq lie le mot de passe au
    # canal TLS de lui-même ; l'exiger (channel_binding: require) interdirait à Patroni la socket
    # locale, où il lit sa propre position.
    replication:
      username: "replicator"
      password: "fictif.REPLICATOR_PASSWORD.0123456789"
      sslmode: verify-full
      sslcert: /etc/citadelle/tls/replicator.crt
      sslkey: /etc/citadelle/tls/replicator.key
      sslrootcert: /etc/citadelle/tls/ca-server.crt
      gssencmode: disable
    # Rembobinage : sans cet utilisateur, Patroni emploierait le superutilisateur à distance.
    rewind:
      username: "rewind"
      password: "fictif.REWIND_PASSWORD.0123456789"
      sslmode: verify-full
      sslcert: /etc/citadelle/tls/rewind.crt
      sslkey: /etc/citadelle/tls/rewind.key
      sslrootcert: /etc/citadelle/tls/ca-server.crt
      gssencmode: disable
  # Seulement ce qui tient une promesse : sur la ligne de commande de PostgreSQL, et refusé dans PG_SETTINGS.
  parameters:
    # Qui entre : config/postgresql/pg_hba.conf.j2 ; rien d'autre ne compte.
    hba_file: /etc/citadelle/pg_hba.conf
    ident_file: /etc/citadelle/pg_ident.conf
    # Socket Unix dans un répertoire privé du conteneur.
    # ... et une socket abstraite, que seul le pod voit, pour l'agent des sauvegardes.
    unix_socket_directories: /run/postgresql,@citadelle
    unix_socket_permissions: "0700"

    # TLS obligatoire (pg_hba n'a que des lignes hostssl) ; sa version est dans postgresql.base.conf.
    ssl: "on"
    ssl_cert_file: /etc/citadelle/tls/pg-server.crt
    ssl_key_file: /etc/citadelle/tls/pg-server.key
    # Autorité des certificats CLIENTS (réplication, rembobinage, PgBouncer).
    ssl_ca_file: /etc/citadelle/tls/ca-pg-client.crt
    ssl_crl_file: ""
    ssl_crl_dir: ""
    # Si TLS 1.2 est permis : ECDHE et chiffrement authentifié. Aucune de ces suites n'existe avant 1.2.
    ssl_ciphers: ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-ECDSA-AES256-GCM-SHA384:ECDHE-ECDSA-CHACHA20-POLY1305:ECDHE-RSA-AES128-GCM-SHA256:ECDHE-RSA-AES256-GCM-SHA384:ECDHE-RSA-CHACHA20-POLY1305
    ssl_passphrase_command: ""
    # Mots de passe hachés en SCRAM ; md5 et le mot de passe en clair sont exclus.
    password_encryption: scram-sha-256
    # Un client qui ne s'authentifie pas en 10 s est coupé.
    authentication_timeout: 10s
    # ALTER SYSTEM refusé, même au superutilisateur : la configuration vient d'ici.
    allow_alter_system: "off"

    # Aucune commande ni bibliothèque qu'un /config hostile pourrait choisir.
    archive_library: ""
    archive_cleanup_command: ""
    recovery_end_command: ""
    restore_command: *fetch
    shared_preload_libraries: pg_stat_statements,pgaudit,announce
    # Ni ALTER ROLE … PASSWORD ni les autres ordres dont le texte porte un secret : la supervision
    # lit ces statistiques. Les requêtes n'y ont que des « $1 » à la place des valeurs.
    pg_stat_statements.track_utility: "off"
    session_preload_libraries: ""
    local_preload_libraries: ""
    jit_provider: llvmjit
    dynamic_library_path: $libdir
    event_source: PostgreSQL
    external_pid_file: ""

    # Archivage continu : chaque segment de WAL part au dépôt des sauvegardes dès qu'il est plein, ou
    # après tant de secondes (BACKUP_ARCHIVE_SECONDS). Il n'est abandonné que s'il reste moins de
    # BACKUP_MIN_FREE_MB sur le disque, et qu'il en attend plus de BACKUP_QUEUE_MB.
    # « always » : un réplica n'envoie rien, mais garde chaque segment jusqu'à ce que le dépôt l'ait.
    # « test » : pendant un « invoke roll », celui d'une ancienne image l'enverrait avec le primaire.
    archive_mode: always
    archive_command: >-
      test -e standby.signal -a ! -e /usr/local/lib/citadelle/backup/keep-wal ||
      /usr/local/lib/citadelle/backup/pgbackrest-push 0 1024 %p

    # Ce qui protège les données : jamais moins, même si /config le demande.
    fsync: "on"
    full_page_writes: "on"
    synchronous_commit: "on"
    zero_damaged_pages: "off"
    ignore_checksum_failure: "off"
    scram_iterations: 4096
    # Ni fichier de clés, ni chemin de recherche choisis d'ailleurs.
    krb_server_keyfile: ""
    search_path: '"$user", public'

    # Coupe vite un lien mort : un réplica muet ne bloque pas les commits synchrones.
    wal_sender_timeout: 10s
    wal_receiver_timeout: 10s
    # Un client muet est sondé, assez de fois pour survivre à une pause de SILENT_MACHINE_SECONDS.
    tcp_keepalives_idle: 5
    tcp_keepalives_interval: 2
    tcp_keepalives_count: 5

    # Places que les applications ne prennent jamais : au superutilisateur, puis aux rôles internes et
    # à la supervision (pg_use_reserved_connections, config/postgresql/schema.sql.j2).
    superuser_reserved_connections: 3
    reserved_connections: 5

    # Journal : un objet JSON par ligne (session, rôle, base, adresse réelle du client, application,
    # SQLSTATE) : rien de ce que dit un client ne peut commencer une ligne. Dans un volume à part,
    # que pg3-log montre, borne et envoie (log.ini) ; ces noms de fichiers sont les siens.
    logging_collector: "on"
    log_destination: jsonlog
    log_directory: /var/log/citadelle
    log_filename: "%Y-%m-%dT%H%M%S"
    log_file_mode: "0600"
    log_rotation_age: 1d
    log_rotation_size: 64MB
    # Jamais plus haut : docker/extension/commit.c se sert d'un avertissement.
    log_min_messages: warning
    # Dit aussi quel code a écrit la ligne : c'est ainsi que se reconnaissent celles de pgAudit.
    log_error_verbosity: verbose
    # Jamais le texte d'un ordre en erreur : il peut contenir un mot de passe, ou un dossier entier.
    log_min_error_statement: panic
    log_statement: none
    log_connections: "on"
    log_disconnections: "on"
    log_replication_commands: "on"
    log_timezone: UTC

    # Trace d'audit (docs/trace.md) : ce qu'elle prend de tous les rôles ; un superutilisateur y
    # laisse tout (schema.sql). « function » : une fonction SECURITY DEFINER lirait sans trace.
    pgaudit.log: ddl,role
    # Tables nommées par TRACE_READS et TRACE_WRITES : celles où ce rôle a un droit (schema.sql).
    pgaudit.role: citadelle_audit
    # Une ligne par table lue, même à travers une vue ; le catalogue aussi, qui garde des valeurs.
    pgaudit.log_relation: "on"
    pgaudit.log_catalog: "on"
    # Les paramètres disent quel dossier a été lu ; au-delà de 64 octets ce sont des textes, omis.
    pgaudit.log_parameter: "on"
    pgaudit.log_parameter_max_size: 64
    pgaudit.log_statement: "on"
    pgaudit.log_statement_once: "off"
    # Écrit avant l'exécution : une lecture qui échoue en route compte aussi.
    pgaudit.log_rows: "off"
    pgaudit.log_client: "off"
    pgaudit.log_level: log

# --- Chien de garde ----------------------------------------------------------------------
watchdog:
  # Le conteneur n'a pas /dev/watchdog, même sur un vrai serveur. Si Patroni est figé, le réplica
  # synchrone est promu, et l'ancien primaire n'acquitte plus aucun commit (docs/failover.md).
  mode: "off"

# --- Rôle de ce nœud ---------------------------------------------------------------------
tags:
  # Ce qui garantit qu'aucune promotion ne perd rien n'est pas cette priorité, mais l'ensemble
  # synchrone : Patroni tient dans etcd (/sync) la liste des réplicas dont chaque commit a attendu
  # l'accord, et n'en promeut jamais un autre. La priorité départage seulement ceux de cette liste
  # qui ont reçu autant de WAL : le plus grand est promu ; 0 : jamais.
  failover_priority: 10
  # Rang pour entrer dans cet ensemble ; 0 : jamais. 2 dans le centre préféré ; dans un autre, ce
  # que dit REMOTE_REPLICATION : 0 (asynchrone), 1 (secours, synchrone). Un nœud de rang plus
  # élevé qui revient reprend la place de l'autre.
  sync_priority: 0
  # Un réplica se copie du primaire : Patroni choisirait aussi bien un réplica bloqué ou abîmé.
  clonefrom: false
  # Sert les lectures du port 20023.
  noloadbalance: false
