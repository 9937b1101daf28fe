// The overview's table of applications. Rows are added as the user scrolls toward them.

import { linkTo } from "../shared/address.js";
import { applicationSeverities } from "../shared/alerts.js";
import { valueIn } from "../shared/api.js";
import { create, required } from "../shared/dom.js";
import { KeyedChildren, setText } from "../shared/elements.js";
import { count, plural, shortened } from "../shared/format.js";
import { Strip, registered } from "../shared/marks.js";
import { withPending } from "../shared/pending.js";

/**
 * @typedef {import("../shared/alerts.js").Health} Health
 * @typedef {import("../shared/history.js").NodeState} NodeState
 *
 * @typedef {object} Application
 * @property {string} name
 * @property {number} total
 * @property {Record<string, number>} counts
 * @property {Record<string, number[]>} zones Healthy and registered instances.
 * @property {[string, number][]} versions
 * @property {number} more_versions
 *
 * @typedef {object} Overview The response of `GET /api/applications`.
 * @property {number} view_index
 * @property {Health} health
 * @property {number} instances
 * @property {number} lane_instances
 * @property {string[]} zones
 * @property {Application[]} applications
 * @property {number} more_applications
 *
 * @typedef {{zones: string[], hasVersions: boolean}} Columns
 */

const ROWS_PER_BATCH = 60;
const MAX_ZONE_COLUMNS = 7;
/** With too many zones, one below this fraction of the largest gets no column. */
const MIN_ZONE_SHARE = 0.1;
const OTHER_ZONES = "";
const MAX_HEADING_LENGTH = 16;

export class ApplicationTable {
  #rows = new KeyedChildren(required("applications-rows"), () => new ApplicationRow(), { isOneStop: true });
  #endObserver = new IntersectionObserver((entries) => {
    if (!entries.some((entry) => entry.isIntersecting)) return;
    this.#rowLimit += ROWS_PER_BATCH;
    this.#drawRows();
  }, { rootMargin: "600px" });

  #rowLimit = ROWS_PER_BATCH;
  /** @type {Overview | null} */
  #overview = null;
  /** @type {Columns | null} */
  #columns = null;
  /** @type {NodeState | null} */
  #node = null;
  /** @type {string[]} One for each application. */
  severities = [];

  /** @type {(overview: Overview, health: Health, node: NodeState | null) => void} */
  show(overview, health, node) {
    this.#node = node;
    if (overview !== this.#overview) this.#drawHeading(overview);
    this.#overview = overview;
    this.severities = applicationSeverities(overview.applications, health);
    this.#drawRows();
  }

  /** @param {Overview} overview */
  #drawHeading(overview) {
    const { applications, lane_instances: inLanes } = overview;
    setText(required("applications-summary"), applications.some(({ counts, total }) => counts.up < total) ? "Least healthy first" : "");
    required("lane-instances").hidden = inLanes === 0;
    setText(required("lane-instances"), `${plural(inLanes, "instance", "instances")} in lanes not shown`);
    required("applications").hidden = applications.length === 0 && inLanes === 0;
    const columns = { zones: zoneColumns(overview), hasVersions: applications.some(({ versions }) => versions.length > 0) };
    if (JSON.stringify(columns) === JSON.stringify(this.#columns)) return;
    this.#columns = columns;
    required("applications-head").replaceChildren(
      heading("Application", {}),
      heading("Healthy", { className: "num" }),
      heading(create("span", { className: "hidden" }, "States"), { className: "s" }),
      ...columns.zones.map((zone) => heading(shortened(zone || "Other", MAX_HEADING_LENGTH), { className: "num z", title: zone || "Other zones, or no zone", "aria-label": zone || "Other" })),
      heading("Versions", { className: "v", hidden: !columns.hasVersions }));
  }

  #drawRows() {
    if (this.#overview === null) return;
    const { applications, more_applications: more } = this.#overview;
    const isComplete = this.#rowLimit >= applications.length;
    setText(required("more-applications"), more > 0 && isComplete ? `and ${count(more)} more` : "");
    this.#rows.show(applications.slice(0, this.#rowLimit).map((application, index) => {
      const counts = withPending(application.counts, this.#node, application.name);
      return [application.name, { application: { ...application, counts }, severity: this.severities[index], columns: this.#columns }];
    }));
    // An observer reports only changes, and on a tall screen the end may still be visible.
    this.#endObserver.disconnect();
    if (!isComplete) this.#endObserver.observe(required("applications-end"));
  }
}

/** @type {(label: string | Node, properties: object) => HTMLElement} */
const heading = (label, properties) => create("th", { scope: "col", ...properties }, label);

/** @param {Overview} overview */
function zoneColumns({ zones, applications }) {
  const sizes = new Map(zones.map((zone) => [zone, 0]));
  let unassigned = 0;
  for (const application of applications) {
    unassigned += registered(application.counts);
    for (const [zone, [, size]] of Object.entries(application.zones)) {
      sizes.set(zone, (sizes.get(zone) ?? 0) + size);
      unassigned -= size;
    }
  }
  const largest = [...sizes].filter(([, size]) => size > 0).sort(([, left], [, right]) => right - left);
  const allFit = largest.length + (unassigned > 0 ? 1 : 0) <= MAX_ZONE_COLUMNS;
  const selected = allFit ? largest : largest.slice(0, MAX_ZONE_COLUMNS - 1).filter(([, size]) => size >= largest[0][1] * MIN_ZONE_SHARE);
  const names = selected.map(([zone]) => zone).sort();
  return names.length > 0 && (!allFit || unassigned > 0) ? [...names, OTHER_ZONES] : names;
}

class ApplicationRow {
  #link = create("a", { data: { stop: "" } });
  #healthy = create("td", { className: "num up" });
  #strip = new Strip();
  #versions = create("td", { className: "v" });
  /** @type {HTMLElement[]} */
  #zoneCells = [];
  #signature = "";
  element = create("tr", {}, create("th", { scope: "row" }, this.#link), this.#healthy, create("td", { className: "s" }, this.#strip.element), this.#versions);

  /** @param {{application: Application, severity: string, columns: Columns}} row */
  show(row) {
    const signature = JSON.stringify(row);
    if (signature === this.#signature) return;
    this.#signature = signature;
    const { name, total, counts, versions, more_versions: more } = row.application;
    this.element.dataset.severity = row.severity;
    setText(this.#link, name);
    this.#link.href = linkTo({ app: name });
    setText(this.#healthy, `${count(counts.up)}/${count(total)}`);
    this.#healthy.classList.toggle("short", counts.up < total);
    this.#strip.show(counts, total);
    this.#showZones(row.application, row.columns.zones);
    const named = versions.map(([version, size]) => (versions.length > 1 ? `${version} ×${count(size)}` : version));
    this.#versions.hidden = !row.columns.hasVersions;
    this.#versions.title = `${named.join(", ")}${more > 0 ? ` and ${count(more)} more` : ""}`;
    setText(this.#versions, this.#versions.title);
  }

  /** @type {(application: Application, columns: string[]) => void} */
  #showZones({ name: app, zones, counts }, columns) {
    if (this.#zoneCells.length !== columns.length) {
      for (const cell of this.#zoneCells) cell.remove();
      this.#zoneCells = columns.map(() => create("td", { className: "num z" }));
      this.#versions.before(...this.#zoneCells);
    }
    let remaining = [counts.up, registered(counts)];
    for (const [index, zone] of columns.entries()) {
      const [up, total] = zone === OTHER_ZONES ? remaining : (valueIn(zones, zone) ?? [0, 0]);
      remaining = [remaining[0] - up, remaining[1] - total];
      const cell = this.#zoneCells[index];
      const text = total === 0 ? "–" : `${count(up)}/${count(total)}`;
      if (cell.textContent !== text) cell.replaceChildren(up < total ? create("a", { className: "short" }, text) : text);
      cell.firstElementChild?.setAttribute("href", linkTo(zone === OTHER_ZONES ? { app } : { app, zone }));
    }
  }
}
