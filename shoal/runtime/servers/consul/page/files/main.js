// The choice of the view, and the controls of the frame.

import { HIDDEN, ask, follow, token } from "./agent.js";
import { element } from "./dom.js";
import { keys } from "./views/keys.js";
import { map } from "./views/map.js";
import { node, nodes } from "./views/nodes.js";
import { servers } from "./views/servers.js";
import { service, services } from "./views/services.js";

// By the first part of the address: the view of the list, and that of a single entry.
const VIEWS = {
  services: [services, service],
  nodes: [nodes, node],
  keys: [keys, keys],
  servers: [servers, servers],
  map: [map, map],
};

const view = document.getElementById("view");
const state = document.getElementById("state");
let showing = new AbortController();

/** Show an error; null removes the last one. */
function complain(error) {
  const text = error === null ? "" : explain(error);
  if (state.textContent !== text) state.textContent = text;
  state.classList.toggle("soft", error === HIDDEN);
}

function explain(error) {
  if (error === HIDDEN) return HIDDEN;
  if (error.status === 403) return `${error.message}. Enter an ACL token that has the required permission.`;
  return error.status ? `The agent returned an error: ${error.message}` : "The agent is not responding; retrying.";
}

/** Show the view that the address names. */
function route() {
  const [name, ...rest] = location.hash.replace(/^#\//, "").split("/").map(decode);
  const [all, one] = VIEWS[name] ?? VIEWS.services;
  const path = rest.join("/");
  showing.abort();
  showing = new AbortController();
  complain(null);
  for (const link of document.querySelectorAll("nav a")) {
    const isHere = link.hash.split("/")[1] === (VIEWS[name] ? name : "services");
    if (isHere) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  const context = {
    signal: showing.signal,
    complain,
    /** Return an element that always shows `draw` of an endpoint's present value. */
    live(path, options, draw) {
      const place = element("div", { "aria-busy": "true" }, element("p", { class: "soft" }, "Loading…"));
      const show = (value) => {
        place.removeAttribute("aria-busy");
        place.replaceChildren(...[draw(value)].flat());
      };
      follow(path, options, showing.signal, show, complain);
      return place;
    },
  };
  view.replaceChildren(...(path ? one : all)(context, path));
  document.title = `${view.querySelector("h1")?.textContent ?? "Consul"} – Consul`;
}

function decode(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

addEventListener("hashchange", () => { route(); view.focus(); });

const input = document.getElementById("token");
input.value = token.get();
document.getElementById("access").addEventListener("submit", (event) => {
  event.preventDefault();
  token.set(input.value.trim());
  start();
});

const root = document.documentElement;
if (localStorage.theme) root.dataset.theme = localStorage.theme;
document.getElementById("theme").addEventListener("click", () => {
  const isDark = (root.dataset.theme ?? (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light")) === "dark";
  root.dataset.theme = localStorage.theme = isDark ? "light" : "dark";
});

async function start() {
  route();
  try {
    const { value } = await ask("agent/self");
    document.getElementById("datacenter").textContent = `${value.Config.Datacenter} · ${value.Config.NodeName}`;
  } catch {
    document.getElementById("datacenter").textContent = "Consul";
  }
}

start();
