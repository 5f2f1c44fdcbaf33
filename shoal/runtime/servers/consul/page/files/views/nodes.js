// Nodes: the list, and the services and checks of a single node.

import { element, link, table, tags, tally } from "../dom.js";
import { filtered } from "./filtered.js";
import { checkTable } from "./services.js";

export function nodes({ live }) {
  const list = filtered("Search nodes by name, address or service", (wanted) => (found) => {
    const kept = found.filter((node) => wanted(node.Node, node.Address, ...node.Services.map((service) => service.Service)));
    if (!kept.length) return element("p", {}, found.length ? "No node matches." : "No nodes are registered.");
    return table(["Node", "Health", "Address", "Services"], kept.map((node) => [
      link(node.Node, "nodes", node.Node), tally(node.Checks), node.Address, String(node.Services.length),
    ]));
  });
  return [element("h1", {}, "Nodes"), list.control, live("internal/ui/nodes", {}, list.draw)];
}

export function node({ live }, name) {
  const draw = (found) => {
    const node = found.find((entry) => entry.Node === name);
    if (!node) return element("p", {}, "This node is not registered.");
    const meta = Object.entries(node.Meta ?? {}).map(([key, value]) => `${key}=${value}`);
    return [
      element("p", {}, element("code", {}, node.Address), " ", tags(meta), tally(node.Checks)),
      element("h2", {}, "Services"),
      table(["Service", "Id", "Port", "Tags"], node.Services.map((service) => [
        link(service.Service, "services", service.Service), service.ID, String(service.Port ?? 0), tags(service.Tags),
      ])),
      element("h2", {}, "Checks"),
      checkTable(node.Checks),
    ];
  };
  return [element("h1", {}, name), live("internal/ui/nodes", {}, draw)];
}
