// The Overview page: summary tiles, the headline with its alerts, applications, deployments and recent events.

import { AlertList, PHONE, headlineOf, isClusterAlert, needsAttention, showSeverity } from "../shared/alerts.js";
import { Question } from "../shared/api.js";
import { availability } from "../shared/cluster.js";
import { DeploymentList } from "../shared/deployments.js";
import { bringBack, dismiss, isDismissed } from "../shared/dismissed.js";
import { create, required } from "../shared/dom.js";
import { KeyedChildren, announce, setText } from "../shared/elements.js";
import { EventFeed } from "../shared/event_feed.js";
import { FailureLine } from "../shared/failure.js";
import { count } from "../shared/format.js";
import { STANDINGS, registered } from "../shared/marks.js";
import { withPending } from "../shared/pending.js";
import { ApplicationTable } from "./application_table.js";
import { firstSteps } from "./first_steps.js";
import { showTrend } from "./trend.js";

/**
 * @typedef {import("../shared/alerts.js").Alert} Alert
 * @typedef {import("../shared/alerts.js").Health} Health
 * @typedef {import("../shared/history.js").NodeState} NodeState
 * @typedef {import("./application_query.js").Row} Row
 * @typedef {import("./application_table.js").Overview} Overview
 */

/** More alerts would push the applications off the first screen. */
const MAX_COLLAPSED_ALERTS = { desktop: 5, phone: 3 };
const MAX_NAMED_ALERTS = 3;
const EVENT_QUERY = { filters: { causes: "yes" }, emptyText: "No events" };

export class OverviewPage {
  #request = new Question(this.#receive.bind(this), this.#showFailure.bind(this));
  #failureLine = new FailureLine();
  #events = new EventFeed(required("latest"), { pageSize: 50, maxRows: 12, deploymentList: new DeploymentList(required("deployments")) });
  #counts = new KeyedChildren(required("counts"), (/** @type {string} */ name) => new StateCount(name));
  #alerts = new AlertList(required("alerts"), (alert) => {
    dismiss(alert, this.#health?.alerts);
    this.#draw();
  });
  #onHeadline;
  table;

  /** @type {Overview | null} */
  overview = null;
  /** @type {NodeState | null} */
  #node = null;
  #requestedIndex = -1;
  #isShown = false;
  #showsAll = false;
  #showsInfo = false;
  /** @type {Alert[]} */
  #announced = [];

  /**
   * @param {(headline: ReturnType<typeof headlineOf>) => void} onHeadline Called on every page, for the title.
   * @param {(options: {isStep: boolean}) => void} onChange Called when the user changes a URL parameter.
   */
  constructor(onHeadline, onChange) {
    this.table = new ApplicationTable(onChange);
    this.#onHeadline = onHeadline;
    required("alerts").before(this.#failureLine.element);
    this.#onClick("more-alerts", () => { this.#showsAll = !this.#showsAll; });
    this.#onClick("show-info", () => { this.#showsInfo = !this.#showsInfo; });
    this.#onClick("bring-back", bringBack);
    PHONE.addEventListener("change", () => this.#draw());
  }

  /** @type {(id: string, update: () => void) => void} */
  #onClick(id, update) {
    required(id).addEventListener("click", () => {
      update();
      this.#draw();
    });
  }

  /** A background tab gets no node state, but still polls the overview. */
  get #health() {
    return (this.#node ?? this.overview)?.health;
  }

  /** @param {string} app */
  hasInstances(app) {
    return this.overview?.applications.some(({ name, counts }) => name === app && registered(counts) > 0) ?? true;
  }

  /** @param {boolean} isShown */
  setShown(isShown) {
    this.#isShown = isShown;
    this.#events.setQuery(isShown ? EVENT_QUERY : null);
    if (isShown) this.#draw();
  }

  /** @param {NodeState} state */
  tick(state) {
    this.#node = state;
    if (this.#request.isDue(this.#requestedIndex !== state.view_index)) this.refresh();
    this.#events.tick(state);
    this.#draw();
  }

  /** Only a response that `isFresh` is sure to include the latest writes. */
  refresh({ isFresh = false } = {}) {
    this.#requestedIndex = this.#node?.view_index ?? -1;
    return this.#request.ask(isFresh ? "api/applications?fresh=yes" : "api/applications");
  }

  connectionLost() {
    this.#onHeadline({ severity: "critical", text: "Connection lost", count: 1, critical: 1 });
    if (this.#request.isDue(true)) this.refresh();
  }

  /** @param {Overview} overview */
  #receive(overview) {
    this.overview = overview;
    this.#requestedIndex = overview.view_index;
    if (document.hidden) this.#node = null;
    this.#draw();
  }

  /** @param {object | null} failure */
  #showFailure(failure) {
    if (failure !== null && document.hidden) this.connectionLost();
    required("now").dataset.answer = failure === null ? "" : "old";
    this.#failureLine.show(failure, this.overview !== null);
  }

  #draw() {
    const health = this.#health;
    if (!health) return;
    const headline = headlineOf(health);
    setText(required("headline"), headline.text);
    required("headline").dataset.severity = headline.severity ?? (health.instances.up > 0 ? "ok" : "");
    showSeverity(required("headline-severity"), headline.severity);
    this.#onHeadline(headline);
    this.#announceChanges(health.alerts);
    if (!this.#isShown) return;
    const counts = withPending(health.instances, this.#node);
    const states = [...STANDINGS.map(([, , name]) => name), "overridden"].filter((name) => counts[name] > 0 && name !== "up");
    this.#counts.show(states.map((name) => [name, counts[name]]));
    this.#drawAlerts(health, headline);
    showAlertTile(headline);
    if (this.#node) {
      showClusterTile(this.#node);
      showTrend(this.#node.healthy_trend ?? [], this.#node.not_ready === null ? health.instances.up : null);
    }
    if (this.overview) this.table.show(this.overview, health, this.#node);
    showInstanceTile(health, this.table.rows);
    if (this.overview === null) return;
    showApplicationTile(this.overview, this.table.rows);
    firstSteps(required("first-steps"), this.overview.applications.length === 0 && this.overview.instances === 0, this.#node);
  }

  /** @type {(health: Health, headline: ReturnType<typeof headlineOf>) => void} */
  #drawAlerts({ alerts, more, now_ms: now }, headline) {
    const listed = alerts.filter((alert) => !isDismissed(alert));
    const urgent = listed.filter(needsAttention);
    const others = listed.filter((alert) => !needsAttention(alert));
    const limit = MAX_COLLAPSED_ALERTS[PHONE.matches ? "phone" : "desktop"];
    const isCollapsed = !this.#showsAll && urgent.length > limit;
    this.#alerts.show([...(isCollapsed ? urgent.slice(0, limit) : urgent), ...(this.#showsInfo ? others : [])], now);
    // If the headline is the summary of the first alert, that row takes its place.
    required("now-heading").classList.toggle("hidden", urgent[0]?.summary === headline.text);
    showButton("more-alerts", urgent.length > limit, isCollapsed ? `and ${count(headline.count - limit)} more` : "Show fewer");
    showButton("bring-back", listed.length < alerts.length, `Show ${count(alerts.length - listed.length)} dismissed`);

    const silenced = others.filter(({ silence }) => silence !== null).length;
    showButton("show-info", others.length > 0, describeCounts({ info: others.length - silenced, silenced }));
    required("show-info").setAttribute("aria-expanded", `${this.#showsInfo}`);
    setText(required("info-preview"), this.#showsInfo ? "" : summarize(others));
    const isListEnd = !isCollapsed && (this.#showsInfo || others.length === 0);
    setText(required("unlisted-alerts"), more > 0 && isListEnd ? `and ${count(more)} more on the Alerts page.` : "");
  }

  /**
   * Announces alerts that start or end, but not their changing numbers. A dismissed or silenced alert has not ended.
   * @param {Alert[]} alerts
   */
  #announceChanges(alerts) {
    const urgent = alerts.filter((alert) => needsAttention(alert) && !isDismissed(alert));
    const started = urgent.filter(({ key }) => !this.#announced.some((alert) => alert.key === key));
    const ended = this.#announced.filter(({ key }) => !alerts.some((alert) => alert.key === key));
    if (started.length > 0) announce(`${summarize(started)}.`, { urgent: true });
    if (ended.length > 0) announce(`No longer listed: ${summarize(ended)}.`);
    this.#announced = urgent;
  }
}

/** @param {Alert[]} alerts */
function summarize(alerts) {
  const named = alerts.slice(0, MAX_NAMED_ALERTS).map(({ summary }) => summary).join("; ");
  return alerts.length > MAX_NAMED_ALERTS ? `${named} and ${alerts.length - MAX_NAMED_ALERTS} more` : named;
}

/** @param {Record<string, number>} counts */
const describeCounts = (counts) => Object.entries(counts).filter(([, number]) => number > 0).map(([name, number]) => `${count(number)} ${name}`).join(", ");

/** @type {(id: string, isShown: boolean, label: string) => void} */
function showButton(id, isShown, label) {
  required(id).hidden = !isShown;
  setText(required(id), label);
}

/** @type {(name: string, severity: string, texts: {number: string, total?: string, note?: string}) => void} */
function showTile(name, severity, texts) {
  const tile = required(`tile-${name}`);
  tile.dataset.severity = severity;
  for (const [part, text] of Object.entries(texts)) setText(tile.querySelector(`.${part}`), text);
}

/** @param {Row[]} rows */
const worstSeverity = (rows) => ["critical", "warning", "ok"].find((name) => rows.some(({ severity }) => severity === name)) ?? "";

/** @type {(overview: Overview, rows: Row[]) => void} */
function showApplicationTile({ more_applications: more }, rows) {
  const [critical, degraded, silenced] = ["critical", "warning", "silenced"].map((name) => rows.filter(({ severity }) => severity === name).length);
  const note = describeCounts({ critical, degraded, silenced }) || "None degraded";
  showTile("applications", worstSeverity(rows), { number: count(rows.length + more), note });
}

/** @type {(health: Health, rows: Row[]) => void} */
function showInstanceTile({ instances }, rows) {
  // As in the table, the total includes missing instances, except those of a finished job or a retired application.
  let total = registered(instances);
  for (const { application, severity } of rows) {
    const present = registered(application.counts);
    if (present > 0 || severity === "critical" || severity === "warning") total += application.total - present;
  }
  showTile("instances", worstSeverity(rows), { number: count(instances.up), total: `/${count(total)}` });
}

/**
 * Counts the same alerts as the badge in the header.
 * @param {ReturnType<typeof headlineOf>} headline
 */
function showAlertTile({ count: total, critical }) {
  const warning = total - critical;
  const severity = critical > 0 ? "critical" : warning > 0 ? "warning" : "ok";
  showTile("alerts", severity, { number: count(total), note: describeCounts({ critical, warning }) || "None need attention" });
}

/** @param {NodeState} state */
function showClusterTile(state) {
  const { states, available, text } = availability(state);
  const worst = state.health.alerts.find((alert) => isClusterAlert(alert) && alert.silence === null);
  const severity = worst?.severity ?? (available === states.length ? "ok" : "");
  showTile("cluster", severity, { number: `${available ?? "–"}`, total: `/${states.length}`, note: text });
}

class StateCount {
  #number = create("b");

  /** @param {string} name */
  constructor(name) {
    const [status, label] = STANDINGS.find(([, , field]) => field === name) ?? ["", "Overrides"];
    const href = { overridden: "#overridden=yes", pending: "#status=SILENT", gone: "#changes&kind=expired" }[name] ?? `#status=${status}`;
    const mark = create("span", { className: "status", data: { status } }, name === "gone" ? `${label} (last hour)` : label);
    this.element = create("li", {}, create("a", { href, className: "chip" }, mark, " ", this.#number));
  }

  /** @param {number} number */
  show(number) {
    setText(this.#number, count(number));
  }
}
