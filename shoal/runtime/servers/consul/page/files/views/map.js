// The map: the distance between two nodes stands for their round-trip time.

import { element, shape, table } from "../dom.js";

const [WIDTH, HEIGHT, EDGE] = [900, 480, 70];

export function map({ live }) {
  const draw = (found) => {
    const nodes = (found ?? []).filter((node) => node.Coord?.Vec);
    if (nodes.length < 2) return element("p", {}, "Fewer than two nodes have network coordinates so far. A node reports its coordinate within half a minute.");
    const times = nodes.map((one) => nodes.map((other) => (one === other ? 0 : distance(one.Coord, other.Coord))));
    return [drawing(nodes, place(times)), element("h2", {}, "Round trips"), nearest(nodes, times)];
  };
  return [
    element("h1", {}, "Map"),
    element("p", { class: "soft" }, "Estimated from network coordinates, which the nodes calculate from round-trip times."),
    live("coordinate/nodes", {}, draw),
  ];
}

/** Return the estimated round-trip time in seconds, by the formula of the package `vivaldi`. */
function distance(one, other) {
  const apart = Math.hypot(...one.Vec.map((value, at) => value - other.Vec[at])) + one.Height + other.Height;
  const adjusted = apart + one.Adjustment + other.Adjustment;
  return adjusted > 0 ? adjusted : apart;
}

/** Return places in the plane whose distances match the times, by classical scaling. */
function place(times) {
  const count = times.length;
  const squares = times.map((row) => row.map((time) => time * time));
  const mean = (list) => list.reduce((sum, value) => sum + value, 0) / count;
  const rows = squares.map(mean);
  const all = mean(rows);
  const products = squares.map((row, i) => row.map((square, j) => -(square - rows[i] - rows[j] + all) / 2));
  const [x, first] = axis(products, (at) => Math.sin(at + 1));
  const rest = products.map((row, i) => row.map((value, j) => value - first * x[i] * x[j]));
  const [y, second] = axis(rest, (at) => Math.cos(at * 2 + 1));
  return x.map((value, at) => [value * Math.sqrt(Math.max(first, 0)), y[at] * Math.sqrt(Math.max(second, 0))]);
}

/** Return the strongest axis of a matrix and its strength, by repeated multiplication. */
function axis(matrix, begin) {
  let vector = matrix.map((_, at) => begin(at));
  let strength = 0;
  for (let round = 0; round < 100; round += 1) {
    const next = matrix.map((row) => row.reduce((sum, value, at) => sum + value * vector[at], 0));
    strength = Math.hypot(...next);
    if (!strength) return [vector.map(() => 0), 0];
    vector = next.map((value) => value / strength);
  }
  return [vector, strength];
}

function drawing(nodes, places) {
  const ends = [0, 1].map((axis) => places.map((point) => point[axis])).map((all) => [Math.min(...all), Math.max(...all)]);
  const spans = ends.map(([low, high]) => high - low || 1e-9);
  const scale = Math.min((WIDTH - 2 * EDGE) / spans[0], (HEIGHT - 2 * EDGE) / spans[1]);
  const dots = nodes.map((node, at) => {
    const [x, y] = [WIDTH, HEIGHT].map((size, axis) => size / 2 + (places[at][axis] - ends[axis][0] - spans[axis] / 2) * scale);
    return shape("g", { transform: `translate(${x.toFixed(1)} ${y.toFixed(1)})` },
      shape("circle", { r: 6 }), shape("text", { x: 10, y: 4 }, node.Node));
  });
  const label = `${nodes.length} nodes, placed by the round trips between them; the table below has the figures`;
  return shape("svg", { class: "map", viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img", "aria-label": label }, dots);
}

function nearest(nodes, times) {
  return table(["Node", "Nearest", "Farthest"], nodes.map((node, at) => {
    const others = nodes.map((other, to) => [times[at][to], other.Node]).filter((_, to) => to !== at).sort((a, b) => a[0] - b[0]);
    const describe = ([time, name]) => `${name}, ${(time * 1000).toFixed(2)} ms`;
    return [node.Node, describe(others[0]), describe(others.at(-1))];
  }));
}
