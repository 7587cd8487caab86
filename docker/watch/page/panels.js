// Shows the traffic of each entry point, the alerts, and the ages and expiry dates.

import { $, el, fill } from "./dom.js";
import { bytes, clock, count, day, names, plural, span, unbroken, UNKNOWN } from "./words.js";

const figure = ([name, value]) => el("div", {}, el("dt", {}, name), el("dd", {}, value));

function tile(title, detail, figures) {
  const known = figures.filter(([, value]) => value !== UNKNOWN);
  const shown = known.length ? known : [["aucune mesure", UNKNOWN]];
  return el("li", {}, el("h3", {}, title, " ", el("small", {}, detail)), el("dl", {}, ...shown.map(figure)));
}

const portTile = (title, detail, { sessions, bytesRate, servers }) =>
  tile(title, detail, [
    [plural(sessions, "session"), count(sessions)],
    ["par seconde", bytes(bytesRate)],
    [plural(servers, "serveur"), count(servers)],
  ]);

const poolerTile = ({ name, clients, transactions, waiting, wait, paused }) =>
  tile(name, paused ? "en pause" : "pooler", [
    [plural(clients, "client"), count(clients)],
    ["transactions/s", count(transactions)],
    [waiting ? `en attente, ${count(wait)} s` : "en attente", count(waiting)],
  ]);

export function showEntrances({ nodes, ports, poolers }) {
  const silent = nodes.filter(({ kind, answers }) => kind === "haproxy" && !answers).map(({ name }) => name);
  const missing = silent.length ? `, sans ${names(silent)}` : "";
  fill($("entrees"), [
    portTile("Écriture", `directe${missing}`, ports.rw),
    portTile("Lecture", `directe${missing}`, ports.ro),
    ...poolers.map(poolerTile),
  ]);
}

function alertItem({ labels, annotations, activeAt }) {
  const since = `${labels.gravite}, depuis ${clock(Date.parse(activeAt) / 1000)}`;
  const texts = [annotations.resume, annotations.action];
  if (annotations.runbook) texts.push(`Runbook : ${annotations.runbook}`);
  const said = texts.map((text) => el("p", {}, unbroken(text)));
  return el("li", { "data-gravite": labels.gravite }, el("small", {}, since), ...said);
}

export function showAlerts(alerts) {
  const none = el("li", {}, alerts ? "Aucune." : "Inconnu.");
  $("titre-alertes").textContent = alerts?.length ? `Alertes (${alerts.length})` : "Alertes";
  fill($("alertes"), alerts?.length ? alerts.map(alertItem) : [none]);
}

const BACKUPS = { full: "Complète", diff: "Différentielle", incr: "Incrémentale" };

export function showBackups({ nodes, backups, archived, drilled }, now) {
  const silent = !nodes.some(({ kind, answers }) => kind === "backup" && answers);
  const age = (time, none = "aucune") => (time || silent ? span(time - now) : none);
  const ages = Object.entries(BACKUPS).map(([type, name]) => [name, age(backups.get(type))]);
  const others = [["Dernier WAL archivé", age(archived, "aucun")], ["Dernier essai de restauration", age(drilled, "aucun")]];
  fill($("sauvegardes"), [...ages, ...others].map(figure));
}

// The planes whose first certificate ends on the same day share a line.
export function showCertificates({ certificates }, now) {
  const days = [...Map.groupBy(certificates.sort((a, b) => a.end - b.end), ({ end }) => day(end))];
  const farthest = certificates.at(-1)?.end - now;
  const lines = days.map(([date, planes]) => {
    const left = planes[0].end - now;
    const bar = el("progress", { max: farthest, value: Math.max(0, left), "aria-hidden": true });
    const who = planes.map(({ plane }) => plane).join(", ");
    return el("li", {}, el("b", {}, span(left)), ` (${date})`, bar, el("small", {}, who));
  });
  fill($("certificats"), lines.length ? lines : [el("li", {}, UNKNOWN)]);
}
