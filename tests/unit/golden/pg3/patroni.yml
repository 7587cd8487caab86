# patroni.yml : configuration de Patroni sur pg3 (centre de données : dc2).
# Patroni démarre PostgreSQL, tient le verrou du primaire dans etcd et décide des failovers.
# Ce fichier est généré depuis config/patroni/patroni.yml.j2. Il contient des secrets (mode 0400).

# Ce nom désigne le cluster dans etcd (CLUSTER_NAME).
scope: citadelle
# Les clés du cluster sont sous /service/citadelle/, le seul préfixe ouvert au compte « patroni » d'etcd.
namespace: /service/
# Ce nom désigne le nœud ; il est unique dans le cluster.
name: pg3

log:
  # Le journal s'arrête au niveau INFO, car DEBUG écrirait les requêtes HTTP avec leurs en-têtes.
  level: INFO
  # Le message d'état de chaque cycle n'est écrit que s'il diffère du précédent.
  deduplicate_heartbeat_logs: true

# --- API REST ----------------------------------------------------------------------------
restapi:
  # L'API n'écoute que sur la boucle locale, derrière la passerelle pg3-gw. Celle-ci coupe les connexions
  # inactives, qui suffiraient à bloquer Patroni (patroni#3705).
  listen: 127.0.0.1:8008
  # Les autres nœuds joignent l'API à cette adresse : c'est la passerelle, sous le nom que porte son certificat.
  connect_address: pg3:8008
  # L'API présente ce certificat, signé par l'autorité « rest », et utilise cette clé.
  certfile: /etc/citadelle/tls/rest-server.crt
  keyfile: /etc/citadelle/tls/rest-server.key
  # L'API n'accepte que les certificats clients signés par cette autorité.
  cafile: /etc/citadelle/tls/ca-rest.crt
  # Toute requête exige un certificat, car le mot de passe ne protège pas les lectures, comme GET /config.
  verify_client: required
  authentication:
    # Une requête qui modifie l'état du cluster exige aussi ce compte et ce mot de passe.
    username: "patroni_rest"
    password: "fictif.PATRONI_REST_PASSWORD.0123456789"
  # L'API traite 20 requêtes à la fois (5 par défaut), soit plus que les 15 que la passerelle laisse passer.
  thread_pool_size: 20
  # Jusqu'à 64 connexions attendent d'être acceptées ; les 5 par défaut ne suffisent pas aux contrôles de santé.
  request_queue_size: 64
  # L'en-tête HTTP « Server » donne le nom de Patroni, sans numéro de version.
  server_tokens: productonly

# Cette section règle les appels de Patroni à l'API REST des autres nœuds.
ctl:
  # Patroni présente ce certificat client et utilise cette clé. Sans eux, ses appels d'élection seraient refusés.
  certfile: /etc/citadelle/tls/rest-client.crt
  keyfile: /etc/citadelle/tls/rest-client.key
  # Le certificat du nœud appelé doit être signé par cette autorité.
  cacert: /etc/citadelle/tls/ca-rest.crt
  # La vérification de ce certificat et de son nom reste active.
  insecure: false

# --- etcd --------------------------------------------------------------------------------
etcd3:
  # Patroni connaît tous les membres d'etcd, le plus proche en premier, et passe au suivant si l'un ne répond pas.
  hosts: ["etcd3:2379", "etcd1:2379", "etcd2:2379"]
  # Les échanges avec etcd sont chiffrés par TLS.
  protocol: https
  # Le certificat d'etcd doit être signé par cette autorité.
  cacert: /etc/citadelle/tls/ca-dcs-client.crt
  # Patroni présente ce certificat client et utilise cette clé. Son CN est vide, car etcd y lirait un nom de compte.
  cert: /etc/citadelle/tls/dcs-client.crt
  key: /etc/citadelle/tls/dcs-client.key
  # Patroni se connecte avec ce compte, limité aux clés du cluster, et ce mot de passe.
  username: patroni
  password: "fictif.ETCD_PATRONI_PASSWORD.0123456789"
  # Cette table donne l'adresse de PostgreSQL (conn_url) et de l'API REST (api_url) de chaque nœud. Patroni ignore les
  # adresses lues dans etcd : un intrus qui y écrirait la sienne recevrait les mots de passe.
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
  # Cette configuration est partagée par tous les nœuds. Patroni l'écrit dans etcd au premier démarrage, et
  # « invoke up » l'y met à jour. La configuration lue dans etcd est filtrée : seuls ces réglages et la pause sont
  # retenus, avec un nombre ou un mot pour valeur (docker/overrides/etcd3.py).
  shared: &shared
    # Le bail du primaire dure ce nombre de secondes (PATRONI_TTL). S'il n'est pas renouvelé, une élection commence.
    ttl: 30
    # Patroni attend ce nombre de secondes entre deux cycles de surveillance (PATRONI_LOOP_WAIT).
    loop_wait: 10
    # Patroni réessaie un appel à etcd ou à PostgreSQL pendant ce nombre de secondes (PATRONI_RETRY_TIMEOUT). Une coupure
    # plus courte ne rétrograde pas le primaire.
    retry_timeout: 10
    # Un réplica qui a plus de 1 Mio de WAL de retard ne participe pas à l'élection de Patroni.
    maximum_lag_on_failover: 1048576
    # Avec 0, l'arrêt brutal de PostgreSQL déclenche aussitôt un failover, si un réplica peut être promu.
    primary_start_timeout: 0
    # L'agent de failover promeut le réplica synchrone après ce nombre de secondes sans réponse du primaire, sans attendre
    # la fin du bail (SUCCESSION_SECONDS). La valeur 0 désactive ce failover rapide.
    succession_seconds: 2
    # L'agent attend ce nombre de secondes quand la machine du primaire ne répond plus du tout, car elle n'est peut-être que
    # suspendue (SILENT_MACHINE_SECONDS).
    silent_machine_seconds: 8
    # La réplication est synchrone, et Patroni ne promeut de lui-même qu'un réplica qui a tous les commits acquittés.
    synchronous_mode: true
    # Un commit attend ce nombre de réplicas : un seul, ou, avec REMOTE_REPLICATION=synchrone, assez pour que l'un d'eux
    # soit dans un autre centre. Un réplica perdu est remplacé par un autre, s'il en reste.
    synchronous_node_count: 1
    # Avec « true », les commits attendent tant qu'il n'y a aucun réplica (SYNCHRONOUS_STRICT). Avec « false », le primaire
    # continue seul, et aucun nœud ne peut alors le remplacer.
    synchronous_mode_strict: true
    ignore_slots:
      # Patroni ne touche pas aux slots de réplication logique, alors qu'il supprime les autres slots qu'il ne connaît pas.
      - type: logical
    postgresql:
      # Un ancien primaire redevient réplica par pg_rewind, sans être recopié en entier.
      use_pg_rewind: true
      # Chaque réplica a un slot de réplication, qui retient le WAL dont il a encore besoin.
      use_slots: true
      # Patroni ne lit ces paramètres de PostgreSQL que dans etcd, pour qu'ils soient égaux sur tous les nœuds. PG_SETTINGS
      # peut changer ceux qui suivent wal_log_hints.
      parameters:
        # PostgreSQL accepte au plus ce nombre de connexions (PG_MAX_CONNECTIONS).
        max_connections: 200
        # Les changements des hint bits sont écrits dans le WAL : pg_rewind fonctionne ainsi même sans sommes de contrôle.
        wal_log_hints: "on"
        # PostgreSQL sert au plus ce nombre de connexions de réplication : réplicas, copies et CDC.
        max_wal_senders: 10
        # PostgreSQL garde au plus ce nombre de slots de réplication, physiques ou logiques.
        max_replication_slots: 10
        # Les requêtes parallèles et les extensions ont ce nombre de processus d'arrière-plan.
        max_worker_processes: 8
        # PREPARE TRANSACTION garde au plus ce nombre de transactions ; 0 le désactive.
        max_prepared_transactions: 0
        # La table des verrous prévoit ce nombre d'objets par session, pour les grands schémas.
        max_locks_per_transaction: 1024
        # Chaque nœud garde au moins ce nombre de Mio de WAL, pour les réplicas en retard.
        wal_keep_size: 256
        # « replica » suffit aux réplicas et aux sauvegardes ; « logical » permet aussi les slots logiques.
        wal_level: "replica"
        # Avec « on », PostgreSQL enregistre l'heure du commit de chaque transaction.
        track_commit_timestamp: "off"

# --- Premier démarrage du cluster --------------------------------------------------------
bootstrap:
  # Au premier démarrage, Patroni écrit dans etcd la configuration partagée définie plus haut.
  dcs: *shared
  # Ces options d'initdb valent pour les bases du système ; chaque base d'application a son encodage et sa locale.
  initdb:
    # Les textes sont encodés en UTF-8.
    - encoding: UTF8
    # Le tri est celui qu'intègre PostgreSQL : une mise à jour de la libc ne peut donc pas corrompre un index.
    - locale-provider: builtin
    # Ce tri suit l'ordre des caractères Unicode, et les majuscules tiennent compte des accents.
    - builtin-locale: C.UTF-8
    # La locale de la libc (LC_COLLATE, LC_CTYPE…) est neutre, et identique sur tous les nœuds.
    - locale: C.UTF-8
    # Chaque page porte une somme de contrôle, qui révèle une corruption du disque à la lecture.
    - data-checksums
    # Le groupe du compte postgres peut lire les données, sans les modifier : l'agent des sauvegardes en fait partie.
    - allow-group-access
    # Dans le pg_hba.conf provisoire d'initdb, la socket Unix vérifie le compte système, au lieu de « trust ».
    - auth-local: peer
    # Dans ce même fichier, une connexion TCP exige un mot de passe SCRAM.
    - auth-host: scram-sha-256

# --- PostgreSQL --------------------------------------------------------------------------
# Les valeurs de cette section l'emportent sur celles d'etcd (/config). Un intrus qui peut écrire dans etcd ne peut donc
# ni s'ouvrir un accès, ni faire exécuter une commande.
postgresql:
  # PostgreSQL écoute sur la boucle locale, pour la passerelle, et sur l'adresse du pod, pour les réplicas et PgBouncer.
  listen: 127.0.0.1,10.209.65.23:5432
  # Les réplicas se connectent à cette adresse, et vérifient son nom dans le certificat.
  connect_address: pg3:5432
  # Les données sont dans un volume propre au nœud. Il ne contient ni clé ni mot de passe en clair, car le rôle de
  # pg_rewind peut y lire tous les fichiers.
  data_dir: /var/lib/citadelle/pgdata
  # Les programmes de PostgreSQL sont dans ce répertoire, qui dépend de PG_MAJOR.
  bin_dir: /usr/lib/postgresql/17/bin
  # Ces programmes gardent leur nom d'origine : la table est vide pour qu'etcd ne puisse pas en désigner d'autres.
  bin_name: {}
  # Patroni écrit ici les mots de passe de ses connexions : ce fichier est en mémoire (tmpfs), hors des données.
  pgpass: /run/patroni/pgpass
  # Patroni se connecte à son PostgreSQL par la socket Unix : le superutilisateur ne passe pas par le réseau.
  use_unix_socket: true
  # Sa connexion de réplication à ce même PostgreSQL passe aussi par la socket Unix.
  use_unix_socket_repl: true
  # Un ancien primaire redevient réplica par pg_rewind, sans être recopié en entier.
  use_pg_rewind: true
  # Si pg_rewind échoue, Patroni garde les données : c'est le moniteur du nœud qui décide d'une recopie.
  remove_data_directory_on_rewind_failure: false
  # Patroni garde aussi les données d'un nœud dont la timeline a divergé de celle du primaire.
  remove_data_directory_on_diverged_timelines: false
  # Aucun script n'est appelé aux changements de rôle : la table est vide pour qu'etcd ne puisse pas en désigner un.
  callbacks: {}
  # Pour créer un réplica, Patroni essaie la méthode « delta », puis pg_basebackup.
  create_replica_methods: [delta, basebackup]
  delta:
    # Ce script restaure la dernière sauvegarde saine, si le moniteur l'a demandé pour une réparation. Sinon il échoue,
    # et pg_basebackup prend la suite.
    command: /usr/local/lib/citadelle/monitor/delta-restore
    # Les données restent en place avant cette restauration, qui ne recopie que les fichiers différents.
    keep_data: true
    # Patroni n'ajoute aucun argument à la commande de ce script.
    no_params: true
  basebackup:
    # pg_basebackup demande un checkpoint immédiat, au lieu d'un checkpoint étalé sur plusieurs minutes.
    - checkpoint: fast
  # pg_ctl attend 60 s un démarrage ou un arrêt. C'est le défaut, écrit ici pour qu'etcd ne puisse pas le changer.
  pg_ctl_timeout: 60
  recovery_conf:
    # Ce script lit le WAL dans le dépôt des sauvegardes, seulement pour pg_rewind ou pour un réplica à
    # qui il en manque. « exit 1 » sert pendant une mise à jour : une ancienne image n'a pas ce script,
    # et le code 127 arrêterait PostgreSQL.
    restore_command: &fetch /usr/local/lib/citadelle/monitor/fetch-wal %f %p || exit 1
  # Aucun script n'est lancé avant une promotion : la valeur est vide pour qu'etcd ne puisse pas en désigner un.
  pre_promote: ""
  # Aucun script n'est lancé avant l'arrêt de PostgreSQL, pour la même raison.
  before_stop: ""
  # PostgreSQL lit ce fichier, livré en lecture seule, à la place de celui qu'initdb écrit parmi les données.
  custom_conf: /etc/citadelle/postgresql.base.conf
  authentication:
    superuser:
      # Patroni administre PostgreSQL avec ce superutilisateur, et lui donne ce mot de passe à sa création.
      username: "postgres"
      password: "fictif.POSTGRES_PASSWORD.0123456789"
    # « channel_binding: require » est absent, car il interdirait à Patroni la socket Unix, où il lit sa position dans
    # le WAL. En TLS, libpq lie de lui-même le mot de passe à la connexion.
    replication:
      # Les réplicas reçoivent le WAL avec ce rôle et ce mot de passe.
      username: "replicator"
      password: "fictif.REPLICATOR_PASSWORD.0123456789"
      # Le réplica exige TLS, et vérifie l'autorité et le nom du certificat du primaire.
      sslmode: verify-full
      # Le réplica présente ce certificat, au nom du rôle, et utilise cette clé.
      sslcert: /etc/citadelle/tls/replicator.crt
      sslkey: /etc/citadelle/tls/replicator.key
      # Le certificat du primaire doit être signé par cette autorité.
      sslrootcert: /etc/citadelle/tls/ca-server.crt
      # Le chiffrement GSSAPI est désactivé, car libpq le préférerait à TLS.
      gssencmode: disable
    rewind:
      # pg_rewind se connecte avec ce rôle et ce mot de passe. Sans eux, il passerait par le superutilisateur.
      username: "rewind"
      password: "fictif.REWIND_PASSWORD.0123456789"
      # pg_rewind exige TLS, et vérifie l'autorité et le nom du certificat du primaire.
      sslmode: verify-full
      # pg_rewind présente ce certificat, au nom du rôle, et utilise cette clé.
      sslcert: /etc/citadelle/tls/rewind.crt
      sslkey: /etc/citadelle/tls/rewind.key
      # Le certificat du primaire doit être signé par cette autorité.
      sslrootcert: /etc/citadelle/tls/ca-server.crt
      # Le chiffrement GSSAPI est désactivé, car libpq le préférerait à TLS.
      gssencmode: disable
  # Ces paramètres sont imposés sur la ligne de commande de PostgreSQL : ni etcd ni PG_SETTINGS ne peuvent les changer.
  # C'est pourquoi certains sont écrits avec une valeur vide, ou avec leur valeur par défaut.
  parameters:
    # Les règles d'accès viennent de ce seul fichier, livré en lecture seule.
    hba_file: /etc/citadelle/pg_hba.conf
    # Ce fichier associe les comptes système aux rôles, pour les connexions par la socket Unix.
    ident_file: /etc/citadelle/pg_ident.conf
    # La première socket Unix est dans un répertoire privé du conteneur. La seconde est abstraite, visible du seul pod,
    # et sert à l'agent des sauvegardes.
    unix_socket_directories: /run/postgresql,@citadelle
    # Seul le compte système de PostgreSQL peut ouvrir la première socket.
    unix_socket_permissions: "0700"

    # TLS est activé, et pg_hba.conf l'exige de toute connexion TCP. Sa version minimale est dans postgresql.base.conf.
    ssl: "on"
    # PostgreSQL présente ce certificat à ses clients, et utilise cette clé.
    ssl_cert_file: /etc/citadelle/tls/pg-server.crt
    ssl_key_file: /etc/citadelle/tls/pg-server.key
    # Les certificats clients (réplication, pg_rewind, PgBouncer) doivent être signés par cette autorité.
    ssl_ca_file: /etc/citadelle/tls/ca-pg-client.crt
    # Aucun fichier de certificats révoqués (CRL) n'est lu : c'est l'autorité qui est remplacée après un vol.
    ssl_crl_file: ""
    # Aucun répertoire de listes de révocation n'est lu.
    ssl_crl_dir: ""
    # Si CLIENT_TLS_MIN permet TLS 1.2, seules ces suites sont acceptées : ECDHE, avec un chiffrement authentifié.
    # Aucune d'elles n'existe avant TLS 1.2.
    ssl_ciphers: ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-ECDSA-AES256-GCM-SHA384:ECDHE-ECDSA-CHACHA20-POLY1305:ECDHE-RSA-AES128-GCM-SHA256:ECDHE-RSA-AES256-GCM-SHA384:ECDHE-RSA-CHACHA20-POLY1305
    # Aucune commande n'est lancée pour déchiffrer la clé du serveur, qui n'a pas de phrase de passe.
    ssl_passphrase_command: ""
    # Les nouveaux mots de passe sont hachés par SCRAM-SHA-256, et non par MD5.
    password_encryption: scram-sha-256
    # Un client qui ne s'est pas authentifié en 10 s est déconnecté, et libère sa place (60 s par défaut).
    authentication_timeout: 10s
    # ALTER SYSTEM est refusé, même au superutilisateur : les réglages s'écrivent dans PG_SETTINGS.
    allow_alter_system: "off"

    # Aucune bibliothèque d'archivage n'est chargée : le WAL est archivé par archive_command.
    archive_library: ""
    # Aucune commande n'est lancée aux restartpoints d'un réplica.
    archive_cleanup_command: ""
    # Aucune commande n'est lancée à la fin d'une restauration ou lors d'une promotion.
    recovery_end_command: ""
    # Le WAL archivé est lu par le script de recovery_conf, défini plus haut.
    restore_command: *fetch
    # PostgreSQL charge ces bibliothèques à son démarrage : celles du cluster, puis celles de
    # PG_EXTENSIONS et de PG_PRELOAD.
    shared_preload_libraries: pg_stat_statements,pgaudit,announce
    # pg_stat_statements ignore les commandes utilitaires, car le texte d'un ALTER ROLE … PASSWORD serait lisible par la
    # supervision. Dans les autres requêtes, les valeurs sont remplacées par $1, $2…
    pg_stat_statements.track_utility: "off"
    # Aucune bibliothèque supplémentaire n'est chargée à l'ouverture d'une session.
    session_preload_libraries: ""
    # Aucune bibliothèque du répertoire « plugins » n'est chargée par défaut dans les sessions.
    local_preload_libraries: ""
    # La compilation à la volée (JIT) garde sa bibliothèque par défaut, celle de LLVM.
    jit_provider: llvmjit
    # Les bibliothèques ne sont cherchées que dans le répertoire de PostgreSQL, qui est en lecture seule.
    dynamic_library_path: $libdir
    # Ce nom ne sert qu'au journal des événements de Windows, et garde sa valeur par défaut.
    event_source: PostgreSQL
    # Aucun fichier de PID supplémentaire n'est écrit : ce paramètre permettrait d'écraser un autre fichier.
    external_pid_file: ""

    # Le WAL est archivé en continu. Avec « always », un réplica garde chaque segment jusqu'à ce que le dépôt des
    # sauvegardes l'ait reçu du primaire.
    archive_mode: always
    # Cette commande envoie chaque segment au dépôt. Elle n'en abandonne que s'il reste moins de BACKUP_MIN_FREE_MB sur
    # le disque, et que plus de BACKUP_QUEUE_MB attendent. « test » sert pendant une mise à jour : il empêche un réplica
    # qui a une ancienne image d'envoyer le segment en même temps que le primaire.
    archive_command: >-
      test -e standby.signal -a ! -e /usr/local/lib/citadelle/backup/keep-wal ||
      /usr/local/lib/citadelle/backup/pgbackrest-push 0 1024 %p

    # PostgreSQL force ses écritures sur le disque : sans cela, une coupure de courant corromprait les données.
    fsync: "on"
    # La première modification d'une page après un checkpoint l'écrit en entier dans le WAL, ce qui répare une page à
    # moitié écrite lors d'une panne.
    full_page_writes: "on"
    # Un commit n'est acquitté qu'une fois son WAL sur le disque du primaire et sur celui des réplicas synchrones.
    synchronous_commit: "on"
    # Une page corrompue provoque une erreur, au lieu d'être remplacée par une page vide.
    zero_damaged_pages: "off"
    # Une somme de contrôle fausse provoque une erreur, au lieu d'un simple avertissement.
    ignore_checksum_failure: "off"
    # Le hachage SCRAM d'un mot de passe fait 4096 itérations, la valeur par défaut.
    scram_iterations: 4096
    # Aucun fichier de clés Kerberos n'est désigné : le cluster n'utilise pas GSSAPI.
    krb_server_keyfile: ""
    # Le chemin de recherche des schémas garde sa valeur par défaut. Une base ou un rôle peut avoir le sien.
    search_path: '"$user", public'

    # Le primaire déconnecte un réplica silencieux depuis 10 s (60 s par défaut), pour qu'il ne bloque pas les commits.
    wal_sender_timeout: 10s
    # Un réplica ferme sa connexion à un primaire silencieux depuis 10 s, puis se reconnecte.
    wal_receiver_timeout: 10s
    # Une première sonde TCP (keepalive) part après 5 s de silence d'un client ; le noyau attendrait deux heures.
    tcp_keepalives_idle: 5
    # Une sonde sans réponse est répétée après ce nombre de secondes.
    tcp_keepalives_interval: 2
    # La connexion est fermée après ce nombre de sondes sans réponse, calculé pour qu'elle survive à une pause de
    # SILENT_MACHINE_SECONDS.
    tcp_keepalives_count: 5

    # Trois connexions sont réservées au superutilisateur, donc à Patroni, quand les applications ont pris les autres.
    superuser_reserved_connections: 3
    # Cinq autres sont réservées aux rôles internes et à la supervision, membres de pg_use_reserved_connections.
    reserved_connections: 5

    # PostgreSQL écrit lui-même son journal dans des fichiers, que le conteneur pg3-log affiche, purge et envoie.
    logging_collector: "on"
    # Chaque message est un objet JSON sur une ligne : le texte d'un client ne peut pas y imiter un autre message.
    log_destination: jsonlog
    # Le journal a son propre volume, séparé des données.
    log_directory: /var/log/citadelle
    # Chaque fichier est nommé par sa date de création, dans le format qu'attend pg3-log.
    log_filename: "%Y-%m-%dT%H%M%S"
    # Seul le compte système de PostgreSQL peut lire ces fichiers, qui contiennent des données personnelles.
    log_file_mode: "0600"
    # Un nouveau fichier commence chaque jour.
    log_rotation_age: 1d
    # Un nouveau fichier commence aussi dès que le précédent atteint 64 Mio.
    log_rotation_size: 64MB
    # Les avertissements sont journalisés. Ce seuil ne doit pas monter : docker/extension/commit.c s'appuie sur l'un
    # d'eux pour qu'une annulation n'interrompe pas l'attente du réplica synchrone.
    log_min_messages: warning
    # Chaque message nomme le code source qui l'a émis, ce qui permet de reconnaître les vraies lignes de pgAudit.
    log_error_verbosity: verbose
    # Le texte d'une requête en erreur n'est pas journalisé, car il peut contenir un mot de passe ou des données.
    log_min_error_statement: panic
    # PostgreSQL ne journalise pas lui-même les requêtes : pgAudit s'en charge, et leurs secrets sont masqués.
    log_statement: none
    # Chaque tentative de connexion est journalisée, avec son adresse, puis son rôle et sa base.
    log_connections: "on"
    # Chaque fin de session est journalisée, avec sa durée.
    log_disconnections: "on"
    # Les commandes de réplication sont journalisées, car elles permettent de copier toutes les données.
    log_replication_commands: "on"
    # Les heures du journal sont en UTC, sur tous les nœuds et en toute saison.
    log_timezone: UTC

    # Le journal d'audit garde ces classes de requêtes, pour tous les rôles. TRACE_READS et TRACE_WRITES y ajoutent
    # « function », qui dit par quelle fonction une table a été lue ou écrite.
    pgaudit.log: ddl,role
    # Les accès à une table sont audités si ce rôle a un droit sur elle. Il en reçoit sur les tables que nomment
    # TRACE_READS, TRACE_WRITES et databases.yml.
    pgaudit.role: citadelle_audit
    # Chaque table d'une requête auditée a sa ligne, même si elle est lue à travers une vue.
    pgaudit.log_relation: "on"
    # Les requêtes qui ne lisent que le catalogue sont auditées aussi, car ses statistiques contiennent des données.
    pgaudit.log_catalog: "on"
    # Les paramètres d'une requête ($1, $2…) sont journalisés, pour savoir quel enregistrement a été lu.
    pgaudit.log_parameter: "on"
    # Un paramètre de plus de 64 octets est omis : c'est un contenu, et non un identifiant.
    pgaudit.log_parameter_max_size: 64
    # Chaque ligne d'audit contient le texte de la requête.
    pgaudit.log_statement: "on"
    # Ce texte est répété sur toutes les lignes d'une même requête, pour que chacune se lise seule.
    pgaudit.log_statement_once: "off"
    # Le nombre de lignes n'est pas noté : l'audit est donc écrit avant l'exécution, même si celle-ci échoue ensuite.
    pgaudit.log_rows: "off"
    # Les lignes d'audit ne sont pas envoyées au client.
    pgaudit.log_client: "off"
    # Les lignes d'audit ont le niveau LOG, que log_min_messages laisse passer.
    pgaudit.log_level: log

# --- Watchdog ----------------------------------------------------------------------------
watchdog:
  # Le watchdog est désactivé, car le conteneur n'a pas /dev/watchdog. Si Patroni se bloque, le réplica synchrone est
  # promu, et l'ancien primaire ne peut plus acquitter de commit.
  mode: "off"

# --- Rôle de ce nœud ---------------------------------------------------------------------
tags:
  # Cette priorité (machines.yml) départage les réplicas synchrones qui ont reçu autant de WAL : la plus haute est
  # promue, et 0 ne l'est jamais. Elle ne fait pas promouvoir un réplica qui n'est pas synchrone.
  failover_priority: 10
  # Le réplica qui a la plus haute valeur est choisi comme réplica synchrone. Elle vaut 2 dans le centre préféré.
  # Ailleurs, elle vaut 1, ou 0 avec REMOTE_REPLICATION=asynchrone, et Patroni ne choisit alors pas ce nœud.
  sync_priority: 0
  # Un nouveau réplica se copie depuis le primaire, car Patroni pourrait sinon choisir un réplica bloqué ou corrompu.
  clonefrom: false
  # Quand ce nœud est un réplica, HAProxy peut lui envoyer les lectures du port 20023.
  noloadbalance: false
