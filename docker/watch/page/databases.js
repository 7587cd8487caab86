// Shows each database's load, size and waiting clients. Databases with waiting clients come first.

import { $, el, fill } from "./dom.js";
import { bytes, count, UNKNOWN } from "./words.js";

const natural = new Intl.Collator("fr", { numeric: true });
const COLUMNS = [["rate", count], ["size", bytes], ["waiting", count], ["locks", count]];

function readDatabases(samples) {
  const of = (metric) => new Map((samples.get(metric) ?? []).map(({ labels, value }) => [labels.datname, value]));
  const [rate, size, waiting, locks] = COLUMNS.map(([key]) => of(`database_${key}`));
  // A pooler has no pool for a database until a client asks for it.
  const nobody = samples.has("pooler_waiting") ? 0 : undefined;
  const waits = (one) => Number(one.waiting > 0 || one.locks > 0);
  return [...new Set([...locks.keys(), ...waiting.keys()])]
    .filter((name) => name !== "postgres")
    .map((name) => {
      return { name, rate: rate.get(name), size: size.get(name), waiting: waiting.get(name) ?? nobody, locks: locks.get(name) };
    })
    .map((one) => ({ ...one, waits: waits(one) }))
    .sort((a, b) => b.waits - a.waits || (b.rate || 0) - (a.rate || 0) || natural.compare(a.name, b.name));
}

function row(database) {
  const cells = COLUMNS.map(([key, write]) => {
    const text = write(database[key]);
    const waits = database[key] > 0 && ["waiting", "locks"].includes(key);
    return el("td", { class: waits ? "attente" : ["0", UNKNOWN].includes(text) ? "rien" : "" }, text);
  });
  return el("tr", {}, el("th", { scope: "row" }, el("bdi", {}, database.name)), ...cells);
}

export function showDatabases(samples) {
  const all = readDatabases(samples);
  const waiting = all.filter(({ waits }) => waits).length;
  $("titre-bases").textContent = all.length ? `Bases (${all.length}${waiting ? `, dont ${waiting} avec attente` : ""})` : "Bases";
  fill($("bases"), all.length ? all.map(row) : [el("tr", {}, el("td", { colspan: 5 }, UNKNOWN))]);
}
