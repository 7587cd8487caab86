// Derives events from the series of the last minutes: {time, kind, text}, the newest first.

import { speaksForNode } from "./cluster.js";
import { STEP } from "./prometheus.js";

// Each change of value gets a sentence, and a letter that is shared by the chart and the list.
const TELL = {
  patroni_primary: ({ instance }, value) => value && ["P", `${instance} est devenu primaire`],
  etcd_server_is_leader: ({ instance }, value) => value && ["E", `${instance} est devenu le leader etcd`],
  up: ({ instance, job }, value) =>
    speaksForNode(job) && ["N", `${instance} ${value ? "répond de nouveau" : "ne répond plus"}`],
  patroni_postmaster_start_time: ({ instance }, value) =>
    ["R", `${instance} ${value ? "a redémarré" : "s’est arrêté"}`],
};
export const LETTERS = ["P", "N", "R", "E", "A"];

function changes({ labels, values }) {
  const name = labels.__name__;
  const changed = values.filter(([, value], i) => i && value !== values[i - 1][1]);
  return changed.flatMap(([seen, value]) => {
    const [letter, text] = TELL[name]?.(labels, value) || [];
    // PostgreSQL says itself when it started.
    const time = (letter === "R" && value) || seen;
    return letter ? [{ time, letter, text }] : [];
  });
}

// An alert has a value only while it fires.
function beginnings({ labels, values }, start) {
  const where = labels.instance ?? labels.datacentre;
  const text = `Alerte ${labels.alertname}${where ? ` (${where})` : ""}`;
  const begun = values.filter(([time], i) => time - (values[i - 1]?.[0] ?? start) > STEP);
  return begun.map(([time]) => ({ time, letter: "A", text }));
}

export function readEvents({ start, series }) {
  const read = (one) => (one.labels.__name__ === "ALERTS" ? beginnings(one, start) : changes(one));
  const events = series.flatMap(read);
  const once = new Map(events.map((event) => [`${event.time} ${event.text}`, event]));
  return [...once.values()].sort((a, b) => b.time - a.time);
}
