# What release 2.0.0 (9edf1fc9) offered, read from its code, without the names that the changelog retires.
env: [SITE_FORMAT=10, CLUSTER_NAME=citadelle, 'BASE_IMAGE=debian@sha256:a72b4433de1cf7d6bae0c4cee74d0547f58601a643b3375f070c51600d63b6b2',
  DEBIAN_MIRROR=, DEBIAN_TESTING_MIRROR=, PG_PACKAGES=debian, PGDG_MIRROR=, PGDG_KEY=, BIND_ADDRESS=127.0.0.1,
  SUBNET=10.209.64.0/22, SERVER_EXTRA_NAMES=, DNS_SERVERS=, VIRTUAL_ADDRESS=, REMOTE_REPLICATION=secours,
  SYNCHRONOUS_STRICT=oui, ETCD_CLIENT_PORT=2379, ETCD_PEER_PORT=2380, ETCD_METRICS_PORT=9111, PG_PORT=5432,
  PATRONI_REST_PORT=8008, GATEWAY_PORT=6433, PG_METRICS_PORT=9112, MACHINE_METRICS_PORT=9113, HAPROXY_RW_PORT=5000,
  HAPROXY_RO_PORT=5001, HAPROXY_ADMIN_PORT=7000, HAPROXY_METRICS_PORT=9114, PGBOUNCER_PORT=6432, PGBOUNCER_METRICS_PORT=9115,
  BACKUP_PORT=8432, BACKUP_AGENT_PORT=8433, BACKUP_METRICS_PORT=9116, WATCH_PORT=9443, ALERTS_PORT=9093,
  ALERTS_PEER_PORT=9094, 'HAPROXY_RW_PUBLISHED_PORTS=5000,5010', 'HAPROXY_RO_PUBLISHED_PORTS=5001,5011',
  'HAPROXY_ADMIN_PUBLISHED_PORTS=7000,7010', 'PGBOUNCER_PUBLISHED_PORTS=6432,6442', WATCH_PUBLISHED_PORTS=9443,
  APP_DATABASE=app, APP_LOCALE=fr-FR, EXTRA_DATABASES=, POSTGRES_USER=postgres, POSTGRES_PASSWORD=, REPLICATOR_USER=replicator,
  REPLICATOR_PASSWORD=, REWIND_USER=rewinder, REWIND_PASSWORD=, APP_USER=app_owner, APP_PASSWORD=, MONITORING_USER=monitoring,
  MONITORING_PASSWORD=, PGBOUNCER_AUTH_USER=pgbouncer_auth, PGBOUNCER_AUTH_PASSWORD=, PGBOUNCER_ADMIN_USER=pooladmin,
  PGBOUNCER_ADMIN_PASSWORD=, PGBOUNCER_STATS_USER=pgbouncer_stats, PGBOUNCER_STATS_PASSWORD=, PATRONI_REST_USER=patroni_rest,
  PATRONI_REST_PASSWORD=, HAPROXY_ADMIN_USER=haproxyadmin, HAPROXY_ADMIN_PASSWORD=, WATCH_USER=supervision,
  WATCH_PASSWORD=, ETCD_ROOT_PASSWORD=, ETCD_PATRONI_PASSWORD=, BACKUP_KEY=, BACKUP_OTHER_KEYS=, CERT_DAYS=90,
  CERT_RENEW_DAYS=30, CA_DAYS=3650, PATRONI_TTL=20, PATRONI_LOOP_WAIT=2, PATRONI_RETRY_TIMEOUT=8, PG_MAJOR=17,
  PG_EXTENSIONS=, PG_PRELOAD=, PG_MAX_CONNECTIONS=300, PG_MEMORY_MB=3072, PG_SHARED_BUFFERS_MB=128, PG_TEMP_FILES_MB=10240,
  PG_SETTINGS=, PGBOUNCER_POOL_SIZE=40, PGBOUNCER_SESSIONS=10, PGBOUNCER_MAX_CLIENTS=2000, PGBOUNCER_CLIENT_ADDRESS=oui,
  TRANSACTION_POOLING=oui, POOLED_PATH_BETWEEN_MACHINES=direct, PROXY_THREADS=1, HAPROXY_RO_PREFERENCE=locale,
  HAPROXY_RO_PRIMARY=jamais, HAPROXY_RO_MAX_LAG_MB=16, POOLING=souple, CANCEL_REQUESTS=souple, CLIENT_TLS_MIN=1.3,
  PG_HBA_EXTRA=, HAPROXY_CLIENTS_PER_ADDRESS=0, PGBOUNCER_CLIENTS_PER_ADDRESS=1200, CONNECTIONS_PER_SECOND=300,
  HAPROXY_IDLE_MINUTES=34560, LDAP_ADDRESS=, LDAP_PORT=636, LDAP_NAME=, LDAP_CA=, LDAP_USER_DN=, LDAP_BASE_DN=,
  LDAP_FILTER=(uid=$username), LDAP_BIND_DN=, LDAP_BIND_PASSWORD=, TRACE_READS=, TRACE_WRITES=, LOG_DAYS=365,
  LOG_MAX_MB=2000, SYSLOG_ADDRESS=, SYSLOG_PORT=6514, SYSLOG_NAME=collecteur, SYSLOG_CA=, ALERT_MAIL_ADDRESS=,
  ALERT_MAIL_PORT=465, ALERT_MAIL_NAME=, ALERT_MAIL_HELLO=, ALERT_MAIL_USER=, ALERT_MAIL_PASSWORD=, ALERT_MAIL_FROM=,
  ALERT_MAIL_TO=, ALERT_WEBHOOK_ADDRESS=, ALERT_WEBHOOK_PORT=443, ALERT_WEBHOOK_NAME=, ALERT_WEBHOOK_PATH=/,
  ALERT_WEBHOOK_TOKEN=, ALERT_HEARTBEAT_ADDRESS=, ALERT_HEARTBEAT_PORT=443, ALERT_HEARTBEAT_NAME=, ALERT_HEARTBEAT_PATH=/,
  ALERT_CA=, SUCCESSION_SECONDS=2, SILENT_MACHINE_SECONDS=8, 'BACKUP_SCHEDULE=complète le dimanche à 2
    h, différentielle chaque jour à 2 h', BACKUP_DRILL=le lundi à 5 h, BACKUP_VERIFY=le samedi à 5 h,
  BACKUP_KEEP=4 semaines, BACKUP_ARCHIVE_SECONDS=60, BACKUP_MIN_FREE_MB=0, BACKUP_QUEUE_MB=1024, BACKUP_PROCESSES=0,
  BACKUP_COPY_ADDRESS=, BACKUP_COPY_PORT=22, BACKUP_COPY_CHECK_MB=102400, BACKUP_S3_ADDRESS=, BACKUP_S3_PORT=443,
  BACKUP_S3_NAME=, BACKUP_S3_CA=, BACKUP_S3_REGION=us-east-1, BACKUP_S3_BUCKET=, BACKUP_S3_KEY=, BACKUP_S3_SECRET=,
  TIME_ZONE=Europe/Paris, IMPORT_ADDRESS=, IMPORT_PORT=5432, LOAD_MASKED_ONLY=non]
sessions: [lint, types, unit, etcd, patroni, haproxy, pgbouncer, e2e, clients, watch, security, attacks,
  chaos, multidc, backup, current, databases, site, busy, compat, applications, sanitizers, airgap_rpms,
  airgap, engine, machines, options, lifecycle, life, verify, coverage, locks]
status: [absent_nodes, backups, backups.archiving_fails_for, backups.damaged, backups.last, backups.last_archived,
  backups.last_drill, backups.last_verify, backups.restorable, backups.restorable.from, backups.restorable.to,
  backups.stanza, backups.stray_timelines, better_etcd_leader, ca, citadelle, citadelle.commit, citadelle.version,
  endpoints, endpoints.admin, endpoints.admin.host, endpoints.admin.port, endpoints.pooled, endpoints.pooled.host,
  endpoints.pooled.port, endpoints.ro, endpoints.ro.host, endpoints.ro.port, endpoints.rw, endpoints.rw.host,
  endpoints.rw.port, endpoints.watch, endpoints.watch.host, endpoints.watch.port, etcd, etcd.healthy,
  etcd.leader, etcd.name, healthy, last_failover, leader, maintenance, members, members.dc, members.lag_bytes,
  members.lag_seconds, members.name, members.promotable_without_loss, members.role, members.state, members.timeline,
  operations, packages_as_of, pending_changes, problems, silent_machines, succession, succession.heirs,
  succession.seconds, unstarted, virtual_address, warnings]
tasks:
  airgap.export: [--to -t, --only -o, --tar -a, --key -k]
  airgap.rpms: [--el -e, --arch -a, --pg -p, --download -d, --depots -o --repositories, --to -t]
  airgap.wheels: [--to -t]
  audit: []
  backup: [--kind -k]
  backup.check: [--json -j]
  backup.export: [--to -t]
  backup.fetch: [--name -n, --from -f, --at -a, --repair -r]
  backup.list: [--json -j]
  backup.take: [--kind -k]
  backup.verify: []
  bench: [--clients -c, --seconds -s, --rounds -r, --many -m, --backup -b, --yes -y, --workloads -w]
  build: []
  certs: [--detail -d]
  certs.check: [--days -d, --json -j]
  certs.import: [--file -f positional]
  certs.issue: [--detail -d]
  certs.list: [--detail -d, --json -j]
  certs.renew: []
  certs.request: [--leaves -l, --plane -p, --subject -s, --to -t]
  certs.revert: [--plane -p]
  certs.timer: [--to -t, --identity -i, --ssh-key -s]
  chaos.list: []
  chaos.restore: []
  chaos.run: [--fault -f, --all -a, --runs -r, --duration -d, --yes -y, --profile -p, --discard-unlogged
      -i]
  chaos.soak: [--minutes -m, --seed -s, --fault -f, --yes -y, --latency -l, --rate -r, --discard-unlogged
      -d]
  db.add: [--name -n positional, --owner -o, --locale -l, --encoding -e, --extension -x, --pool-mode -p,
    --pool-size --, --lc-collate -c]
  db.clone: [--source -s positional, --name -n positional]
  db.drop: [--name -n positional, --yes -y]
  db.dump: [--name -n positional, --to -t, --create -c, --recipient -r, --at -a, --mask -m]
  db.extension: [--name -n positional, --base -b --database, --schema -s, --update -u]
  db.import: [--name -n positional, --source -s, --finish -f, --abandon -a, --yes -y]
  db.list: [--json -j]
  db.load: [--file positional, --base --database, --owner, --script, --source, --yes, --check, --skip-unsupported,
    --date-order, --replace, --identity]
  db.mask: [--name -n positional, --to -t, --check -c, --accept -a, --persons -p]
  db.password: [--name -n positional, --second -s, --reader -r, --yes -y]
  db.rights: []
  db.role: [--name -n positional, --drop -d, --yes -y]
  db.show: [--name -n positional, --json -j, --driver -d, --entry -e, --one-host -o]
  db.slot: [--name -n positional, --drop -d, --yes -y]
  destroy: [--yes -y, --images -i, --ca -c]
  disks: []
  disks.accept: [--node -n positional, --yes -y]
  disks.forget: [--yes -y]
  disks.list: []
  doctor: [--json -j, --report -r, --queries -q, --space -s]
  down: [--yes -y]
  dr.failback: [--confirm -c, --rebuild -r, --discard-unlogged -d, --discard-writes -i]
  dr.promote: [--node -n, --plan -p --dry-run, --confirm -c, --although-alive -a]
  drill.link: [--yes -y, --discard-unlogged -d]
  drill.node: [--yes -y, --runs -r, --discard-unlogged -d]
  drill.remote: [--yes -y, --discard-unlogged -d]
  drill.restore: []
  drill.site: [--yes -y, --discard-unlogged -d]
  env: []
  etcd.repair: [--reset -r, --yes -y, --force -f]
  etcdctl: [--arguments -a, --user -u]
  failover: [--plan -p --dry-run, --confirm -c, --without-archive -w]
  flows: [--form -f]
  logs: [--node -n, --follow -f, --since -s]
  machines.check: [--json -j]
  machines.drain: [--machine -m positional, --plan -p --dry-run, --hours -h, --drain -d, --wait -w, --terminate-after
      -t, --yes -y, --discard-unlogged -i]
  machines.prepare: [--yes -y]
  machines.reboot: [--machine -m, --yes -y, --minutes -i, --drain -d, --wait -w, --terminate-after -t,
    --discard-unlogged -s]
  machines.resume: [--machine -m]
  node.rebuild: [--node -n positional, --yes -y]
  node.remove: [--node -n positional, --yes -y, --discard-unlogged -d]
  patronictl: [--arguments -a]
  pgbadger: [--since -s, --base -b --database]
  plan: [--json -j, --history -h]
  prove.wan: [--latency -l, --jitter -j, --loss -o, --duration -d, --rate -r]
  prove.wire: []
  psql: [--path -p, --base -b --database, --user -u, --command -c, --file -f, --node -n]
  render: [--node -n, --file -f]
  restart: [--node -n positional, --yes -y, --discard-unlogged -d]
  restore: [--to -t positional, --aside -a, --table -b, --from -f, --base -s --database, --timeline -i,
    --yes -y, --confirm -c, --plan -p --dry-run, --old-passwords -o]
  restore.back: [--kept -k positional, --yes -y]
  restore.cancel: [--yes -y]
  restore.drop: [--yes -y]
  restore.forget: [--yes -y]
  restore.run: [--to -t positional, --aside -a, --table -b, --from -f, --base -s --database, --timeline
      -i, --yes -y, --confirm -c, --plan -p --dry-run, --old-passwords -o]
  restore.tunnel: [--base -b --database]
  roll: [--node -n, --drain -d, --pending -p, --wait -w, --terminate-after -t, --yes -y, --discard-unlogged
      -i]
  rotate: [--authority -a positional, --passwords -p, --certificates -c, --all -l, --drain -d, --wait
      -w, --terminate-after -t, --backup-key -b, --departure -e, --yes -y, --discard-unlogged -i]
  secrets: [--json -j]
  secrets.add: [--recipient -r positional]
  secrets.decrypt: []
  secrets.encrypt: [--recipient -r positional]
  secrets.list: [--json -j]
  secrets.remove: [--recipient -r positional]
  secrets.set: [--name -n positional, --random -r, --force -f]
  secrets.show: [--name -n positional]
  sh: [--node -n positional]
  start: []
  status: [--json -j, --watch -w]
  stress: [--threads -t, --pause -p, --duration -d, --requests -r, --mode -m, --path -a, --rate -e, --reconnect
      -c, --lifetime -l, --fail-on -f, --profile -o]
  switchover: [--to -t, --plan -p --dry-run, --wait -w, --terminate-after -e, --yes -y, --discard-unlogged
      -d]
  tools: [--check -c, --dry-run -d]
  top: [--node -n, --base -b --database]
  trace: [--user -u, --since -s, --about -a, --kind -k, --json -j, --base -b --database, --by -y, --until
      -n, --table -t, --csv -c, --summary -m]
  tune: [--write -w]
  up: [--yes -y, --force -f, --drain -d, --wait -w, --terminate-after -t, --revert-drift -r, --without
      -i, --discard-unlogged -s]
  update: [--check -c, --drain -d, --wait -w, --terminate-after -t, --json -j, --yes -y, --discard-unlogged
      -i]
  upgrade: [--to -t, --rehearse -r, --keep -k, --back -b, --yes -y, --discard-unlogged -d]
  vault.export: [--to -t]
  vault.import: [--file -f positional]
  wan: [--latency -l, --jitter -j, --loss -o, --rate -r, --cut -c, --off -f, --site -s, --yes -y]
  watch.checks: []
  watch.silence: [--alert -a positional, --hours -h, --why -w]
  watch.try: []
