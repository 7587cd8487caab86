// Measure, show, wait, again; nothing is asked while nobody looks.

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

// The nodes that were there, none of which answers: their places are still true, their values are not.
const silenced = (samples) => new Map([["up", (samples.get("up") ?? []).map((one) => ({ ...one, value: 0 }))]]);

// Said aloud when the sentence changes, not when only a figure in it does.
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
    // What is on the page would be old when somebody comes back.
    show(null);
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
  try {
    await refresh();
  } catch (error) {
    // A fault of this page must not leave it showing what it showed.
    console.error(error);
    show(null);
  }
  await new Promise((resolve) => setTimeout(resolve, PERIOD));
}
