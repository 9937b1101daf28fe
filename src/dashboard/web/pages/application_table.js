// The overview's table of applications, with its filter, sortable columns and pager.

import { linkTo } from "../shared/address.js";
import { applicationSeverities } from "../shared/alerts.js";
import { valueIn } from "../shared/api.js";
import { create, required } from "../shared/dom.js";
import { KeyedChildren, announce, setText } from "../shared/elements.js";
import { count, plural, shortened } from "../shared/format.js";
import { Strip, registered } from "../shared/marks.js";
import { withPending } from "../shared/pending.js";
import { ZONE_SORT_PREFIX, parseQuery, selectRows, sortedByName, urlParameters } from "./application_query.js";

/**
 * @typedef {import("../shared/alerts.js").Health} Health
 * @typedef {import("../shared/history.js").NodeState} NodeState
 * @typedef {import("./application_query.js").Query} Query
 *
 * @typedef {object} Application
 * @property {string} name
 * @property {number} total
 * @property {Record<string, number>} counts
 * @property {Record<string, number[]>} zones Healthy and total instances.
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

const PAGE_SIZE = 25;
const MAX_ZONE_COLUMNS = 7;
/** With too many zones, one below this fraction of the largest gets no column. */
const MIN_ZONE_SHARE = 0.1;
const OTHER_ZONES = "";
const MAX_HEADING_LENGTH = 16;

export class ApplicationTable {
  #rows = new KeyedChildren(required("applications-rows"), () => new ApplicationRow(), { isOneStop: true });
  #filter = /** @type {HTMLInputElement} */ (required("applications-filter"));
  #onChange;

  #query = parseQuery({});
  /** The page on screen, which is the last one if the query's page does not exist. */
  #page = 1;
  /** @type {Overview | null} */
  #overview = null;
  /** @type {Application[]} */
  #sortedByName = [];
  /** @type {Columns | null} */
  #columns = null;
  /** @type {NodeState | null} */
  #node = null;
  /** @type {import("./application_query.js").Row[]} All applications, whatever the query. */
  rows = [];

  /** @param {(options: {isStep: boolean}) => void} onChange Called when the user changes a URL parameter. */
  constructor(onChange) {
    this.#onChange = onChange;
    this.#filter.addEventListener("input", () => this.#change({ q: this.#filter.value, page: 1 }));
    required("previous-page").addEventListener("click", () => this.#turnPage(-1));
    required("next-page").addEventListener("click", () => this.#turnPage(1));
  }

  /** @param {Record<string, string>} parameters */
  open(parameters) {
    this.#query = parseQuery(parameters);
    this.#filter.value = this.#query.q;
  }

  urlParameters() {
    return urlParameters(this.#query);
  }

  /** @type {(overview: Overview, health: Health, node: NodeState | null) => void} */
  show(overview, health, node) {
    this.#node = node;
    if (overview !== this.#overview) {
      this.#sortedByName = sortedByName(overview.applications);
      this.#drawHeading(overview);
    }
    this.#overview = overview;
    const severities = applicationSeverities(this.#sortedByName, health);
    this.rows = this.#sortedByName.map((application, index) => ({ application, severity: severities[index] }));
    this.#drawRows();
  }

  /** @param {Partial<Query>} changes */
  #change(changes, { isStep = false } = {}) {
    this.#query = { ...this.#query, ...changes };
    this.#onChange({ isStep });
    this.#drawRows();
    announce(required("applications-summary").textContent);
  }

  /** @param {number} step */
  #turnPage(step) {
    this.#change({ page: this.#page + step }, { isStep: true });
    // The pager moves with the length of the page, and the button may now be disabled.
    required("applications-title").focus();
  }

  /** @param {Overview} overview */
  #drawHeading(overview) {
    const { applications, lane_instances: inLanes } = overview;
    required("lane-instances").hidden = inLanes === 0;
    setText(required("lane-instances"), `${plural(inLanes, "instance", "instances")} in lanes not shown`);
    required("applications").hidden = applications.length === 0 && inLanes === 0;
    const columns = { zones: zoneColumns(overview), hasVersions: applications.some(({ versions }) => versions.length > 0) };
    if (JSON.stringify(columns) === JSON.stringify(this.#columns)) return;
    this.#columns = columns;
    required("applications-head").replaceChildren(
      this.#header("Application", "name", {}),
      this.#header("Healthy", "healthy", { className: "num" }),
      this.#header("Status", "status", { className: "s" }),
      ...columns.zones.map((zone) => this.#zoneHeader(zone)),
      this.#header("Versions", "versions", { className: "v", hidden: !columns.hasVersions }));
  }

  /** @param {string} zone */
  #zoneHeader(zone) {
    if (zone === OTHER_ZONES) return create("th", { scope: "col", className: "num z", title: "Other zones, or no zone" }, "Other");
    return this.#header(shortened(zone, MAX_HEADING_LENGTH), ZONE_SORT_PREFIX + zone, { className: "num z", title: zone, "aria-label": zone });
  }

  /** @type {(label: string, sort: string, properties: object) => HTMLElement} */
  #header(label, sort, properties) {
    const button = create("button", { type: "button" }, label);
    const header = create("th", { scope: "col", data: { sort }, ...properties }, button);
    button.addEventListener("click", () => this.#change({ sort, order: header.getAttribute("aria-sort") === "ascending" ? "desc" : "asc", page: 1 }));
    return header;
  }

  #drawRows() {
    if (this.#overview === null) return;
    const { sort, order, page } = this.#query;
    const direction = order === "desc" ? "descending" : "ascending";
    for (const header of required("applications-head").querySelectorAll("th")) {
      if (header.dataset.sort === sort) header.setAttribute("aria-sort", direction);
      else header.removeAttribute("aria-sort");
    }
    const matching = selectRows(this.rows, this.#query);
    const pages = Math.max(1, Math.ceil(matching.length / PAGE_SIZE));
    this.#page = Math.min(page, pages);
    const offset = (this.#page - 1) * PAGE_SIZE;
    const visible = matching.slice(offset, offset + PAGE_SIZE);
    this.#rows.show(visible.map(({ application, severity }) => {
      const counts = withPending(application.counts, this.#node, application.name);
      return [application.name, { application: { ...application, counts }, severity, columns: this.#columns }];
    }));

    let summary = "";
    if (pages > 1) summary = `${count(offset + 1)}–${count(offset + visible.length)} of ${count(matching.length)}`;
    else if (matching.length < this.rows.length) summary = plural(matching.length, "match", "matches");
    setText(required("applications-summary"), summary);
    required("pager").hidden = pages === 1;
    setText(required("page-number"), `Page ${this.#page} of ${pages}`);
    required("previous-page").toggleAttribute("disabled", this.#page === 1);
    required("next-page").toggleAttribute("disabled", this.#page === pages);
    const more = this.#overview.more_applications;
    setText(required("more-applications"), more > 0 && this.#page === pages ? `and ${count(more)} more that only the instance search finds` : "");
  }
}

/** @param {Overview} overview */
function zoneColumns({ zones, applications }) {
  const sizes = new Map(zones.map((zone) => [zone, 0]));
  let hasUnassigned = false;
  for (const application of applications) {
    let assignedUp = 0;
    let assigned = 0;
    for (const [zone, [up, size]] of Object.entries(application.zones)) {
      sizes.set(zone, (sizes.get(zone) ?? 0) + size);
      assignedUp += up;
      assigned += size;
    }
    hasUnassigned ||= assignedUp < application.counts.up || assigned < registered(application.counts);
  }
  const largest = [...sizes].filter(([, size]) => size > 0).sort(([, left], [, right]) => right - left);
  const allFit = largest.length + (hasUnassigned ? 1 : 0) <= MAX_ZONE_COLUMNS;
  const selected = allFit ? largest : largest.slice(0, MAX_ZONE_COLUMNS - 1).filter(([, size]) => size >= largest[0][1] * MIN_ZONE_SHARE);
  const names = selected.map(([zone]) => zone).sort();
  return names.length > 0 && (!allFit || hasUnassigned) ? [...names, OTHER_ZONES] : names;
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
    this.#versions.classList.toggle("mixed", versions.length > 1);
    this.#versions.hidden = !row.columns.hasVersions;
    this.#versions.title = `${named.join(", ")}${more > 0 ? ` and ${count(more)} more` : ""}`;
    setText(this.#versions, this.#versions.title);
  }

  /** @type {(application: Application, columns: string[]) => void} */
  #showZones({ name: app, zones, counts, total: expected }, columns) {
    if (this.#zoneCells.length !== columns.length) {
      for (const cell of this.#zoneCells) cell.remove();
      this.#zoneCells = columns.map(() => create("td", { className: "num z" }));
      this.#versions.before(...this.#zoneCells);
    }
    let remaining = [counts.up, expected];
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
