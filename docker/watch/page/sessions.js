// The applications that met a limit of transaction pooling; nothing is shown while there is none.

import { $, el, fill } from "./dom.js";
import { names } from "./words.js";

// As in citadelle/observe/pooling.py.
const KINDS = {
  "advisory lock": "verrou consultatif",
  "cursor": "curseur WITH HOLD",
  "currval": "currval ou lastval",
  "listen": "LISTEN",
  "many statements": "trop de requêtes préparées",
  "migration": "migration de schéma",
  "prepare": "PREPARE ou DEALLOCATE",
  "reset": "RESET d'un réglage donné à la connexion",
  "role": "SET ROLE",
  "setting": "SET",
  "temporary table": "table temporaire",
  "unnamed statement": "requête préparée sans nom (lib/pq)",
};

export function showSessionNeeds(samples) {
  const kinds = new Map();
  for (const { labels } of samples.get("session_needs") ?? []) {
    const who = JSON.stringify([labels.datname, labels.usename, labels.application ?? "(sans nom)"]);
    kinds.set(who, [...(kinds.get(who) ?? []), KINDS[labels.kind] ?? labels.kind]);
  }
  const cells = (who) => [...JSON.parse(who), names(kinds.get(who).sort())].map((text) => el("td", {}, el("bdi", {}, text)));
  $("besoins").hidden = !kinds.size;
  fill($("sessions"), [...kinds.keys()].sort().map((who) => el("tr", {}, ...cells(who))));
}
