// The Alerts page: firing alerts, silences, and recently resolved alerts.

import { linkTo } from "./address.js";
import { createSilence, removeSilence } from "./alert_actions.js";
import { AlertList } from "./alerts.js";
import { Question } from "./api.js";
import { create, required } from "./dom.js";
import { KeyedChildren, setText } from "./elements.js";
import { EventFeed } from "./event_feed.js";
import { FailureLine } from "./failure.js";
import { count, dayAndTime, span } from "./format.js";
import { alertDenial, writeDenial } from "./permissions.js";

/**
 * @typedef {import("./alerts.js").Alert} Alert
 * @typedef {{key: string, who: string, reason: string, until_ms: number, max_severity: string | null}} Silence
 * @typedef {import("./alerts.js").Health & {more: number, silences: Silence[]}} AlertsResponse
 */

const MAX_ALERTS = 500;
const RESOLVED_QUERY = { filters: { kind: "alert_ended" }, lastMs: 24 * 3_600_000, emptyText: "No resolved alerts found in the last 24 hours" };

const failureLine = new FailureLine();
const request = new Question(receive, (/** @type {object | null} */ failure) => {
  required("firing").dataset.answer = failure === null ? "" : "old";
  failureLine.show(failure, response !== null);
});
const firing = new AlertList(required("firing-alerts"));
const silences = new KeyedChildren(required("silence-rows"), () => new SilenceRow());
const resolved = new EventFeed(required("resolved-alerts"), { pageSize: 50 });
const searchField = /** @type {HTMLInputElement} */ (required("alerts-search"));
const severityField = /** @type {HTMLSelectElement} */ (required("alerts-severity"));
const newSilence = /** @type {HTMLButtonElement} */ (required("new-silence"));

/** @type {AlertsResponse | null} */
let response = null;
let isShown = false;
let requestedSignature = "";

/** @param {() => string[]} applicationNames */
export function begin(applicationNames) {
  required("firing-alerts").before(failureLine.element);
  required("alerts-filters").addEventListener("input", () => response && draw(response.now_ms));
  newSilence.addEventListener("click", () => createSilence(applicationNames(), refresh));
}

/** @param {boolean} shown */
export function setShown(shown) {
  if (shown && !isShown) refresh();
  isShown = shown;
  resolved.setQuery(shown ? RESOLVED_QUERY : null);
}

/** @param {import("./history.js").NodeState & {health: AlertsResponse}} state */
export function tick(state) {
  if (!isShown) return;
  resolved.tick(state);
  // The node's state has only the first alerts, but shows when to request all of them again.
  const signature = JSON.stringify([state.health.alerts, state.health.counts, state.health.silences]);
  if (request.isDue(signature !== requestedSignature)) {
    requestedSignature = signature;
    refresh();
  }
  draw(state.now_ms);
}

function refresh() {
  request.ask(`api/alerts?limit=${MAX_ALERTS}`);
}

/** @param {AlertsResponse} received */
function receive(received) {
  response = received;
  draw(received.now_ms);
}

/** @param {Alert} alert */
function matchesFilters({ severity, kind, summary, description, labels }) {
  const text = [kind, summary, description, ...Object.values(labels)].join(" ").toLowerCase();
  const words = searchField.value.toLowerCase().split(/\s+/);
  return ["", severity].includes(severityField.value) && words.every((word) => text.includes(word));
}

/** @param {number} now */
function draw(now) {
  const denial = writeDenial([]);
  newSilence.disabled = denial !== "";
  newSilence.title = denial;
  if (response === null) return;
  const { alerts, counts, more } = response;
  const totals = /** @type {const} */ (["critical", "warning", "info"]).filter((severity) => counts[severity] > 0);
  setText(required("firing-summary"), totals.map((severity) => `${count(counts[severity])} ${severity}`).join(", "));
  const matching = alerts.filter(matchesFilters);
  firing.show(matching, now);
  const filtered = matching.length < alerts.length ? `The filters hide ${count(alerts.length - matching.length)} of ${count(alerts.length)} alerts.` : "";
  const overflow = more > 0 ? `and ${count(more)} more. Open an application to see all of its alerts.` : "";
  setText(required("firing-note"), alerts.length === 0 ? "No alerts are firing." : `${overflow} ${filtered}`.trim());
  const alertsByKey = new Map(alerts.map((alert) => [alert.key, alert]));
  silences.show(response.silences.map((silence) => [silence.key, { silence, alert: alertsByKey.get(silence.key), now }]));
  required("silence-table").hidden = response.silences.length === 0;
  setText(required("silences-note"), response.silences.length === 0 ? "No active silences." : "");
}

class SilenceRow {
  #application = create("a", { data: { stop: "" } });
  #scope = create("span");
  #expiry = create("td", { data: { label: "Expires" } });
  #user = create("td", { data: { label: "User" } });
  #reason = create("td", { data: { label: "Reason" } });
  #remove = create("button", { type: "button" }, "Unsilence");
  #key = "";
  element = create("tr", {}, create("td", {}, this.#application, this.#scope), this.#expiry, this.#user, this.#reason, create("td", { className: "row-action" }, this.#remove));

  constructor() {
    this.#remove.addEventListener("click", async () => {
      // This row is about to be removed.
      required("silences-title").focus();
      await removeSilence(this.#key);
      refresh();
    });
  }

  /** @param {{silence: Silence, alert: Alert | undefined, now: number}} row */
  show({ silence: { key, who, reason, until_ms: until, max_severity: maxSeverity }, alert, now }) {
    const [, prefix, named] = key.match(/^(all|application) (.+)$/s) ?? [];
    const application = alert?.labels.application ?? named;
    const scope = prefix === "all" ? "all alerts" : (alert?.summary ?? (prefix ? "availability alert" : key));
    this.#key = key;
    this.#application.hidden = application === undefined;
    this.#application.href = linkTo({ app: application ?? "" });
    setText(this.#application, application ?? "");
    setText(this.#scope, `${application ? ": " : ""}${scope}${maxSeverity && maxSeverity !== "critical" ? ` (up to ${maxSeverity})` : ""}`);
    setText(this.#expiry, `${dayAndTime(until)} (in ${span(until - now)})`);
    setText(this.#user, who || "anonymous");
    setText(this.#reason, reason);
    // Only the node knows which application any other key belongs to.
    const denial = alert || application ? alertDenial({ labels: { application } }) : writeDenial([]);
    this.#remove.disabled = denial !== "";
    this.#remove.title = denial;
  }
}
