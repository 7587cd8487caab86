// Searches MkDocs' index by substring: operators look for pieces of messages and of variable names.
"use strict";

const MAX_RESULTS = 40;
const [home, query, results, page] = ["home", "query", "results", "page"].map((id) => document.getElementById(id));

function fold(text) {
  return text.normalize("NFD").replace(/\p{M}/gu, "").toLowerCase().replace(/œ/g, "oe").replace(/’/g, "'");
}

// The index has each page whole, then each of its sections.
const titles = new Map(SEARCH_INDEX.docs.map((entry) => [entry.location, entry.title]));
const sections = SEARCH_INDEX.docs
  .filter((entry) => entry.location.includes("#"))
  .map((entry) => ({ ...entry, heading: fold(entry.title), body: fold(entry.text) }));

// Every word must be there. A heading counts most, then the exact phrase; the project's files come after.
function score({ heading, body, location }, words) {
  const counts = words.map((word) => 10 * heading.includes(word) + Math.min(3, body.split(word).length - 1));
  if (counts.includes(0)) return 0;
  const total = counts.reduce((a, b) => a + b) + 5 * body.includes(words.join(" "));
  return location.startsWith("projet/") ? total / 4 : total;
}

function element(tag, textContent, properties = {}) {
  return Object.assign(document.createElement(tag), { textContent }, properties);
}

function result({ location, title, text, body }, words) {
  const parent = titles.get(location.split("#")[0]);
  const start = text.lastIndexOf(" ", body.indexOf(words[0]) - 80) + 1;
  return [
    element("a", parent === title ? title : `${parent} › ${title}`, { href: new URL(location, home.href) }),
    element("p", `${start ? "… " : ""}${text.slice(start, start + 240)}…`),
  ];
}

function search() {
  const words = fold(query.value).split(/\s+/).filter(Boolean);
  page.hidden = words.length > 0;
  results.hidden = !page.hidden;
  if (results.hidden) return;
  const found = sections
    .map((section) => ({ ...section, score: score(section, words) }))
    .filter((section) => section.score)
    .sort((a, b) => b.score - a.score);
  const shown = found.slice(0, MAX_RESULTS);
  results.replaceChildren(
    element("h1", found.length ? `Résultats : ${shown.length} sur ${found.length}` : "Aucun résultat"),
    ...shown.flatMap((section) => result(section, words)),
  );
  window.scrollTo(0, 0);
}

query.addEventListener("input", search);
// A link may lead into this very page, which must then be visible.
document.addEventListener("click", (event) => {
  if (!event.target.closest("a") || event.ctrlKey || event.metaKey) return;
  query.value = "";
  search();
});
