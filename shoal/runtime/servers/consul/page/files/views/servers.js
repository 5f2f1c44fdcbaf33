// Servers: the health, the role and the last index of each.

import { element, health, table } from "../dom.js";

export function servers({ live }) {
  const draw = (found) => {
    const all = Object.values(found.Servers).sort((a, b) => a.Name.localeCompare(b.Name));
    const can = found.FailureTolerance;
    return [
      element("p", {}, health(found.Healthy ? "passing" : "critical", found.Healthy ? "healthy" : "not healthy"),
        ` ${all.length} ${all.length === 1 ? "server" : "servers"}; ${can} more may fail without stopping the cluster.`),
      table(["Server", "Health", "Role", "Address", "Term", "Index", "Last contact"], all.map((server) => [
        server.Name, health(server.Healthy ? "passing" : "critical", server.NodeStatus), server.Status, server.Address,
        String(server.LastTerm), String(server.LastIndex), server.LastContact,
      ])),
    ];
  };
  return [element("h1", {}, "Servers"), live("operator/autopilot/state", {}, draw)];
}
