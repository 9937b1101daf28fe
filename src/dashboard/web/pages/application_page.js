// An application's page: its status, the timeline, and tabs. The Instances tab is the list of instances.js.

import { linkTo, linkToInstance } from "../shared/address.js";
import { AlertList, applicationSeverities, showSeverity } from "../shared/alerts.js";
import { Question } from "../shared/api.js";
import { create, required } from "../shared/dom.js";
import { KeyedChildren, setText } from "../shared/elements.js";
import { FailureLine } from "../shared/failure.js";
import { count, momentNear, plural, shortId, span } from "../shared/format.js";
import { linksFor, toolLinks } from "../shared/links.js";
import { registered } from "../shared/marks.js";
import * as selection from "../shared/selection.js";
import { TimelinePanel } from "./timeline_panel.js";

/**
 * @typedef {import("../shared/alerts.js").Health} Health
 * @typedef {import("../shared/history.js").NodeState} NodeState
 * @typedef {(Node | string)[]} Content
 * @typedef {{version: string | null, zone: string | null, up: number, total: number}} Cell
 * @typedef {{name: string, applications: {name: string, registered_as: string, up: number, instances: number}[]}} Lane
 * @typedef {{name: string, reads_everything: boolean, interval_ms: number | null, read_ms_ago: number}} Client
 *
 * @typedef {object} Detail The response of `GET /api/applications/{app}`.
 * @property {number} now_ms
 * @property {Record<string, number>} counts
 * @property {number} total
 * @property {{id: string, at_ms: number}[]} gone
 * @property {Cell[]} cells
 * @property {number} more_cells
 * @property {{by: keyof typeof LOOKUP_LABELS, name: string, called: number, others: string[], has_more_others: boolean}[]} served
 * @property {number} more_served
 * @property {{text: string, ids: string[], more_ids: number}[]} findings
 * @property {{name: string, values: [string | null, number][], more_values: number}[]} metadata
 * @property {number} more_metadata
 */

const TABS = ["instances", "events", "clients", "metadata"];
const LOOKUP_LABELS = { application: "by name", vip: "by VIP", secure_vip: "by secure VIP" };
const MAX_LISTED_NAMES = 3;
const MAX_LISTED_CLIENTS = 200;

export class ApplicationPage {
  #failureLine = new FailureLine();
  #detailRequest = new Question(this.#receiveDetail.bind(this), (/** @type {object | null} */ failure) => this.#failureLine.show(failure, this.#detail !== null));
  /** The node's state has only the first alerts, and none that a wider outage inhibits. */
  #alertsRequest = new Question(this.#receiveAlerts.bind(this), () => {});
  #lanesRequest = new Question(this.#showLanes.bind(this), () => {});
  #clientsRequest = new Question(this.#showClients.bind(this), (/** @type {{text: string} | null} */ failure) => {
    if (failure !== null) setText(required("application-readers"), `Request failed: ${failure.text}`);
  });
  #alerts = new AlertList(required("application-alerts"));
  #tools = toolLinks(required("application-links"));
  #lanes = new ContentList("lanes", "li");
  #lookups = new ContentList("served", "li");
  #warnings = new ContentList("findings", "li");
  #metadata = new ContentList("compared", "li");
  #matrix = new ContentList("matrix", "tr");
  #clients = new ContentList("application-clients", "tr");
  #timeline;

  /** Empty while no application is open. */
  app = "";
  tab = TABS[0];
  /** @type {Detail | null} */
  #detail = null;
  /** @type {Health | null} */
  #health = null;
  /** @type {NodeState | null} */
  #node = null;
  #requestedIndex = -1;
  #onChange;
  #getOverview;

  /**
   * @param {(options: {isStep: boolean}) => void} onChange Called when the user changes a URL parameter.
   * @param {() => import("./application_table.js").Overview | null} getOverview
   */
  constructor(onChange, getOverview) {
    this.#getOverview = getOverview;
    this.#onChange = onChange;
    this.#timeline = new TimelinePanel(onChange, () => this.#showTab("events"));
    required("application-alerts").before(this.#failureLine.element);
    for (const [index, name] of TABS.entries()) {
      required(`tab-${name}`).addEventListener("click", () => this.#selectTab(name));
      required(`tab-${name}`).addEventListener("keydown", (event) => {
        const target = { ArrowLeft: index - 1, ArrowRight: index + 1, Home: 0, End: -1 }[event.key];
        if (target === undefined || event.altKey || event.metaKey) return;
        event.preventDefault();
        this.#selectTab(TABS[(target + TABS.length) % TABS.length]);
        required(`tab-${this.tab}`).focus();
      });
    }
  }

  /** A link to a time range is a link to its events. */
  get #defaultTab() {
    return "since" in this.#timeline.urlParameters() ? "events" : TABS[0];
  }

  urlParameters() {
    return { ...(this.tab !== this.#defaultTab && { tab: this.tab }), ...this.#timeline.urlParameters() };
  }

  /**
   * @param {string} app Empty leaves only the list of instances.
   * @param {Record<string, string>} parameters From the URL, so possibly invalid.
   */
  open(app, parameters) {
    if (app !== this.app) this.#reset(app);
    this.#timeline.open(app, parameters);
    this.#showTab(app !== "" && TABS.includes(parameters.tab) ? parameters.tab : this.#defaultTab);
  }

  /** @param {NodeState} state */
  tick(state) {
    this.#node = state;
    if (this.app === "") return;
    this.#timeline.tick(state);
    this.#drawStatus();
    this.#drawMatrix(this.#detail?.cells ?? []);
    if (this.#detailRequest.isDue(this.#requestedIndex !== state.view_index)) this.#refresh();
    if (this.#clientsRequest.isDue(false)) this.#refreshClients();
  }

  /** @param {string} app */
  #reset(app) {
    this.app = app;
    this.#detail = null;
    this.#health = null;
    for (const request of [this.#detailRequest, this.#alertsRequest, this.#lanesRequest, this.#clientsRequest]) request.forget();
    for (const id of ["application", "application-tabs"]) required(id).hidden = app === "";
    for (const id of ["application-summary", "application-readers"]) setText(required(id), "");
    required("instances").role = app === "" ? null : "tabpanel";
    setText(required("application-title"), app);
    this.#clients.show([]);
    this.#showLanes({ lanes: [] });
    this.#drawDetail();
    if (app !== "") this.#refresh();
  }

  /** @param {string} tab */
  #selectTab(tab) {
    this.#showTab(tab);
    this.#onChange({ isStep: false });
  }

  /** @param {string} tab */
  #showTab(tab) {
    this.tab = tab;
    for (const name of TABS) {
      const button = required(`tab-${name}`);
      button.setAttribute("aria-selected", `${name === tab}`);
      button.tabIndex = name === tab ? 0 : -1;
      required(button.getAttribute("aria-controls") ?? "").hidden = name !== tab;
    }
    this.#refreshClients();
  }

  #refresh() {
    this.#requestedIndex = this.#node?.view_index ?? -1;
    this.#detailRequest.ask(`api/applications/${encodeURIComponent(this.app)}`, { mayBeMissing: true });
    this.#alertsRequest.ask(`api/alerts?${new URLSearchParams({ app: this.app })}`);
    this.#lanesRequest.ask("api/lanes");
  }

  /** This request queries every node, so only its tab sends it. */
  #refreshClients() {
    if (this.tab === "clients") this.#clientsRequest.ask(`api/readers?${new URLSearchParams({ callers_of: this.app })}`);
  }

  /** @param {Detail | {error: string}} response */
  #receiveDetail(response) {
    this.#detail = "error" in response ? null : response;
    setText(required("application-summary"), this.#detail ? summarize(this.#detail) : "No instances registered");
    this.#drawDetail();
  }

  /** @param {Health} health */
  #receiveAlerts(health) {
    this.#health = health;
    this.#drawStatus();
  }

  #drawStatus() {
    const { alerts = [], more = 0, now_ms: now = 0 } = this.#health ?? {};
    this.#alerts.show(alerts, this.#node?.now_ms ?? now);
    setText(required("more-application-alerts"), andMore(more));
    this.#tools.show(linksFor({ app: this.app }));
    const shared = this.#node?.health.alerts.filter(({ labels }) => labels.application === undefined) ?? [];
    const [severity = ""] = this.#detail && this.#health
      ? applicationSeverities([{ ...this.#detail, name: this.app.toUpperCase() }], { ...this.#health, alerts: [...alerts, ...shared] })
      : [];
    showSeverity(required("application-severity"), severity || null);
    required("matrix-part").dataset.severity = severity;
  }

  #drawDetail() {
    const { app } = this;
    const detail = this.#detail;
    const { cells = [], served = [], findings = [], metadata = [] } = detail ?? {};
    this.#drawStatus();
    this.#drawMatrix(cells);
    this.#lookups.show(served.map(({ by, name, called, others, has_more_others: hasMore }) => {
      const names = `${others.slice(0, MAX_LISTED_NAMES).join(", ")}${hasMore ? " and others" : andMore(others.length - MAX_LISTED_NAMES)}`;
      return [create("b", {}, name), ` ${LOOKUP_LABELS[by]}: ${called === 0 ? "none" : count(called)}${names && `, including instances of ${names}`}`];
    }));
    this.#warnings.show(findings.map(({ text, ids, more_ids: more }) => {
      const links = ids.slice(0, MAX_LISTED_NAMES).map((id) => create("a", { href: linkToInstance(app, id), data: { instance: JSON.stringify([app, id]) } }, id));
      return [`${text} `, ...withCommas(links), andMore(ids.length + more - links.length)];
    }));
    this.#metadata.show(metadata.map(({ name, values, more_values: more }) => {
      const filter = name === "version" || name === "zone" ? name : `meta.${name}`;
      const links = values.map(([value, size]) => (value === null ? `none ×${count(size)}` : create("a", { href: linkTo({ app, [filter]: value }) }, `${value} ×${count(size)}`)));
      return [create("b", {}, name), " ", ...withCommas(links), andMore(more)];
    }));
    setText(required("more-cells"), andMore(detail?.more_cells));
    setText(required("more-served"), andMore(detail?.more_served));
    setText(required("more-metadata"), metadata.length === 0 ? "No differences." : andMore(detail?.more_metadata));
  }

  /** @param {Cell[]} cells */
  #drawMatrix(cells) {
    const expired = this.#expiredByZone();
    const zones = distinct([...cells.map(({ zone }) => zone), ...expired.keys()]);
    const versions = distinct(cells.map(({ version }) => version)).reverse();
    required("matrix-part").hidden = cells.length === 0;
    const headings = ["Version", ...zones].map((name) => create("th", { scope: "col" }, name ?? "no zone"));
    const rows = versions.map((version) => [
      create("th", { scope: "row" }, version ?? "none"),
      ...zones.map((zone) => create("td", {}, this.#matrixButton(cells.find((cell) => cell.zone === zone && cell.version === version)))),
    ]);
    if (expired.size > 0) {
      const counts = zones.map((zone) => create("td", {}, expired.has(zone) ? create("span", { className: "expired" }, `0/${count(expired.get(zone))}`) : "–"));
      rows.push([create("th", { scope: "row" }, "Expired"), ...counts]);
    }
    this.#matrix.show([headings, ...rows]);
  }

  /** Expired instances that nothing has replaced have no version, so only the overview's zone totals include them. */
  #expiredByZone() {
    /** @type {Map<string | null, number>} */
    const expired = new Map();
    const detail = this.#detail;
    if (detail === null || detail.more_cells > 0 || detail.total === registered(detail.counts)) return expired;
    const row = this.#getOverview()?.applications.find(({ name }) => name === this.app.toUpperCase());
    for (const [zone, [, total]] of Object.entries(row?.zones ?? {})) {
      const present = detail.cells.filter((cell) => cell.zone === zone).reduce((sum, cell) => sum + cell.total, 0);
      if (total > present) expired.set(zone, total - present);
    }
    return expired;
  }

  /** @param {Cell | undefined} cell */
  #matrixButton(cell) {
    if (!cell) return "–";
    const { version, zone, up, total } = cell;
    const text = `${count(up)}/${count(total)}`;
    const title = `Select version ${version ?? "none"} in ${zone ?? "no zone"}: ${text} healthy`;
    const button = create("button", { type: "button", className: up < total ? "cell short" : "cell", title, "aria-label": title }, text);
    button.addEventListener("click", () => {
      this.#selectTab("instances");
      selection.selectMatching({ app: this.app, zone: zone ?? "", version: version ?? "" });
    });
    return button;
  }

  /**
   * On the page of a lane, this links back to the baseline.
   * @param {{lanes: Lane[]}} response
   */
  #showLanes({ lanes }) {
    const items = lanes.flatMap((lane) => lane.applications
      .filter(({ name, registered_as: app }) => [name, app].includes(this.app.toUpperCase()))
      .map(({ name, registered_as: app, up, instances }) =>
        [create("a", { href: linkTo({ app }) }, lane.name), " of ", create("a", { href: linkTo({ app: name }) }, name), `: ${count(up)} of ${count(instances)} UP`]));
    this.#lanes.show(items);
    required("lanes-part").hidden = items.length === 0;
  }

  /** @param {{readers: Client[], total: number, unanswered: {node_id: number}[]}} response */
  #showClients({ readers, total, unanswered }) {
    const listed = readers.slice(0, MAX_LISTED_CLIENTS);
    this.#clients.show(listed.map((client) => Object.entries({
      Caller: client.name,
      Fetches: client.reads_everything ? "full registry" : "by name or VIP",
      Interval: client.interval_ms === null ? "–" : span(client.interval_ms),
      "Last fetch": `${span(client.read_ms_ago)} ago`,
    }).map(([label, text]) => create("td", { data: { label } }, text))));
    const summary = total === 0 ? "No callers fetch this application." : `${plural(listed.length, "caller", "callers")}${andMore(total - listed.length)}.`;
    setText(required("application-readers"), [summary, ...unanswered.map((node) => `Node ${node.node_id} did not report its callers.`)].join(" "));
  }
}

/** Replaces only the nodes that changed, so that the others keep the focus and the selection. */
class ContentList {
  #items;

  /**
   * @param {string} id
   * @param {"li" | "tr"} tag
   */
  constructor(id, tag) {
    this.#items = new KeyedChildren(required(id), () => {
      const element = create(tag);
      return { element, show: (/** @type {Content} */ content) => patch(element, [...create(tag, {}, ...content).childNodes]) };
    });
  }

  /** @param {Content[]} items */
  show(items) {
    this.#items.show([...items.entries()]);
  }
}

/** @type {(parent: HTMLElement, nodes: Node[]) => void} */
function patch(parent, nodes) {
  if (nodes.length !== parent.childNodes.length) parent.replaceChildren(...nodes);
  for (const [index, child] of [...parent.childNodes].entries()) if (!child.isEqualNode(nodes[index])) child.replaceWith(nodes[index]);
}

const andMore = (more = 0) => (more > 0 ? ` and ${count(more)} more` : "");

/** @param {Content} items */
const withCommas = (items) => items.flatMap((item) => [", ", item]).slice(1);

/** @param {(string | null)[]} names */
const distinct = (names) => [...new Set(names)].sort((left, right) => (left ?? "").localeCompare(right ?? "", "en", { numeric: true }));

/** @param {Detail} detail */
function summarize({ counts, total, gone, now_ms: now }) {
  const expired = gone.slice(0, MAX_LISTED_NAMES).map(({ id, at_ms: at }) => `${shortId(id)} at ${momentNear(now, at)}`).join(", ");
  return `${count(counts.up)} of ${count(total)} healthy${expired && `; expired in the last hour: ${expired}${andMore(counts.gone - MAX_LISTED_NAMES)}`}`;
}
