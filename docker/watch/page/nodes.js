// Draws the nodes and their replication links, and shows the same facts as a table.

import { $, el, fill } from "./dom.js";
// citadelle/deploy/images/shared_files.py writes this module.
import { NOTICED_LAG_BYTES } from "./thresholds.js";
import { bytes, count, moment } from "./words.js";

const ROLES = { synchrone: "réplica synchrone", asynchrone: "réplica asynchrone" };
const ALONE = { primaire: "reçoit toutes les écritures", arrêté: "PostgreSQL ne tourne pas", inconnu: "aucune mesure" };
const roleName = ({ role }) => ROLES[role] ?? role;
const lagOf = ({ lag }) => (lag < NOTICED_LAG_BYTES ? "à jour" : `retard ${bytes(lag)}`);

function replicationOf(node) {
  if (node.role in ALONE) return ALONE[node.role];
  if (!node.source) return "attend un primaire";
  return `${node.streams ? "suit" : "ne suit plus"} ${node.source}, ${lagOf(node)}`;
}

function nodeCard(node) {
  const card = el("li", { "data-role": node.role }, el("b", {}, node.name), " ", el("span", {}, roleName(node)));
  if (node.kind === "pg") card.append(el("p", {}, replicationOf(node)));
  return card;
}

function machineBox(name, nodes) {
  const cards = (wanted) => nodes.filter(({ kind }) => (kind === "pg") === wanted).map(nodeCard);
  const postgres = el("ul", { class: "bases" }, ...cards(true));
  const box = el("div", {}, el("h4", {}, name), postgres, el("ul", { class: "autres" }, ...cards(false)));
  box.style.flexGrow = postgres.children.length + 1;
  return box;
}

function centreBox(name, nodes, severalMachines) {
  const machines = Map.groupBy(nodes, ({ machine }) => (severalMachines ? machine : ""));
  const boxes = [...machines].map(([machine, inside]) => machineBox(machine, inside));
  const centre = el("section", {}, el("h3", {}, name), ...boxes);
  centre.style.flexGrow = boxes.reduce((total, box) => total + Number(box.style.flexGrow), 0);
  return centre;
}

const COLUMNS = {
  Nœud: ({ name }) => name,
  Centre: ({ datacentre }) => datacentre,
  Machine: ({ machine }) => machine,
  Rôle: roleName,
  Suit: ({ source }) => source ?? "",
  Retard: (node) => (node.source ? bytes(node.lag) : ""),
  Timeline: ({ kind, timeline }) => (kind === "pg" ? count(timeline) : ""),
  "Démarré le": ({ kind, started }) => (kind === "pg" ? moment(started) : ""),
};

function tableRow(node) {
  return el("tr", {}, ...Object.entries(COLUMNS).map(([title, write]) => el("td", { "data-c": title }, write(node))));
}

export function showNodes({ nodes }) {
  const severalMachines = new Set(nodes.map(({ machine }) => machine)).size > 1;
  const centres = Map.groupBy(nodes, ({ datacentre }) => datacentre);
  fill($("centres"), [...centres].map(([name, inside]) => centreBox(name, inside, severalMachines)));
  fill($("titres"), Object.keys(COLUMNS).map((title) => el("th", { scope: "col" }, title)));
  fill($("faits"), nodes.map(tableRow));
  drawLinks();
}

// A line from the primary to a replica, above the cards: the farthest is the highest.
function linkPath(from, to, rank, links) {
  const side = Math.sign(to.x - from.x);
  const start = from.x + from.width / 2 + side * 14 * (links - rank);
  const end = to.x + to.width / 2;
  const rail = from.y - 12 - (12 * rank) / links;
  const bend = side * 6;
  return `M${start} ${from.y} V${rail + 6} q0 -6 ${bend} -6 H${end - bend} q${bend} 0 ${bend} 6 V${to.y - 1}`;
}

export function drawLinks() {
  const origin = $("carte").getBoundingClientRect();
  const cards = [...document.querySelectorAll(".bases li")].map((card) => {
    const { x, y, width } = card.getBoundingClientRect();
    return { role: card.dataset.role, x: x - origin.x, y: y - origin.y, width };
  });
  const source = cards.find(({ role }) => role === "primaire");
  // On a narrow screen the cards are stacked, and their text replaces the lines.
  const replicas = cards.filter(({ role, y }) => role.endsWith("synchrone") && y === source?.y);
  replicas.sort((a, b) => Math.abs(a.x - source.x) - Math.abs(b.x - source.x));
  const paths = replicas.map((to, rank) => {
    const path = document.createElementNS("http://www.w3.org/2000/svg", "path");
    path.setAttribute("d", linkPath(source, to, rank, replicas.length));
    path.setAttribute("class", to.role);
    return path;
  });
  $("liens").lastElementChild.replaceChildren(...paths);
}
