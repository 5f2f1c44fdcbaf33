// Elements. Text of users never becomes markup: no function here accepts HTML.

/** Return an element with attributes and children; strings become text. */
export function element(name, attributes = {}, ...children) {
  return fill(document.createElement(name), attributes, children);
}

const SVG = "http://www.w3.org/2000/svg";

/** Return an element of a drawing. */
export function shape(name, attributes = {}, ...children) {
  return fill(document.createElementNS(SVG, name), attributes, children);
}

function fill(made, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("on")) made.addEventListener(name.slice(2), value);
    else if (value !== undefined && value !== false) made.setAttribute(name, value === true ? "" : value);
  }
  made.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined));
  return made;
}

/** Return a table. */
export function table(heads, rows) {
  const head = element("tr", {}, heads.map((text) => element("th", { scope: "col" }, text)));
  const body = rows.map((cells) => element("tr", {}, cells.map((cell) => element("td", {}, cell))));
  return element("div", { class: "scroll" },
    element("table", {}, element("thead", {}, head), element("tbody", {}, body)));
}

/** Return a link to another view; each part of its path is escaped. */
export function link(text, ...parts) {
  return element("a", { href: "#/" + parts.map(encodeURIComponent).join("/") }, text);
}

const SIGNS = { passing: "✓", warning: "!", critical: "✕" };

/** Return a state of health, as a sign, a word and a colour. */
export function health(status, text = status) {
  return element("span", { class: `health ${status}` }, `${SIGNS[status] ?? "?"} ${text}`);
}

/** Return the number of checks in each state. */
export function tally(checks) {
  const counts = { passing: 0, warning: 0, critical: 0 };
  for (const check of checks) counts[check.Status] = (counts[check.Status] ?? 0) + 1;
  const shown = Object.entries(counts).filter(([, count]) => count);
  if (!shown.length) return element("span", { class: "soft" }, "no checks");
  return element("span", {}, shown.flatMap(([status, count]) => [health(status, `${count} ${status}`), " "]));
}

export function tags(list) {
  return (list ?? []).map((tag) => element("span", { class: "tag" }, tag));
}
