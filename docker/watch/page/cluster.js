// Builds the cluster's state from Prometheus's samples, without touching the DOM.

// These jobs report each node's state, in the order in which nodes are shown.
const KINDS = { patroni: "pg", haproxy: "haproxy", pgbouncer: "pgbouncer", etcd: "etcd", depot: "backup" };
const ORDER = Object.values(KINDS);
const natural = new Intl.Collator("fr", { numeric: true });

export const speaksForNode = (job) => job in KINDS;

const sum = (values) => (values.length ? values.reduce((total, value) => total + value) : undefined);

function roleOf({ kind, answers }, get) {
  if (!answers) return "inconnu";
  if (kind === "etcd") return get("etcd_server_is_leader") ? "leader" : "membre";
  if (kind !== "pg") return "répond";
  if (!get("patroni_postgres_running")) return "arrêté";
  if (get("patroni_primary")) return "primaire";
  return get("patroni_sync_standby") ? "synchrone" : "asynchrone";
}

function readNode({ labels, value }, read) {
  const { instance: name, datacentre, machine, job } = labels;
  const get = (metric) => read(metric, { instance: name })[0];
  const node = { name, datacentre, machine, kind: KINDS[job], answers: value === 1 };
  return {
    ...node,
    role: roleOf(node, get),
    timeline: get("patroni_postgres_timeline"),
    started: get("patroni_postmaster_start_time") || undefined,
    streams: get("patroni_postgres_streaming") === 1,
    lag: get("lag_bytes"),
  };
}

const readPort = (read, proxy) => ({
  sessions: sum(read("haproxy_frontend_current_sessions", { proxy })),
  bytesRate: sum(read("bytes_rate", { proxy })),
  servers: Math.min(...read("servers", { proxy })),
});

function readPooler(read, name) {
  const get = (metric) => read(metric, { instance: name });
  const waiting = sum(get("pooler_waiting"));
  return {
    name,
    waiting,
    clients: sum(get("pooler_clients")) + waiting,
    wait: Math.max(...get("pooler_wait")),
    transactions: sum(get("transactions_rate")),
    paused: get("pooler_paused").includes(1),
  };
}

export function readCluster(samples) {
  const of = (metric) => samples.get(metric) ?? [];
  const matches = (labels, wanted) => Object.entries(wanted).every(([name, value]) => labels[name] === value);
  const read = (metric, wanted) => of(metric).filter(({ labels }) => matches(labels, wanted)).map(({ value }) => value);

  const nodes = of("up")
    .filter(({ labels }) => speaksForNode(labels.job))
    .map((sample) => readNode(sample, read))
    .sort((a, b) => ORDER.indexOf(a.kind) - ORDER.indexOf(b.kind) || natural.compare(a.name, b.name));
  // If two nodes claim to be primary, the last promoted wins: the other's sample is stale.
  const [primary] = nodes.filter(({ role }) => role === "primaire").sort((a, b) => b.timeline - a.timeline);
  for (const node of nodes) if (["synchrone", "asynchrone"].includes(node.role)) node.source = primary?.name;

  return {
    nodes,
    primary,
    ports: { rw: readPort(read, "rw"), ro: readPort(read, "ro") },
    poolers: nodes.filter(({ kind }) => kind === "pgbouncer").map(({ name }) => readPooler(read, name)),
    backups: new Map(of("citadelle_backup_last_timestamp_seconds").map(({ labels, value }) => [labels.type, value])),
    archived: of("citadelle_archive_last_timestamp_seconds")[0]?.value,
    drilled: of("citadelle_drill_last_timestamp_seconds")[0]?.value,
    certificates: of("citadelle_certificate_end_timestamp_seconds").map(({ labels, value }) => {
      return { plane: labels.plane, end: value };
    }),
  };
}
