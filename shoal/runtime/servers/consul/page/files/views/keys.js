// Keys: folders to browse, values to edit.

import { ask, keyPath, Refused } from "../agent.js";
import { element, table } from "../dom.js";

export function keys(context, path) {
  return path === "" || path.endsWith("/") ? folder(context, path) : value(context, path);
}

const href = (key) => "#/keys/" + key.split("/").map(encodeURIComponent).join("/");

/** Return links to all folders above a key. */
function trail(path) {
  const parts = path.split("/").filter(Boolean);
  const links = parts.map((part, at) => {
    const isLast = at === parts.length - 1;
    const above = parts.slice(0, at + 1).join("/") + (isLast && !path.endsWith("/") ? "" : "/");
    return [" / ", element("a", { href: href(above) }, part)];
  });
  return element("p", {}, element("a", { href: href("") }, "All keys"), links);
}

function folder({ live }, prefix) {
  const name = element("input", { class: "wide", placeholder: "name, or folder/name", "aria-label": "Name of a new key" });
  const create = (event) => {
    event.preventDefault();
    if (name.value) location.hash = href(prefix + name.value);
  };
  const draw = (found) => {
    const below = (found ?? []).filter((key) => key !== prefix);
    if (!below.length) return element("p", {}, "This folder is empty.");
    return table(["Key"], below.map((key) => [element("a", { href: href(key) }, key.slice(prefix.length))]));
  };
  return [
    element("h1", {}, prefix || "Keys"), trail(prefix),
    element("form", { class: "row", onsubmit: create }, name, element("button", {}, "New key")),
    listing(live, prefix, draw),
  ];
}

/** List the keys in a folder; a folder that does not exist is empty. */
function listing(live, prefix, draw) {
  return live(keyPath(prefix), { keys: "", separator: "/" }, draw);
}

function value({ signal, complain }, key) {
  const text = element("textarea", { "aria-label": "Value", spellcheck: "false" });
  const status = element("p", { role: "status", class: "soft" });
  let entry = null;
  const load = async () => {
    try {
      [entry] = (await ask(keyPath(key), { signal })).value;
      text.value = decode(entry.Value ?? "");
      status.textContent = `Flags ${entry.Flags}, index ${entry.ModifyIndex}${entry.Session ? `, locked by session ${entry.Session}` : ""}`;
    } catch (error) {
      if (signal.aborted) return;
      if (error instanceof Refused && error.status === 404) status.textContent = "This key is new.";
      else complain(error);
    }
  };
  const change = async (method, options, done) => {
    try {
      const cas = entry?.ModifyIndex ?? 0;
      const body = method === "PUT" ? text.value : undefined;
      const { value: ok } = await ask(keyPath(key), { method, body, options: { ...options, cas } });
      if (!ok) {
        status.textContent = "The key has changed since you loaded it. Reload the key to see the new value.";
        return;
      }
      complain(null);
      await done();
    } catch (error) {
      complain(error);
    }
  };
  const save = (event) => {
    event.preventDefault();
    change("PUT", { flags: entry?.Flags ?? 0 }, async () => { await load(); status.textContent = `Saved. ${status.textContent}`; });
  };
  const remove = () => {
    if (confirm(`Delete ${key}?`)) change("DELETE", {}, () => { location.hash = href(key.slice(0, key.lastIndexOf("/") + 1)); });
  };
  load();
  return [
    element("h1", {}, key), trail(key),
    element("form", { onsubmit: save }, text, element("div", { class: "row" },
      element("button", { class: "main" }, "Save"),
      element("button", { type: "button", onclick: load }, "Load again"),
      element("button", { type: "button", class: "danger", onclick: remove }, "Delete"), status)),
  ];
}

/** Decode base64 to text. */
function decode(encoded) {
  const bytes = Uint8Array.from(atob(encoded), (sign) => sign.charCodeAt(0));
  return new TextDecoder().decode(bytes);
}
