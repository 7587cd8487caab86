// Refreshes the page in a loop, and sends no query while the page is hidden.

import { showPast } from "./chart.js";
import { readCluster } from "./cluster.js";
import { showDatabases } from "./databases.js";
import { $ } from "./dom.js";
import { drawLinks, showNodes } from "./nodes.js";
import { showAlerts, showBackups, showCertificates, showEntrances } from "./panels.js";
import { readNow, readPast } from "./prometheus.js";
import { showSessionNeeds } from "./sessions.js";
import { firing, judge } from "./verdict.js";
import { clock } from "./words.js";

const PERIOD = 2000;
const PAST_PERIOD = 10;

let last = { samples: new Map() };
let lastPast = 0;

// Keeps the last known nodes, but marks them as down and drops their stale values.
const silenced = (samples) => new Map([["up", (samples.get("up") ?? []).map((one) => ({ ...one, value: 0 }))]]);

// Screen readers announce a new sentence, but not a change of its figures alone.
function showVerdict({ state, gravity, sentence }) {
  const gist = (text) => text.replace(/(?<!\w)[\d.,]+/g, "");
  const verdict = $("verdict");
  document.body.dataset.etat = state;
  if (verdict.textContent === sentence) return;
  verdict.ariaLive = gist(verdict.textContent) === gist(sentence) ? "off" : "polite";
  verdict.dataset.gravite = gravity;
  verdict.textContent = sentence;
}

function show(answer) {
  if (answer) last = answer;
  const cluster = readCluster(answer?.samples ?? silenced(last.samples));
  const alerts = answer && firing(answer.alerts);
  showVerdict(judge(cluster, alerts));
  document.body.dataset.primaire = cluster.primary?.name ?? "";
  $("mesures").textContent = last.time ? `${answer ? "Mesures de" : "Dernières mesures à"} ${clock(last.time)}` : "";
  showNodes(cluster);
  showEntrances(cluster);
  showDatabases(answer?.samples ?? new Map());
  showSessionNeeds(answer?.samples ?? new Map());
  showAlerts(alerts);
  showBackups(cluster, last.now);
  showCertificates(cluster, last.now);
}

async function refresh() {
  const answer = await readNow();
  show(answer);
  if (!answer || answer.now - lastPast < PAST_PERIOD) return;
  const past = await readPast(answer.now);
  if (past) showPast(past);
  lastPast = answer.now;
}

new ResizeObserver(drawLinks).observe($("carte"));

for (;;) {
  if (document.hidden) {
    // The values would be stale when the page becomes visible again.
    show(null);
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
  try {
    await refresh();
  } catch (error) {
    // An error in this page must not leave stale values on display.
    console.error(error);
    show(null);
  }
  await new Promise((resolve) => setTimeout(resolve, PERIOD));
}
