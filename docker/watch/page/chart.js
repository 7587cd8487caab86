// The last fifteen minutes: transactions per second, and a mark for each thing that happened.

import { $, el, fill } from "./dom.js";
import { LETTERS, readEvents } from "./events.js";
import { STEP } from "./prometheus.js";
import { clock, count } from "./words.js";

const LANE = 18;
const minute = new Intl.DateTimeFormat("fr", { timeStyle: "short" });
const colour = (name) => getComputedStyle(document.body).getPropertyValue(name);

let graph;
let events = [];

// Only the first of several overlapping marks gets a letter.
const isFree = ({ y, x }, i, marks) => !marks.slice(0, i).some((other) => other.y === y && Math.abs(other.x - x) < LANE);

function drawEvents(canvas, area, dygraph) {
  const marks = events.map(({ time, letter }) => {
    return { letter, x: dygraph.toDomXCoord(time * 1000), y: area.y + LANE * (LETTERS.indexOf(letter) + 0.5) };
  });
  Object.assign(canvas, { font: "bold 12px system-ui, sans-serif", textAlign: "center", textBaseline: "middle" });
  canvas.fillStyle = colour("--texte");
  for (const { x, y } of marks) canvas.fillRect(x - 0.5, y, 1, area.y + area.h - y);
  for (const { letter, x, y } of marks.filter(isFree)) {
    canvas.fillStyle = colour("--texte");
    canvas.beginPath();
    canvas.arc(x, y, 8.5, 0, 2 * Math.PI);
    canvas.fill();
    canvas.fillStyle = colour("--fond");
    canvas.fillText(letter, x, y + 0.5);
  }
}

// One row a step, empty where nothing was measured: the line must stop there.
function readRows({ start, end, series }) {
  const rates = new Map(series.find(({ labels }) => labels.__name__ === "transactions_rate")?.values);
  const times = Array.from({ length: (end - start) / STEP + 1 }, (_, i) => start + i * STEP);
  return times.map((time) => [new Date(time * 1000), rates.get(time) ?? null]);
}

function say(time, rate) {
  $("lecture").textContent = `${count(rate ?? NaN)} à ${clock(time / 1000)}`;
}

function createGraph(file) {
  // Its legend writes inline styles, which the policy of this page refuses.
  Dygraph.PLUGINS = Dygraph.PLUGINS.filter((plugin) => plugin !== Dygraph.Plugins.Legend);
  return new Dygraph($("courbe"), file, {
    labels: ["heure", "transactions par seconde"],
    interactionModel: {},
    fillGraph: true,
    strokeWidth: 2,
    xRangePad: 10,
    gridLineColor: "rgba(128, 128, 128, .25)",
    axisLineColor: "rgba(128, 128, 128, .6)",
    axes: {
      x: { drawGrid: false, axisLabelFormatter: (date) => minute.format(date) },
      y: { axisLabelFormatter: (value) => count(value), axisLabelWidth: 46 },
    },
    underlayCallback: drawEvents,
    highlightCallback: (event, time, [point]) => say(time, point.yval),
  });
}

export function showPast(past) {
  events = readEvents(past);
  const items = events.map(({ time, letter, text }) => el("li", {}, el("i", {}, letter), el("b", {}, clock(time)), text));
  fill($("evenements"), items.length ? items : [el("li", {}, "Rien à signaler.")]);

  const file = readRows(past);
  const top = Math.max(10, ...file.map(([, rate]) => rate));
  graph ??= createGraph(file);
  // Room above the line for the letters.
  graph.updateOptions({ file, colors: [colour("--trait")], valueRange: [0, top * 1.7] });
  // The list takes the height it needs, the chart what is left.
  graph.resize();
  say(...file.at(-1));
}
