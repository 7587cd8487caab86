// DOM helpers. Text is never parsed as HTML, since a name may contain anything.

export const $ = (id) => document.getElementById(id);

export function el(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

// Replace only what changed, so that focus, selection and scrolling survive a refresh.
export function fill(parent, children) {
  const before = [...parent.children];
  children.forEach((child, i) => {
    if (!before[i]) parent.append(child);
    else if (!before[i].isEqualNode(child)) before[i].replaceWith(child);
  });
  before.slice(children.length).forEach((child) => child.remove());
}
