// The tiles at the top: the instances by status, and the rates of the last two minutes.

import { KeyedChildren, byId, element, setText, svg } from "../shared/elements.js";
import { count, plural, rate } from "../shared/format.js";
import { STANDINGS } from "../shared/marks.js";
import { withPending } from "../shared/pending.js";

const POINTS = 120;
const WIDTH = 240;
const HEIGHT = 40;
/** An older value is not shown as the present one. */
const FRESH = 5;

const PLOTS = [
  { name: "renewals", title: "Heartbeats", unit: "/s" },
  { name: "registrations", title: "Registrations", unit: "/s" },
  { name: "reads", title: "Reads (this node)", unit: "/s" },
  { name: "expirations", title: "Expirations", unit: "/s", isTrouble: true },
  { name: "commit_ms", title: "Mean commit latency", unit: " ms" },
];

let series = [];
const drawn = new Map();
let instances;

export function begin(rates) {
  series = rates.slice(-POINTS);
}

export function add(rates) {
  series.push(rates);
  series = series.slice(-POINTS);
}

/** The number of instances with each status. */
export function showInstances(state) {
  build();
  setText(instances.number, count(state.instances));
  setText(instances.note, `in ${plural(state.applications, "application", "applications")}`);
  const counts = withPending(state.health.instances, state);
  const shares = STANDINGS.filter(([, , name]) => counts[name] > 0);
  const label = shares.map(([, word, name]) => `${count(counts[name])} ${word.toLowerCase()}`).join(", ");
  instances.bar.setAttribute("aria-label", label);
  instances.bar.title = label;
  instances.shares.show(shares.map(([status, , name]) => [status, counts[name]]));
}

/** The part of a bar for one status. */
function share(status) {
  const part = element("span", { data: { status } });
  return { element: part, show: (number) => { part.style.flexGrow = number; } };
}

function build() {
  if (drawn.size > 0) return;
  const number = element("span", { className: "number" });
  const note = element("span", { className: "note" });
  const bar = element("div", { className: "shares", role: "img" });
  instances = { number, note, bar, shares: new KeyedChildren(bar, share) };
  const tile = (title, value, plot) =>
    element("div", { className: "tile" }, element("h3", {}, title), element("p", { className: "figure" }, ...value), plot);
  const tiles = PLOTS.map(({ name, title, unit, isTrouble }) => {
    const line = svg("path", { class: "line" });
    const area = svg("path", { class: "area" });
    const attributes = { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img" };
    const plot = svg("svg", attributes, area, line);
    if (isTrouble) plot.classList.add("trouble");
    const number = element("span", { className: "number" }, "–");
    const peak = element("span", { className: "note" });
    drawn.set(name, { line, area, plot, number, peak });
    return tile(title, [number, element("span", { className: "unit" }, unit), peak], plot);
  });
  byId("tiles").replaceChildren(tile("Instances", [number, note], bar), ...tiles);
}

export function draw() {
  build();
  for (const { name, title, unit } of PLOTS) {
    const values = series.map((rates) => rates[name]);
    const known = values.filter((value) => value !== null);
    const { line, area, plot, number, peak } = drawn.get(name);
    // A value is missing while nothing is committed.
    const last = values.slice(-FRESH).findLast((value) => value !== null);
    const most = Math.max(0, ...known);
    setText(number, last === undefined ? "–" : rate(last));
    setText(peak, most > 0 ? `peak ${rate(most)}` : "");
    const path = curve(values, most);
    line.setAttribute("d", path.line);
    area.setAttribute("d", path.area);
    plot.setAttribute("aria-label", `${title}: ${rate(last ?? 0)}${unit}, peak ${rate(most)}${unit} in the last two minutes`);
  }
}

/**
 * A line over time with the newest value at the right edge. Values may be missing for a few seconds, in which the line is
 * level; then it has a gap.
 */
function curve(values, most) {
  const step = WIDTH / (POINTS - 1);
  const left = WIDTH - step * (values.length - 1);
  const parts = [];
  let level = null;
  let missing = 0;
  for (const [place, value] of values.entries()) {
    missing = value === null ? missing + 1 : 0;
    if (missing >= FRESH) level = null;
    if (value !== null && level === null) parts.push([]);
    level = value ?? level;
    if (level === null) continue;
    const y = HEIGHT - 2 - (most > 0 ? (level / most) * (HEIGHT - 6) : 0);
    parts.at(-1).push([(left + place * step).toFixed(1), y.toFixed(1)]);
  }
  const line = (points) => points.map((point) => point.join(" ")).join("L");
  const area = (points) => `M${points[0][0]} ${HEIGHT}L${line(points)}L${points.at(-1)[0]} ${HEIGHT}Z`;
  return { line: parts.map((points) => `M${line(points)}`).join(""), area: parts.map(area).join("") };
}
