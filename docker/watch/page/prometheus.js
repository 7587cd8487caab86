// Queries Prometheus and simplifies its answers; the result is null when it does not answer.

export const STEP = 5;
const WINDOW = 15 * 60;

// A computed series also has its name in a label, because "or" drops series with the same labels.
const labelled = (expression, label, value) => `label_replace(${expression}, "${label}", "${value}", "", "")`;
const named = (name, expression) => labelled(labelled(expression, "measure", name), "__name__", name);
const copied = (expression, from, to) => `label_replace(${expression}, "${to}", "$1", "${from}", "(?s)(.*)")`;
const pools = (measure) => `pgbouncer_pools_client_${measure}{database!="pgbouncer"}`;
const TRANSACTIONS = 'rate(pgbouncer_stats_sql_transactions_pooled_total{database!="pgbouncer"}[10s])';

// Nodes are measured up to two seconds apart: what the primary wrote meanwhile is not a lag.
const primary = (expression) => `scalar(max(${expression} and min_over_time(patroni_xlog_location[5s]) > 0))`;
const LAG = `clamp_min(${primary("patroni_xlog_location")} - patroni_xlog_replayed_location
  + ${primary("irate(patroni_xlog_location[10s])")}
  * (timestamp(patroni_xlog_replayed_location) - ${primary("timestamp(patroni_xlog_location)")}), 0)`;

// PostgreSQL is only scraped each minute, so a node is ignored as soon as Patroni stops reporting it.
const running = (expression) => `${expression} and on (instance) patroni_postgres_running == 1`;
const ended = (how) => `irate(pg_stat_database_xact_${how}[150s])`;
// PgBouncer says which database each of its names leads to: NAME_ro may also be a database of its own.
const WAITING = `sum by (instance, name) (${copied(pools("waiting_connections"), "database", "name")})
  * on (instance, name) group_left (datname)
  group by (instance, name, datname) (${copied("pgbouncer_databases_paused", "database", "datname")})`;

const SERIES = [
  "up",
  "patroni_(primary|sync_standby|postgres_(running|streaming|timeline)|postmaster_start_time)",
  "etcd_server_is_leader",
  "haproxy_frontend_current_sessions",
  "citadelle_.+_timestamp_seconds|ALERTS",
];
const NOW = [
  `{__name__=~"${SERIES.join("|")}", proxy=~"|rw|ro", alertstate!="pending", gravite!="aucune"}`,
  named("last_scrape", "max(timestamp(up))"),
  named("lag_bytes", `max by (instance) (${LAG})`),
  named("transactions_rate", `sum by (instance) (${TRANSACTIONS})`),
  // Prometheus sums these: a pooler has three names for each database, and a pool for each role.
  named("pooler_clients", `sum by (instance) (${pools("active_connections")})`),
  named("pooler_waiting", "sum by (instance) (pgbouncer_pools_client_waiting_connections)"),
  named("pooler_wait", "max by (instance) (pgbouncer_pools_client_maxwait_seconds)"),
  named("pooler_paused", "max by (instance) (pgbouncer_databases_paused)"),
  named("database_rate", `sum by (datname) (${running(`${ended("commit")} + ${ended("rollback")}`)})`),
  named("database_size", `max by (datname) (${running("pg_database_size_bytes")})`),
  named("database_waiting", `sum by (datname) (${WAITING})`),
  named("database_locks", `sum by (datname) (${running("citadelle_database_lock_waits")})`),
  named("session_needs", "sum by (datname, usename, application, kind) (citadelle_session_need_events)"),
  // Servers in another datacentre count too, since they take over when no local one is left.
  named("servers", 'min by (datacentre, proxy) (haproxy_backend_active_servers{proxy=~"rw|ro"} + haproxy_backend_backup_servers)'),
  named("bytes_rate", 'sum by (proxy) (rate(haproxy_frontend_bytes_out_total{proxy=~"rw|ro"}[20s]))'),
].join(" or ");

const PAST = [
  '{__name__=~"up|patroni_primary|patroni_postmaster_start_time|etcd_server_is_leader|ALERTS", alertstate!="pending", gravite!="aucune"}',
  named("transactions_rate", `sum(${TRANSACTIONS})`),
].join(" or ");

async function ask(path, parameters = {}) {
  // From the origin: a page opened with a password in its address could not fetch a relative one.
  const url = new URL(path, location.origin);
  url.search = new URLSearchParams(parameters);
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(3000) });
    return response.ok ? (await response.json()).data : null;
  } catch {
    return null;
  }
}

// Everything as it is: {now, time, samples, alerts}, where samples are {labels, value} by name.
export async function readNow() {
  const measures = await ask("/api/v1/query", { query: NOW });
  if (!measures?.result.length) return null;
  const all = measures.result.map(({ metric, value }) => ({ labels: metric, value: Number(value[1]) }));
  const samples = Map.groupBy(all, ({ labels }) => labels.__name__);
  // The alerts' messages are not in the series.
  const rules = samples.has("ALERTS") ? await ask("/api/v1/alerts") : { alerts: [] };
  const now = measures.result[0].value[0];
  const time = samples.get("last_scrape")?.[0].value;
  // Prometheus repeats a value for five minutes when it no longer measures.
  return rules && now - time < 10 ? { now, time, samples, alerts: rules.alerts } : null;
}

// The fifteen minutes before `now`, by Prometheus's clock: {start, end, series}.
export async function readPast(now) {
  // On round steps, so that an event keeps its time from one reading to the next.
  const end = Math.floor(now / STEP) * STEP;
  const start = end - WINDOW;
  const past = await ask("/api/v1/query_range", { query: PAST, start, end, step: STEP });
  const readSeries = ({ metric, values }) => {
    return { labels: metric, values: values.map(([time, value]) => [time, Number(value)]) };
  };
  return past && { start, end, series: past.result.map(readSeries) };
}
