"use strict";
// Plays the films of this page. A `World` is the state after all records up to a moment. Each frame
// draws it completely, so that a jump back only has to apply the records again from the start.
const films = JSON.parse(document.getElementById("data").textContent);
const $ = (id) => document.getElementById(id);
const still = matchMedia("(prefers-reduced-motion: reduce)").matches;

// Colours of Okabe and Ito, which the colour-blind can distinguish; every kind has a shape, too.
const BLUE = "#0072b2", SKY = "#56b4e9", ORANGE = "#e69f00", GREEN = "#009e73", RED = "#d55e00",
  PINK = "#cc79a7", BLACK = "#1a1a1a", GREY = "#777";
const KINDS = {
  RequestPreVote: [ORANGE, "diamond", 1], RequestPreVoteResponse: [ORANGE, "diamond", 0],
  RequestVote: [RED, "diamond", 1], RequestVoteResponse: [RED, "diamond", 0],
  AppendEntries: [BLUE, "disc", 1], AppendEntriesResponse: [BLUE, "disc", 0],
  Heartbeat: [SKY, "small", 1], HeartbeatResponse: [SKY, "small", 0],
  InstallSnapshot: [PINK, "square", 1], InstallSnapshotResponse: [PINK, "square", 0],
  TimeoutNow: [GREEN, "triangle", 1],
  Ping: [SKY, "disc", 1], Ack: [SKY, "disc", 0],
  IndirectPing: [BLUE, "disc", 1], Nack: [BLUE, "disc", 0],
  Alive: [GREEN, "triangle", 1], Suspect: [ORANGE, "diamond", 1], Dead: [RED, "square", 1],
  UserEvent: [GREEN, "disc", 1], Query: [BLUE, "square", 1], QueryResponse: [BLUE, "square", 0],
};
const TERMS = ["#ffffff", "#cfe6f7", "#fbe3b3", "#c4ead9", "#f6cfe0", "#fff7a8", "#e0e0e0", "#f9cdb4"];
// Further signs of the legend, as [whether a record shows the sign, its meaning].
const SIGNS = [
  [(r) => r.type === "RoleChanged" && r.role === "leader", "\u2605 a leader is elected"],
  [(r) => r.kind === "ended", "\u00d7 a node ends"],
  [(r) => r.kind === "broken", "\u26a0 an invariant is broken"],
  [(r) => r.kind === "paused", "\u2016 a node is paused"],
  [(r) => r.kind === "parted" || r.kind === "cut", "dashed: cut off"],
  [(r) => r.due != null, "ring: time left on a timer"],
  [(r) => r.type === "MemberSuspected", "red ring: time left to refute"],
  [(r) => r.event_time != null, "number: Lamport time"],
];

class World {
  constructor(stage) {
    this.records = stage.records;
    this.names = [...new Set(stage.records.flatMap((r) => [r.node, r.kind === "message" ? r.to : ""]))]
      .filter(Boolean).sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
    this.flights = stage.records.filter((r) => r.kind === "message");
    const taken = this.flights.filter((r) => r.arrives != null).map((r) => r.arrives - r.time);
    taken.sort((a, b) => a - b);
    this.usual = taken[taken.length >> 1] || 0.01;
    this.longest = Math.max(this.usual, taken[taken.length - 1] || 0);
    this.curve = stage.records.filter((r) => r.kind === "curve");
    const places = stage.records.filter((r) => r.place).map((r) => r.place);
    this.extent = places.reduce((most, [x, y]) => Math.max(most, Math.abs(x), Math.abs(y)), 0);
    this.reset();
  }

  reset() {
    this.next = 0;
    this.time = -Infinity;
    this.cuts = new Set();
    this.apart = new Set();
    this.broken = null;
    this.nodes = new Map(this.names.map((name) => [name, {
      up: false, paused: false, state: {}, since: 0, suspicions: new Map(), dead: new Set(),
      informed: false,
    }]));
  }

  at(time) {
    if (time < this.time) this.reset();
    this.time = time;
    while (this.next < this.records.length && this.records[this.next].time <= time) {
      this.apply(this.records[this.next]);
      this.next += 1;
    }
    return this;
  }

  apply(record) {
    const node = this.nodes.get(record.node), { kind, type } = record;
    if (kind === "started") Object.assign(node, { up: true, paused: false, state: {}, informed: false });
    else if (kind === "ended") node.up = false;
    else if (kind === "paused" || kind === "resumed") node.paused = kind === "paused";
    else if (kind === "cut") this.cuts.add(record.node + ">" + record.to);
    else if (kind === "parted") this.apart = this.smaller(record.sides || {});
    else if (kind === "healed") { this.cuts.clear(); this.apart = new Set(); }
    else if (kind === "broken") this.broken = record;
    else if (kind === "state") { node.up = true; Object.assign(node.state, record); node.since = record.time; }
    else if (kind === "event") this.applyEvent(record, node, type, this.nodes.get(record.member));
  }

  applyEvent(record, node, type, member) {
    if (["UserEventReceived", "QueryReceived", "MemberUpdated"].includes(type)) node.informed = true;
    if (!member) return;
    if (type === "MemberUpdated") member.informed = true;  // the member itself knew first
    if (type === "MemberSuspected" || type === "SuspicionConfirmed")
      member.suspicions.set(record.node, { since: record.since ?? record.time, timeout: record.timeout });
    else if (["MemberRefuted", "MemberFailed", "MemberJoined", "MemberLeft"].includes(type)) {
      member.suspicions.delete(record.node);
      if (type === "MemberFailed") member.dead.add(record.node); else member.dead.delete(record.node);
    }
  }

  // Returns the messages under way, as [record, part of the way].
  underway() {
    const found = [];
    let low = 0, high = this.flights.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (this.flights[middle].time < this.time - this.longest) low = middle + 1; else high = middle;
    }
    for (let i = low; i < this.flights.length && this.flights[i].time <= this.time; i += 1) {
      const record = this.flights[i], end = record.arrives ?? record.time + this.usual;
      if (end > this.time) found.push([record, (this.time - record.time) / (end - record.time)]);
    }
    return found;
  }

  // Returns the names of the nodes that are not on the largest side of a partition.
  smaller(sides) {
    const side = (name) => sides[name] || 0, counts = new Map();
    for (const name of this.names) counts.set(side(name), (counts.get(side(name)) || 0) + 1);
    const [most] = [...counts].reduce((best, entry) => (entry[1] > best[1] ? entry : best), [0, 0]);
    return new Set(this.names.filter((name) => side(name) !== most));
  }

  isolated(name) {
    return this.apart.has(name) || (this.names.length > 1 && this.names.every((other) => other === name ||
      this.cuts.has(name + ">" + other) || this.cuts.has(other + ">" + name)));
  }
}

// --- drawing

function mark(pen, x, y, size, [colour, shape, filled]) {
  pen.fillStyle = filled ? colour : "#fff";
  pen.strokeStyle = colour;
  pen.lineWidth = Math.max(1.5, size / 3);
  pen.beginPath();
  const r = shape === "small" ? size * 0.7 : size;
  if (shape === "square") pen.rect(x - r * 0.9, y - r * 0.9, r * 1.8, r * 1.8);
  else if (shape === "diamond") { pen.moveTo(x, y - r * 1.3); pen.lineTo(x + r * 1.3, y); pen.lineTo(x, y + r * 1.3); pen.lineTo(x - r * 1.3, y); }
  else if (shape === "triangle") { pen.moveTo(x, y - r * 1.2); pen.lineTo(x + r * 1.15, y + r * 0.9); pen.lineTo(x - r * 1.15, y + r * 0.9); }
  else pen.arc(x, y, r, 0, 7);
  pen.closePath();
  pen.fill();
  pen.stroke();
}

function look(type) { return KINDS[type] || [GREY, "disc", 1]; }

// Draws the world, and highlights `now`, the record that the panel explains, unless it is null.
function draw(world, canvas, now) {
  const scale = devicePixelRatio || 1, width = canvas.clientWidth, height = Math.max(320, Math.min(width, innerHeight - 400));
  canvas.width = width * scale;
  canvas.height = height * scale;
  canvas.style.height = height + "px";
  const pen = canvas.getContext("2d");
  pen.scale(scale, scale);
  const count = world.names.length, middle = [width / 2, height / 2 - 12];
  const radius = Math.min(width, height) / 2 - 62;
  const size = world.extent ? 6 : Math.max(4, Math.min(26, radius * 0.13, (radius * 2.4) / count));
  const places = new Map(world.names.map((name, i) => {
    const place = world.nodes.get(name).state.place, angle = (i / count) * 2 * Math.PI - Math.PI / 2;
    if (world.extent) return [name, (place || [0, 0]).map((value, k) => middle[k] + (value / world.extent) * radius)];
    return [name, [middle[0] + radius * Math.cos(angle), middle[1] + radius * Math.sin(angle)]];
  }));
  drawCuts(pen, world, places);
  if (now) point(pen, now, places, size);
  for (const [record, share] of world.underway()) drawMessage(pen, record, share, places, size);
  for (const name of world.names) drawNode(pen, world, name, places.get(name), size);
  for (const name of world.names)
    if (size > 12 || (now && (name === now.node || name === now.to))) label(pen, world, name, places.get(name), size);
}

// Highlights an event: a halo around its node, and for a message an arrow to the receiver.
function point(pen, { node, to, type, arrives }, places, size) {
  const from = places.get(node), target = places.get(to);
  if (from) {
    pen.fillStyle = "#ffe680";
    pen.beginPath();
    pen.arc(...from, size + Math.min(14, size), 0, 7);
    pen.fill();
  }
  if (!from || !target || from === target) return;
  const angle = Math.atan2(target[1] - from[1], target[0] - from[0]), edge = size + 8;
  const tip = [target[0] - edge * Math.cos(angle), target[1] - edge * Math.sin(angle)];
  pen.strokeStyle = look(type)[0];
  pen.lineWidth = 3;
  if (arrives === null) pen.setLineDash([8, 8]);
  pen.beginPath();
  pen.moveTo(...from);
  pen.lineTo(...tip);
  pen.stroke();
  pen.setLineDash([]);
  pen.beginPath();
  for (const turn of [-0.4, 0.4]) {
    pen.moveTo(...tip);
    pen.lineTo(tip[0] - 14 * Math.cos(angle + turn), tip[1] - 14 * Math.sin(angle + turn));
  }
  pen.stroke();
}

function drawCuts(pen, world, places) {
  if (world.names.length > 12) return;
  pen.setLineDash([3, 6]);
  pen.lineWidth = 1.5;
  pen.strokeStyle = RED;
  for (const cut of world.cuts) {
    const [from, to] = cut.split(">").map((name) => places.get(name));
    if (!from || !to) continue;
    pen.beginPath();
    pen.moveTo(...from);
    pen.lineTo(...to);
    pen.stroke();
  }
  pen.setLineDash([]);
}

function drawMessage(pen, record, share, places, size) {
  const from = places.get(record.node), to = places.get(record.to), kind = look(record.type);
  if (!from || !to) return;
  const lost = record.arrives === null;
  const way = still ? 0.6 : lost ? share * 0.5 : share;
  const x = from[0] + (to[0] - from[0]) * way, y = from[1] + (to[1] - from[1]) * way;
  if (still || size > 12) {
    pen.strokeStyle = kind[0];
    pen.globalAlpha = still ? 0.7 : 0.25;
    pen.lineWidth = 1.5;
    pen.beginPath();
    pen.moveTo(...from);
    pen.lineTo(x, y);
    pen.stroke();
  }
  pen.globalAlpha = lost ? 1 - share * 0.8 : 1;
  const dot = Math.max(2.5, Math.min(7, size / 3));
  if (lost && share > 0.6) cross(pen, x, y, dot, kind[0]); else mark(pen, x, y, dot, kind);
  pen.globalAlpha = 1;
}

function cross(pen, x, y, size, colour) {
  pen.strokeStyle = colour;
  pen.lineWidth = Math.max(2, size / 4);
  pen.beginPath();
  pen.moveTo(x - size, y - size);
  pen.lineTo(x + size, y + size);
  pen.moveTo(x + size, y - size);
  pen.lineTo(x - size, y + size);
  pen.stroke();
}

function ring(pen, [x, y], radius, share, colour, width) {
  pen.strokeStyle = colour;
  pen.lineWidth = width;
  pen.beginPath();
  pen.arc(x, y, radius, -Math.PI / 2, -Math.PI / 2 + 2 * Math.PI * Math.max(0, Math.min(1, share)));
  pen.stroke();
}

// Returns a node's colour: by its role in Raft, or by whether it has received the event or update.
function filling({ up, informed, state }) {
  if (!up) return "#ffffff";
  if (state.role === "leader") return BLUE;
  if (/candidate/.test(state.role || "")) return ORANGE;
  return informed && !state.role ? GREEN : "#d9e3ea";
}

function drawNode(pen, world, name, place, size) {
  const node = world.nodes.get(name), { state } = node, [x, y] = place, large = size > 12;
  pen.fillStyle = filling(node);
  pen.strokeStyle = node.up ? BLACK : GREY;
  pen.lineWidth = large ? 2 : 1;
  if (!node.up || world.isolated(name)) pen.setLineDash([4, 4]);
  pen.beginPath();
  pen.arc(x, y, size, 0, 7);
  pen.fill();
  pen.stroke();
  pen.setLineDash([]);
  if (!node.up) cross(pen, x, y, size * 0.45, GREY);
  if (node.paused) for (const side of [-1, 1]) {
    pen.fillStyle = BLACK;
    pen.fillRect(x + side * size * 0.35 - size * 0.12, y - size * 0.5, size * 0.24, size);
  }
  if (large && node.up && !node.paused && state.due != null && state.due > node.since)
    ring(pen, place, size + 5, (state.due - world.time) / (state.due - node.since), state.role === "leader" ? SKY : GREY, 3);
  let first = null;
  for (const suspicion of node.suspicions.values())
    if (!first || suspicion.since + suspicion.timeout < first.since + first.timeout) first = suspicion;
  if (first) ring(pen, place, size + (large ? 6 : 3), 1 - (world.time - first.since) / first.timeout, RED, large ? 5 : 2);
}

function label(pen, world, name, [x, y], size) {
  const node = world.nodes.get(name), { state } = node;
  pen.textAlign = "center";
  pen.textBaseline = "middle";
  pen.font = "600 13px system-ui, sans-serif";
  const inside = size <= 12 || node.paused || !node.up ? "" : state.term != null ? "T" + state.term
    : state.event_time != null ? String(Math.max(state.event_time, state.query_time)) : "";
  pen.fillStyle = [BLUE, GREEN].includes(filling(node)) ? "#fff" : BLACK;
  pen.fillText(inside, x, y + 1);
  const lines = [name + (node.up && /leader|candidate/.test(state.role || "") ? ", " + state.role : "")];
  if (state.health) lines.push("health " + state.health);
  if (node.suspicions.size) lines.push("suspected by " + node.suspicions.size);
  if (node.dead.size) lines.push("considered dead by " + node.dead.size);
  const half = Math.max(...lines.map((line) => pen.measureText(line).width)) / 2 + 2;
  const at = Math.min(pen.canvas.clientWidth - half, Math.max(half, x));
  pen.strokeStyle = "#fff";
  pen.lineWidth = 4;
  pen.fillStyle = BLACK;
  lines.forEach((line, i) => {
    pen.strokeText(line, at, y + size + 19 + i * 15);
    pen.fillText(line, at, y + size + 19 + i * 15);
  });
}

function drawCurve(world, canvas) {
  const scale = devicePixelRatio || 1, width = canvas.clientWidth, height = 130, left = 44;
  canvas.width = width * scale;
  canvas.height = height * scale;
  canvas.style.height = height + "px";
  const pen = canvas.getContext("2d"), points = world.curve, most = Math.max(...points.map((r) => r.median));
  pen.scale(scale, scale);
  const end = points[points.length - 1].time || 1;
  const at = (r) => [left + (r.time / end) * (width - left - 8), height - 22 - (r.median / most) * (height - 40)];
  for (const [colour, till] of [["#cccccc", Infinity], [BLUE, world.time]]) {
    pen.strokeStyle = colour;
    pen.lineWidth = 2.5;
    pen.beginPath();
    points.filter((r) => r.time <= till).forEach((r) => pen.lineTo(...at(r)));
    pen.stroke();
  }
  const now = points.filter((r) => r.time <= world.time).pop();
  pen.fillStyle = BLACK;
  pen.font = "13px system-ui, sans-serif";
  pen.fillText(Math.round(most * 100) + " %", 0, 22);
  pen.fillText("0 %", 0, height - 18);
  pen.fillText("median error of estimates" + (now ? ": " + (now.median * 100).toFixed(0) + " %" : ""), left, height - 4);
}

// --- tables beside the picture

function row(name, cells) {
  const line = document.createElement("tr"), head = document.createElement("th");
  head.textContent = name;
  head.scope = "row";
  line.append(head, ...cells);
  return line;
}

function cell(text, kind, colour) {
  const made = document.createElement("td");
  made.textContent = text;
  if (kind) made.className = kind;
  if (colour) made.style.background = colour;
  return made;
}

function tabulate(world, table) {
  if (world.names.length > 9) return;
  const leader = world.names.map((name) => world.nodes.get(name)).filter((node) => node.up && node.state.role === "leader" && node.state.members)
    .sort((a, b) => b.state.term - a.state.term)[0];
  table.previousElementSibling.textContent = leader ? "Log of each server; the leader's configuration: " +
    leader.state.members.replace("&&", " and ").replace(" autoleave", "") : "";
  const least = Math.min(...world.names.map((name) => (world.nodes.get(name).state.log || [Infinity])[0]));
  table.replaceChildren(...world.names.flatMap((name) => {
    const { state } = world.nodes.get(name);
    if (state.log) {
      const [first, ...terms] = state.log;
      const cells = terms.map((term, i) => cell(term ?? "", first + i <= state.commit ? "committed" : "", TERMS[term % TERMS.length]));
      if (first === 1) return [row(name, cells)];
      const dropped = cell("1\u2013" + (first - 1), "plain");  // as wide as the same entries of other servers
      dropped.colSpan = first - least + (least > 1 ? 1 : 0);
      return [row(name, [dropped, ...cells])];
    }
    if (state.event_time != null)
      return [row(name, [cell("events " + state.event_time, "plain"), cell("queries " + state.query_time, "plain")])];
    return [];
  }));
}

// --- the player

// `events` are the records with a sentence; `position` of them have happened, and the last of
// these is explained.
let film, worlds, events, time = 0, position = 0, end = 1, playing = false, before = 0, shown = -1;

function open(index) {
  film = films[index];
  $("films").value = index;
  $("title").textContent = film.title;
  $("about").textContent = film.about + (film.source ? " Source: " + film.source + "." : "");
  document.title = film.title;
  worlds = film.stages.map((stage) => new World(stage));
  const ends = film.stages.flatMap((stage) => stage.records.map((r) => r.time));
  const begin = ends.reduce((a, b) => Math.min(a, b), Infinity);
  end = ends.reduce((a, b) => Math.max(a, b), 0);
  $("time").min = Math.min(begin, end);
  $("time").max = end;
  $("detail").hidden = !film.stages.some((stage) => stage.records.some((r) => r.type === "Told"));
  collect();
  $("speed").value = String(film.speed);
  $("stages").replaceChildren(...film.stages.map((stage, i) => {
    const box = document.createElement("section"), canvas = document.createElement("canvas");
    box.className = "stage";
    if (stage.title) {
      const head = document.createElement("h2");
      head.textContent = stage.title;
      box.append(head);
    }
    canvas.setAttribute("role", "img");
    box.append(canvas);
    if (worlds[i].curve.length) box.append(document.createElement("canvas"));
    box.append(document.createElement("p"), document.createElement("table"));
    box.lastChild.previousSibling.className = "caption";
    return box;
  }));
  legend();
  marks();
  time = Number($("time").min);
  shown = -1;
}

// A replay of a program steps through the program's own events, unless the protocols are requested.
function collect() {
  const all = $("detail").hidden || $("protocols").checked;
  const wanted = (r) => r.says != null && (all || r.type === "Told" || r.kind === "broken");
  events = film.stages.flatMap((stage, i) => stage.records.filter(wanted)
    .map((r) => ({ time: r.time, record: r, stage: i, says: (stage.title ? stage.title + ": " : "") + film.words[r.says] })));
  events.sort((a, b) => a.time - b.time);
  shown = -1;
}

function legend() {
  const types = new Set(worlds.flatMap((world) => world.flights.map((r) => r.type)));
  $("legend").replaceChildren(...[...types].sort().map((type) => {
    const item = document.createElement("li"), canvas = document.createElement("canvas");
    canvas.width = canvas.height = 36;
    const pen = canvas.getContext("2d");
    pen.scale(2, 2);
    mark(pen, 9, 9, 5, look(type));
    item.append(canvas, " " + type);
    return item;
  }), ...SIGNS.filter(([brings]) => worlds.some((world) => world.records.some(brings))).map(([, means]) => {
    const item = document.createElement("li");
    item.textContent = means;
    return item;
  }));
}

function marks() {
  const begin = Number($("time").min), found = [];
  for (const world of worlds) for (const r of world.records) {
    const sign = r.kind === "ended" ? "\u00d7" : r.kind === "broken" ? "\u26a0"
      : r.type === "RoleChanged" && r.role === "leader" ? "\u2605" : "";
    if (sign && found.length < 200) found.push([r.time, sign]);
  }
  $("marks").replaceChildren(...found.map(([at, sign]) => {
    const made = document.createElement("span");
    made.textContent = sign;
    made.style.left = (100 * (at - begin)) / (end - begin || 1) + "%";
    return made;
  }));
}

// Returns how many events have happened by a time.
function happened(at) {
  let low = 0, high = events.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (events[middle].time <= at) low = middle + 1; else high = middle;
  }
  return low;
}

function render() {
  const now = events[position - 1];
  worlds.forEach((world, i) => {
    world.at(time);
    const [canvas, curve] = $("stages").children[i].querySelectorAll("canvas");
    draw(world, canvas, !playing && now && now.stage === i ? now.record : null);
    if (curve) drawCurve(world, curve);
  });
  $("time").value = time;
  $("time").setAttribute("aria-valuetext", time.toFixed(3) + " seconds");
  $("clock").textContent = time.toFixed(3) + " s of " + end.toFixed(3);
  if (position !== shown) describe(position);
  shown = position;
}

function describe(count) {
  worlds.forEach((world, i) => tabulate(world, $("stages").children[i].querySelector("table")));
  const now = events[count - 1];
  $("says").textContent = now ? now.says : "Nothing has happened yet.";
  $("stages").querySelectorAll("canvas[role]").forEach((canvas) => canvas.setAttribute("aria-label", $("says").textContent));
  $("recent").replaceChildren(...events.slice(Math.max(0, count - 8), Math.max(0, count - 1)).reverse().map((event) => {
    const item = document.createElement("li"), button = document.createElement("button");
    button.textContent = event.time.toFixed(3) + "  " + event.says;
    button.title = event.says;
    button.onclick = () => go(event.time, false, events.indexOf(event) + 1);
    item.append(button);
    return item;
  }));
  const broken = worlds.map((world) => world.broken).find(Boolean);
  $("broken").hidden = !broken;
  if (broken) $("broken").textContent = "\u26a0 Invariant broken: " + broken.why;
}

// Shows a moment, and explains its last event, or the event `number` if that is given.
function go(at, keep, number) {
  if (!keep) play(false);
  time = Math.min(end, Math.max(Number($("time").min), at));
  position = number || happened(time);
  render();
  if (!keep) link();
}

function step(direction) {
  const between = position > 0 && events[position - 1].time < time;  // then a step back leads to the last event
  const next = direction > 0 ? position + 1 : between ? position : position - 1;
  if (next > events.length) go(end);
  else if (next > 0) go(events[next - 1].time, false, next);
}

function play(on) {
  if (on && time >= end) time = Number($("time").min);
  playing = on;
  before = performance.now();
  $("play").textContent = on ? "Pause" : "Play";
  if (on) requestAnimationFrame(frame); else link();
}

function frame(now) {
  if (!playing) return;
  const speed = Number($("speed").value);
  if (!still) {
    go(time + ((now - before) / 1000) * speed, true);
    before = now;
  } else if (now - before > 700 / speed) {
    const next = events[happened(time)];
    go(next ? next.time : end, true);
    before = now;
  }
  if (time >= end) toggle(); else requestAnimationFrame(frame);
}

function toggle() {
  play(!playing);
  render();
}

function link() {
  const hash = new URLSearchParams({ scenario: film.name, seed: film.seed, t: time.toFixed(3) });
  if (film.nodes) hash.set("nodes", film.nodes);
  $("link").href = "#" + hash;
  history.replaceState(null, "", "#" + hash);
}

function follow() {
  const asked = new URLSearchParams(location.hash.slice(1)), name = asked.get("scenario"), seed = asked.get("seed");
  const nodes = asked.get("nodes");
  const index = films.findIndex((film) => film.name === name && String(film.seed) === (seed ?? String(film.seed)) &&
    String(film.nodes) === (nodes ?? String(film.nodes)));
  if (name && index < 0) {
    $("about").textContent = "This page does not contain that run. To generate it: shoal visualise " + name + " --seed " + (seed ?? 1) +
      (nodes ? " --nodes " + nodes : "");
    position = happened(time);
    return render();
  }
  if (index >= 0 && films[index] !== film) open(index);
  const broken = worlds.flatMap((world) => world.records.filter((r) => r.kind === "broken"))[0];
  return go(asked.has("t") ? Number(asked.get("t")) || 0 : broken ? broken.time : time);
}

films.forEach((film, i) => $("films").add(new Option(film.title + " (seed " + film.seed + ")", i)));
$("choice").hidden = films.length < 2;
$("films").onchange = () => { play(false); open(Number($("films").value)); go(time); };
$("protocols").onchange = () => { collect(); go(time); };
$("play").onclick = toggle;
$("back").onclick = () => step(-1);
$("on").onclick = () => step(1);
$("time").oninput = () => go(Number($("time").value));
addEventListener("hashchange", follow);
addEventListener("resize", render);
addEventListener("keydown", (event) => {
  const keys = {
    " ": toggle, ArrowRight: () => step(1), ArrowLeft: () => step(-1),
    Home: () => go(Number($("time").min)), End: () => go(end),
  };
  const on = event.target.tagName;
  if (!(event.key in keys) || on === "SELECT" || event.ctrlKey || event.altKey || event.metaKey) return;
  if (event.key === " " && (on === "BUTTON" || on === "A" || event.target.type === "checkbox")) return;
  event.preventDefault();
  keys[event.key]();
});
open(0);
follow();
