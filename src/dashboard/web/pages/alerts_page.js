// The Alerts page: firing alerts by application, silences, and recently resolved alerts.

import { linkTo } from "../shared/address.js";
import { createSilence, removeSilence } from "../shared/alert_actions.js";
import { AlertList, isClusterAlert } from "../shared/alerts.js";
import { Question } from "../shared/api.js";
import { create, required } from "../shared/dom.js";
import { KeyedChildren, setText } from "../shared/elements.js";
import { EventFeed } from "../shared/event_feed.js";
import { describeKey } from "../shared/event_text.js";
import { FailureLine } from "../shared/failure.js";
import { count, dayAndTime, plural, span } from "../shared/format.js";
import { alertDenial, writeDenial } from "../shared/permissions.js";

/**
 * @typedef {import("../shared/alerts.js").Alert} Alert
 * @typedef {import("../shared/alerts.js").Health} Health
 * @typedef {import("../shared/alerts.js").Silence} Silence
 */

const MAX_ALERTS = 500;
const RESOLVED_QUERY = { filters: { kind: "alert_ended" }, lastMs: 24 * 3_600_000, emptyText: "No resolved alerts found in the last 24 hours" };

export class AlertsPage {
  #failureLine = new FailureLine();
  #request = new Question(this.#receive.bind(this), (/** @type {object | null} */ failure) => {
    required("firing").dataset.answer = failure === null ? "" : "old";
    this.#failureLine.show(failure, this.#health !== null);
  });
  #groups = new KeyedChildren(required("firing-alerts"), (/** @type {string} */ name) => new AlertGroup(name));
  #silences = new KeyedChildren(required("silence-rows"), () => new SilenceRow(() => this.#refresh()));
  #resolved = new EventFeed(required("resolved-alerts"), { pageSize: 50 });
  #search = /** @type {HTMLInputElement} */ (required("alerts-search"));
  #severity = /** @type {HTMLSelectElement} */ (required("alerts-severity"));
  #newSilence = /** @type {HTMLButtonElement} */ (required("new-silence"));

  /** @type {Health | null} */
  #health = null;
  #isShown = false;
  #requestedSignature = "";

  /** @param {() => string[]} applicationNames */
  constructor(applicationNames) {
    required("firing-alerts").before(this.#failureLine.element);
    required("alerts-filters").addEventListener("input", () => this.#health && this.#draw(this.#health.now_ms));
    this.#newSilence.addEventListener("click", () => createSilence(applicationNames(), () => this.#refresh()));
  }

  /** @param {boolean} isShown */
  setShown(isShown) {
    if (isShown && !this.#isShown) this.#refresh();
    this.#isShown = isShown;
    this.#resolved.setQuery(isShown ? RESOLVED_QUERY : null);
  }

  /** @param {import("../shared/history.js").NodeState} state */
  tick(state) {
    if (!this.#isShown) return;
    this.#resolved.tick(state);
    // The node's state has only the first alerts, but shows when to request all of them again.
    const signature = JSON.stringify([state.health.alerts, state.health.counts, state.health.silences]);
    if (this.#request.isDue(signature !== this.#requestedSignature)) {
      this.#requestedSignature = signature;
      this.#refresh();
    }
    this.#draw(state.now_ms);
  }

  #refresh() {
    this.#request.ask(`api/alerts?limit=${MAX_ALERTS}`);
  }

  /** @param {Health} health */
  #receive(health) {
    this.#health = health;
    this.#draw(health.now_ms);
  }

  /** @param {Alert} alert */
  #matchesFilters({ severity, kind, summary, description, labels }) {
    const text = [kind, summary, description, ...Object.values(labels)].join(" ").toLowerCase();
    const words = this.#search.value.toLowerCase().split(/\s+/);
    return ["", severity].includes(this.#severity.value) && words.every((word) => text.includes(word));
  }

  /** @param {number} now */
  #draw(now) {
    const denial = writeDenial([]);
    this.#newSilence.disabled = denial !== "";
    this.#newSilence.title = denial;
    if (this.#health === null) return;
    const { alerts, counts, more, silences } = this.#health;
    const totals = /** @type {const} */ (["critical", "warning", "info"]).filter((severity) => counts[severity] > 0);
    setText(required("firing-summary"), totals.map((severity) => `${count(counts[severity])} ${severity}`).join(", "));
    const matching = alerts.filter((alert) => this.#matchesFilters(alert));
    this.#groups.show([...groupAlerts(matching)].map(([name, group]) => [name, { alerts: group, now }]));
    const filtered = matching.length < alerts.length ? `The filters hide ${count(alerts.length - matching.length)} of ${count(alerts.length)} alerts.` : "";
    const overflow = more > 0 ? `and ${count(more)} more. Open an application to see all of its alerts.` : "";
    setText(required("firing-note"), alerts.length === 0 ? "No alerts are firing." : `${overflow} ${filtered}`.trim());
    const alertsByKey = new Map(alerts.map((alert) => [alert.key, alert]));
    this.#silences.show(silences.map((silence) => [`${silence.key} ${silence.id}`, { silence, alert: alertsByKey.get(silence.key), now }]));
    required("silence-table").hidden = silences.length === 0;
    setText(required("silences-note"), silences.length === 0 ? "No active silences." : "");
  }
}

/**
 * Groups are ordered by their worst alert. Application names are uppercase, so the other names cannot collide with one.
 * @param {Alert[]} alerts
 */
function groupAlerts(alerts) {
  /** @type {Map<string, Alert[]>} */
  const groups = new Map();
  for (const alert of alerts) {
    const name = alert.labels.application ?? (isClusterAlert(alert) ? "Cluster" : "Infrastructure");
    groups.set(name, [...(groups.get(name) ?? []), alert]);
  }
  return groups;
}

class AlertGroup {
  #size = create("span", { className: "quiet" });
  #list = create("ol", { className: "alerts" });
  #alerts = new AlertList(this.#list);

  /** @param {string} name */
  constructor(name) {
    this.element = create("div", { className: "alert-group" }, create("h3", {}, create("b", {}, name), " ", this.#size), this.#list);
  }

  /** @param {{alerts: Alert[], now: number}} group */
  show({ alerts, now }) {
    setText(this.#size, plural(alerts.length, "alert", "alerts"));
    this.#alerts.show(alerts, now, { expandsFirst: false });
  }
}

class SilenceRow {
  #application = create("a", { data: { stop: "" } });
  #scope = create("span");
  #expiry = create("td", { data: { label: "Expires" } });
  #user = create("td", { data: { label: "User" } });
  #reason = create("td", { data: { label: "Reason" } });
  #remove = create("button", { type: "button" }, "Unsilence");
  #silence = { key: "", id: 0 };
  element = create("tr", {}, create("td", {}, this.#application, this.#scope), this.#expiry, this.#user, this.#reason, create("td", { className: "row-action" }, this.#remove));

  /** @param {() => void} onRemove */
  constructor(onRemove) {
    this.#remove.addEventListener("click", async () => {
      // This row is about to be removed.
      required("silences-title").focus();
      await removeSilence(this.#silence);
      onRemove();
    });
  }

  /** @param {{silence: Silence, alert: Alert | undefined, now: number}} row */
  show({ silence: { key, id, who, reason, until_ms: until, max_severity: maxSeverity }, alert, now }) {
    const [, prefix, named] = key.match(/^(all|application) (.+)$/s) ?? [];
    const application = alert?.labels.application ?? named;
    // An alert that has escalated is not the one that was silenced.
    const summary = (maxSeverity ?? alert?.severity) === alert?.severity ? alert?.summary : undefined;
    const scope = prefix === "all" ? "all alerts" : (summary ?? (prefix ? "availability alert" : describeKey(key)));
    this.#silence = { key, id };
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
