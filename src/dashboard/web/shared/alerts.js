// Renders alerts. Severities and texts come from the node's evaluation; the page adds only links and actions.

import { linkTo } from "./address.js";
import { confirmClear, toggleAcknowledgment, toggleSilence } from "./alert_actions.js";
import { AlertText } from "./alert_text.js";
import { isDismissed } from "./dismissed.js";
import { KeyedChildren, element, setText } from "./elements.js";
import { shortId, shortMomentNear, span } from "./format.js";
import { linksFor, toolLinks } from "./links.js";
import { alertDenial } from "./permissions.js";

/**
 * @typedef {"critical" | "warning" | "info"} Severity
 * @typedef {{severity: Severity | null, text: string}} Headline
 * @typedef {{key: string, id: number, who: string, reason: string, until_ms: number, max_severity: string | null}} Silence
 * @typedef {keyof typeof SEVERITY_LABELS} ShownSeverity
 *
 * @typedef {object} Alert
 * @property {string} key
 * @property {string} kind
 * @property {Severity} severity
 * @property {{application?: string, zone?: string, host?: string, site?: string, address?: string, instance_id?: string}} labels
 * @property {string} summary
 * @property {string} description
 * @property {string} next_step
 * @property {number} since_ms
 * @property {number | null} until_ms
 * @property {string | null} who
 * @property {string | null} reason
 * @property {number} expired
 * @property {number} affected
 * @property {{who: string, since_ms: number} | null} acknowledgment
 * @property {Omit<Silence, "key"> | null} silence
 *
 * @typedef {object} Health The response of `GET /api/alerts`.
 * @property {number} now_ms
 * @property {Headline} headline
 * @property {Headline} baseline
 * @property {Record<Severity, number>} counts
 * @property {Record<string, number>} instances
 * @property {Alert[]} alerts
 * @property {number} more
 * @property {Silence[]} silences
 *
 * @typedef {object} Hooks
 * @property {(action: string, filters: Record<string, string>, alert: Alert) => void} changeInstances
 * @property {(app: string) => boolean} hasInstances
 */

const SEVERITY_LABELS = { critical: "Critical", warning: "Warning", info: "Info", silenced: "Silenced", ok: "Healthy" };
/** These inhibit the alerts of the applications that they affect. */
const SHARED_FAILURES = ["zone_outage", "host_outage", "heartbeats_lost", "self_preservation"];
/** What to do with an alert's `affected` instances, by kind. */
const INSTANCE_ACTIONS = new Map([
  ["zone_outage", ["out", "Take zone out of service"]],
  ["host_outage", ["out", "Take host out of service"]],
  ["zone_out_of_service", ["back", "Return to service"]],
  ["override", ["back", "Return to service"]],
]);

export const PHONE = matchMedia("(max-width: 46rem)");

/** @type {Hooks} */
let hooks;

/** @param {Hooks} pageHooks */
export function begin(pageHooks) {
  hooks = pageHooks;
}

/** @param {Alert} alert */
export const needsAttention = ({ severity, silence }) => severity !== "info" && silence === null;

/** @param {Alert} alert */
export const isClusterAlert = (alert) => "cluster" in targetOf(alert);

/**
 * An application has the color of its alerts, not of its counts: a job without healthy instances has no color.
 * @param {{name: string, total: number, counts: Record<string, number>}[]} applications
 * @param {Health} health
 * @returns {(ShownSeverity | "")[]}
 */
export function applicationSeverities(applications, { alerts, silences, counts: { critical, warning } }) {
  const urgent = alerts.filter(needsAttention);
  // The node lists the worst alert first.
  const worst = new Map(urgent.toReversed().map(({ labels, severity }) => [labels.application, severity]));
  const informed = new Set(alerts.filter(({ severity }) => severity === "info").map(({ labels }) => labels.application));
  const silenced = new Set(silences.map(({ key }) => key));
  const hasUnlisted = urgent.length < critical + warning || urgent.some(({ kind, labels }) => SHARED_FAILURES.includes(kind) && !labels.application);
  return applications.map(({ name, total, counts: { up, down, crashed = 0, not_serving: notServing = 0, silent, gone } }) => {
    const own = worst.get(name);
    if (up === total) return own ?? "ok";
    if (silenced.has(`all ${name}`) || silenced.has(`application ${name}`)) return own ?? "silenced";
    if (hasUnlisted && down + crashed + notServing + silent + gone > 0) return up === 0 ? "critical" : (own ?? "warning");
    return own ?? (informed.has(name) ? "info" : "");
  });
}

/**
 * The headline without the alerts dismissed in this browser, and how many alerts still need attention.
 * @param {Health} health
 * @returns {Headline & {count: number, critical: number}}
 */
export function headlineOf({ headline, baseline, counts, alerts }) {
  const listed = alerts.filter(needsAttention);
  const dismissed = listed.filter(isDismissed);
  const remaining = listed.filter((alert) => !isDismissed(alert));
  const count = counts.critical + counts.warning - dismissed.length;
  const critical = counts.critical - dismissed.filter(({ severity }) => severity === "critical").length;
  if (count === 0) return { ...baseline, count, critical };
  // Alerts beyond the list's limit cannot be dismissed, so the node's headline stands for them.
  if (dismissed.length === 0 || remaining.length === 0) return { ...headline, count, critical };
  return { severity: remaining[0].severity, text: remaining[0].summary, count, critical };
}

/**
 * Shows a severity as a shape, a word and a color.
 * @param {HTMLElement} target
 * @param {ShownSeverity | null} severity
 */
export function showSeverity(target, severity) {
  target.hidden = severity === null;
  target.dataset.severity = severity ?? "";
  setText(target, severity === null ? "" : SEVERITY_LABELS[severity]);
}

export class AlertList {
  #rows;

  /**
   * @param {HTMLElement} parent
   * @param {((alert: Alert) => void) | null} onDismiss Without it, alerts cannot be dismissed.
   */
  constructor(parent, onDismiss = null) {
    this.#rows = new KeyedChildren(parent, () => new AlertRow(onDismiss));
  }

  /**
   * @param {Alert[]} alerts
   * @param {number} now
   * @param {{expandsFirst?: boolean}} options
   */
  show(alerts, now, { expandsFirst = !PHONE.matches } = {}) {
    this.#rows.show(alerts.map((alert, index) => {
      const isExpandedByDefault = expandsFirst && index === 0 && needsAttention(alert);
      return [alert.key, { alert, isExpandedByDefault, now }];
    }));
  }
}

const link = (properties = {}, text = "") => /** @type {HTMLAnchorElement} */ (element("a", properties, text));
const button = (className = "", text = "") => /** @type {HTMLButtonElement} */ (element("button", { type: "button", className }, text));

class AlertRow {
  #severity = element("span", { className: "severity" });
  #summary = link({ className: "summary", data: { stop: "" } });
  #description = new AlertText(element("span", { className: "description" }));
  #age = element("span", { className: "age" });
  #nextStep = new AlertText(element("p", { className: "next-step" }));
  #acknowledgment = element("p", { className: "acknowledgment" });
  #silence = element("p", { className: "silence" });
  #origin = element("span", {});
  #toolsElement = element("span", {});
  #tools = toolLinks(this.#toolsElement);
  #events = link({}, "Preceding events");
  #acknowledge = button();
  #toggleSilence = button();
  #clear = button();
  #changeInstances = button("instance-action");
  #dismiss = button("close", "×");
  #isDismissible;
  #toggleDetails = button("disclosure", "Details");
  #details = element("div", { className: "details" },
    this.#nextStep.element,
    element("p", { className: "note" }, this.#origin, this.#toolsElement, this.#events));
  element = element("li", {}, this.#severity,
    element("div", { className: "problem" }, element("p", {}, this.#summary, " ", this.#description.element), this.#acknowledgment, this.#silence),
    this.#age,
    element("span", { className: "alert-actions" }, this.#acknowledge, this.#toggleSilence, this.#clear, this.#changeInstances),
    this.#toggleDetails, this.#dismiss, this.#details);
  /** Once the user has toggled or used the details, a change in the order of the alerts no longer folds them. */
  #hasUserChoice = false;
  /** @type {Alert | null} */
  #alert = null;

  /** @param {((alert: Alert) => void) | null} onDismiss */
  constructor(onDismiss) {
    this.#isDismissible = onDismiss !== null;
    this.#dismiss.title = "Dismiss in this browser until the alert escalates or fires again";
    this.#onClick(this.#acknowledge, toggleAcknowledgment);
    this.#onClick(this.#toggleSilence, toggleSilence);
    this.#onClick(this.#clear, (alert) => confirmClear(alert, clearLabel(alert)));
    this.#onClick(this.#changeInstances, (alert) => hooks.changeInstances(instanceAction(alert)[0], filtersOf(alert), alert));
    if (onDismiss) this.#onClick(this.#dismiss, onDismiss);
    this.#toggleDetails.addEventListener("click", () => {
      this.#hasUserChoice = true;
      this.#setExpanded(this.#details.hidden);
    });
    for (const type of ["pointerdown", "focusin"]) this.#details.addEventListener(type, () => { this.#hasUserChoice = true; });
  }

  /** @param {boolean} isExpanded */
  #setExpanded(isExpanded) {
    this.#details.hidden = !isExpanded;
    this.#toggleDetails.setAttribute("aria-expanded", `${isExpanded}`);
  }

  /**
   * @param {HTMLElement} target
   * @param {(alert: Alert) => unknown} handler
   */
  #onClick(target, handler) {
    target.addEventListener("click", ({ detail: clicks }) => clicks < 2 && this.#alert && handler(this.#alert));
  }

  /** @param {{alert: Alert, isExpandedByDefault: boolean, now: number}} shown */
  show({ alert, isExpandedByDefault, now }) {
    const { severity, summary, acknowledgment, silence, labels: { application: app, zone, instance_id: id } } = alert;
    const target = targetOf(alert);
    this.#alert = alert;
    Object.assign(this.element.dataset, { severity, silenced: silence !== null });
    showSeverity(this.#severity, severity);
    setText(this.#summary, id ? summary.replace(id, shortId) : summary);
    this.#summary.href = linkTo(target);
    const hasIds = !isClusterAlert(alert) && alert.kind !== "undiscoverable";
    this.#description.show(alert.description, { hasIds });
    this.#nextStep.show(alert.next_step && `Next step: ${alert.next_step}`, { hasIds, hasCommands: true });
    setText(this.#age, span(now - alert.since_ms));
    if (!this.#hasUserChoice) this.#setExpanded(isExpandedByDefault);
    setText(this.#acknowledgment, acknowledgment ? `Acknowledged by ${acknowledgment.who} at ${shortMomentNear(now, acknowledgment.since_ms)}` : "");
    // A maintenance window covers more than this alert, so only the list of silences can end it.
    const isWindow = silence?.max_severity === null;
    setText(this.#silence, silence ? `Silenced${isWindow ? ` with all alerts of ${app}` : ""} until ${shortMomentNear(now, silence.until_ms)}${attribution(silence)}` : "");
    setText(this.#origin, originOf(alert, now));
    this.#tools.show(app || zone ? linksFor({ app, zone }) : []);
    this.#events.href = linkTo({ changes: "", until: alert.since_ms });

    const denial = alertDenial(alert);
    showAction(this.#acknowledge, acknowledgment ? "Unacknowledge" : severity === "info" ? "" : "Acknowledge", denial);
    showAction(this.#toggleSilence, isWindow ? "" : silence ? "Unsilence" : "Silence", denial);
    showAction(this.#clear, clearLabel(alert), denial);
    showAction(this.#changeInstances, instanceAction(alert)[1], denial);
    this.#dismiss.setAttribute("aria-label", `Dismiss: ${summary}`);
    // A critical cluster alert explains why the rest of the page is stale or read-only.
    this.#dismiss.hidden = !this.#isDismissible || (isClusterAlert(alert) && severity === "critical");
  }
}

/**
 * @param {HTMLButtonElement} target
 * @param {string} label Empty if the action does not apply.
 * @param {string} denial
 */
function showAction(target, label, denial) {
  setText(target, label);
  target.hidden = label === "";
  target.disabled = denial !== "";
  target.title = denial;
}

/** @param {Alert} alert */
const instanceAction = ({ kind, affected }) => (affected > 0 && INSTANCE_ACTIONS.get(kind)) || ["", ""];

/**
 * Empty if clearing the application would change nothing about this alert.
 * @param {Alert} alert
 */
function clearLabel({ kind, expired, labels: { application } }) {
  if (application === undefined) return "";
  if (kind === "below_minimum" || (kind === "outage" && !hooks.hasInstances(application))) return "Clear alert";
  return expired > 0 ? "Clear expired instances" : "";
}

/**
 * The `GET /api/instances` parameters that select an alert's instances.
 * @param {Alert} alert
 * @returns {Record<string, string>}
 */
function filtersOf({ kind, labels: { application, zone, host, site, address } }) {
  return {
    ...(application && { app: application }),
    ...(zone && { zone }),
    ...(host && { host }),
    ...(address && { host: address.replace(/:\d+$/, "").replace(/^\[|\]$/g, "") }),
    ...(site && { lanes: "yes" }),
    ...(kind === "override" && { overridden: "yes" }),
    ...(["heartbeats_lost", "self_preservation"].includes(kind) && { status: "SILENT" }),
  };
}

/**
 * The page that an alert links to.
 * @param {Alert} alert
 * @returns {Record<string, string>}
 */
function targetOf(alert) {
  const filters = filtersOf(alert);
  if (Object.keys(filters).length === 0) return { cluster: "" };
  // Expired instances are only in the event list.
  return alert.kind === "zone_outage" && alert.affected === 0 ? { changes: "", ...filters } : filters;
}

/** @param {{who: string | null, reason: string | null}} author */
const attribution = ({ who, reason }) => `${who ? ` by ${who}` : ""}${reason ? `: “${reason}”` : ""}`;

/**
 * @param {Alert} alert
 * @param {number} now
 */
function originOf(alert, now) {
  return `Since ${shortMomentNear(now, alert.since_ms)}${alert.who || alert.reason ? `, set${attribution(alert)}` : ""}`;
}
