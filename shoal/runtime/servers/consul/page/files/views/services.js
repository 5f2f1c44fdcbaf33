// Services: the list, and the instances of a single service.

import { element, health, link, table, tags } from "../dom.js";
import { filtered } from "./filtered.js";

export function services({ live }) {
  const list = filtered("Search services by name or tag", (wanted) => (found) => {
    const kept = found.filter((service) => wanted(service.Name, ...(service.Tags ?? [])));
    if (!kept.length) return element("p", {}, found.length ? "No service matches." : "No services are registered.");
    return table(["Service", "Health", "Instances", "Tags"], kept.map((service) => [
      link(service.Name, "services", service.Name), summary(service), String(service.InstanceCount), tags(service.Tags),
    ]));
  });
  return [element("h1", {}, "Services"), list.control, live("internal/ui/services", {}, list.draw)];
}

function summary(service) {
  const states = { passing: service.ChecksPassing, warning: service.ChecksWarning, critical: service.ChecksCritical };
  const shown = Object.entries(states).filter(([, count]) => count);
  if (!shown.length) return element("span", { class: "soft" }, "no checks");
  return element("span", {}, shown.flatMap(([status, count]) => [health(status, `${count} ${status}`), " "]));
}

export function service({ live }, name) {
  const draw = (found) => {
    if (!found.length) return element("p", {}, "This service has no instances.");
    return found.flatMap(({ Node, Service, Checks }) => [
      element("h2", {}, Service.ID, " on ", link(Node.Node, "nodes", Node.Node)),
      element("p", {}, element("code", {}, `${Service.Address || Node.Address}:${Service.Port ?? 0}`), " ", tags(Service.Tags)),
      checkTable(Checks),
    ]);
  };
  return [element("h1", {}, name), live(`health/service/${encodeURIComponent(name)}`, {}, draw)];
}

/** Return a table of checks with their output. */
export function checkTable(checks) {
  if (!checks.length) return element("p", { class: "soft" }, "There are no checks.");
  return table(["Check", "State", "Output"], checks.map((check) => [
    check.Name, health(check.Status), element("pre", {}, check.Output || check.Notes),
  ]));
}
