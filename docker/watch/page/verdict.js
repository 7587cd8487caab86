// Sums up the cluster's state in one sentence, with the worst problem first.

import { names, plural } from "./words.js";

const URGENCY = { critique: 0, attention: 1 };

export const firing = (alerts) =>
  alerts
    .filter(({ state, labels }) => state === "firing" && labels.gravite in URGENCY)
    .sort((a, b) => URGENCY[a.labels.gravite] - URGENCY[b.labels.gravite] || a.activeAt.localeCompare(b.activeAt));

// `alerts` are those that fire, or null when Prometheus says nothing.
export function judge({ nodes, primary }, alerts) {
  const postgres = nodes.filter(({ kind }) => kind === "pg");
  const who = (test) => nodes.filter(test).map(({ name }) => name);
  const silent = who(({ role }) => role === "inconnu" || role === "arrêté");
  const cut = who(({ source, streams }) => source && !streams);
  const synchronous = who(({ role }) => role === "synchrone");
  // Alerts are evaluated less often than the primary is scraped, so this one may be stale.
  const worst = alerts?.find(({ labels }) => !primary || labels.alertname !== "AucunPrimaire");
  const say = (state, gravity, sentence) => ({ state, gravity, sentence });
  const but = (trouble) => say("alerte", "attention", `${primary.name} est le primaire, mais ${trouble}.`);

  if (!alerts) return say("inconnu", "", "Inconnu : la supervision ne donne plus de mesures.");
  if (postgres.every(({ answers }) => !answers)) return say("inconnu", "", "Inconnu : aucun PostgreSQL ne répond.");
  if (!primary) return say("alerte", "critique", "Aucun primaire en ce moment : les écritures attendent.");
  if (worst?.labels.gravite === "critique") return say("alerte", "critique", worst.annotations.resume);
  if (!synchronous.length) return but("aucun réplica n’a toutes ses écritures");
  if (silent.length) return but(`${names(silent)} ne ${plural(silent.length, "répond", "répondent")} plus`);
  if (cut.length) return but(`${names(cut)} ne le ${plural(cut.length, "suit", "suivent")} plus`);
  if (worst) return say("alerte", "attention", worst.annotations.resume);
  const have = `${names(synchronous)} ${plural(synchronous.length, "a", "ont")} toutes les écritures`;
  return say("sain", "", `Tout va bien : ${primary.name} est le primaire, ${have}.`);
}
