# What release c34f391 offered, read from its code. Never edited.
env: [CLUSTER_NAME=citadelle, 'BASE_IMAGE=debian:trixie-slim', DEBIAN_MIRROR=, BIND_ADDRESS=127.0.0.1,
  SUBNET=10.209.64.0/22, SERVER_EXTRA_NAMES=, 'DATACENTERS=dc1,remote', ETCD1_DC=dc1, ETCD2_DC=dc1, ETCD3_DC=remote,
  PG1_DC=dc1, PG2_DC=dc1, PG3_DC=remote, HAPROXY1_DC=dc1, HAPROXY2_DC=remote, PGBOUNCER1_DC=dc1, PGBOUNCER2_DC=remote,
  PG1_PRIORITY=100, PG2_PRIORITY=90, PG3_PRIORITY=10, REMOTE_REPLICATION=asynchrone, ETCD_CLIENT_PORT=2379,
  ETCD_PEER_PORT=2380, PG_PORT=5432, PATRONI_REST_PORT=8008, GATEWAY_PORT=6433, HAPROXY_RW_PORT=5000,
  HAPROXY_RO_PORT=5001, HAPROXY_ADMIN_PORT=7000, PGBOUNCER_PORT=6432, HAPROXY1_RW_PUBLISHED_PORT=5000,
  HAPROXY1_RO_PUBLISHED_PORT=5001, HAPROXY1_ADMIN_PUBLISHED_PORT=7000, HAPROXY2_RW_PUBLISHED_PORT=5010,
  HAPROXY2_RO_PUBLISHED_PORT=5011, HAPROXY2_ADMIN_PUBLISHED_PORT=7010, PGBOUNCER1_PUBLISHED_PORT=6432,
  PGBOUNCER2_PUBLISHED_PORT=6442, APP_DATABASE=app, POSTGRES_USER=postgres, POSTGRES_PASSWORD=, REPLICATOR_USER=replicator,
  REPLICATOR_PASSWORD=, REWIND_USER=rewinder, REWIND_PASSWORD=, APP_USER=app_owner, APP_PASSWORD=, MONITORING_USER=monitoring,
  MONITORING_PASSWORD=, PGBOUNCER_AUTH_USER=pgbouncer_auth, PGBOUNCER_AUTH_PASSWORD=, PGBOUNCER_ADMIN_USER=pooladmin,
  PGBOUNCER_ADMIN_PASSWORD=, PATRONI_REST_USER=patroni_rest, PATRONI_REST_PASSWORD=, HAPROXY_ADMIN_USER=haproxyadmin,
  HAPROXY_ADMIN_PASSWORD=, ETCD_ROOT_PASSWORD=, ETCD_PATRONI_PASSWORD=, CERT_DAYS=90, CERT_RENEW_DAYS=30,
  CA_DAYS=3650, PATRONI_TTL=20, PATRONI_LOOP_WAIT=2, PATRONI_RETRY_TIMEOUT=5, PG_MAX_CONNECTIONS=300,
  PG_SHARED_BUFFERS_MB=128, PGBOUNCER_POOL_SIZE=40, PGBOUNCER_MAX_CLIENTS=2000, HAPROXY_RO_PREFERENCE=locale,
  HAPROXY_RO_PRIMARY=jamais, POOLING=souple, PG_HBA_EXTRA=, HAPROXY_CLIENTS_PER_ADDRESS=50, PGBOUNCER_CLIENTS_PER_ADDRESS=1200,
  CONNECTIONS_PER_SECOND=300, FENCER=non]
sessions: [lint, types, unit, etcd, patroni, haproxy, pgbouncer, e2e, security, chaos, multidc, airgap_rpms,
  airgap, lifecycle, verify]
status: [better_etcd_leader, ca, endpoints, endpoints.admin, endpoints.admin.host, endpoints.admin.port,
  endpoints.pooled, endpoints.pooled.host, endpoints.pooled.port, endpoints.ro, endpoints.ro.host, endpoints.ro.port,
  endpoints.rw, endpoints.rw.host, endpoints.rw.port, etcd, etcd.healthy, etcd.leader, etcd.name, fencer,
  fencer.running, fencer.wanted, healthy, leader, members, members.dc, members.lag_bytes, members.lag_seconds,
  members.name, members.promotable_without_loss, members.role, members.state, members.timeline, unstarted,
  warnings]
tasks:
  airgap.export: [--to -t, --only -o, --tar -a, --key -k]
  airgap.rpms: [--el -e, --arch -a, --pg -p, --download -d, --depots -o, --to -t]
  airgap.wheels: [--to -t]
  audit: []
  bench: [--clients -c, --seconds -s, --rounds -r, --many -m]
  build: []
  certs: []
  certs.check: [--days -d]
  certs.issue: []
  certs.list: []
  chaos.list: []
  chaos.restore: []
  chaos.run: [--fault -f, --all -a, --runs -r, --duration -d, --fencer -e, --yes -y]
  destroy: [--yes -y, --images -i, --ca -c]
  down: []
  dr.failback: [--confirm -c, --rebuild -r]
  dr.promote: [--node -n, --plan -p, --confirm -c, --although-alive -a]
  drill.link: [--yes -y]
  drill.node: [--yes -y, --runs -r]
  drill.remote: [--yes -y]
  drill.site: [--yes -y]
  env: []
  etcdctl: [--arguments -a, --user -u]
  fencer: []
  logs: [--node -n, --follow -f]
  patronictl: [--arguments -a]
  prove.wan: [--latency -l, --jitter -j, --loss -o, --duration -d]
  prove.wire: []
  psql: [--path -p]
  render: [--node -n, --file -f]
  restart: [--node -n positional]
  roll: [--node -n, --drain -d]
  sh: [--node -n positional]
  start: []
  status: [--json -j, --watch -w]
  stress: [--threads -t, --pause -p, --duration -d, --requests -r, --mode -m, --path -a, --rate -e, --reconnect
      -c, --lifetime -l, --fail-on -f]
  switchover: [--to -t, --plan -p]
  tools: [--check -c, --dry-run -d]
  up: []
  wan: [--latency -l, --jitter -j, --loss -o, --rate -r, --cut -c, --off -f, --site -s]
