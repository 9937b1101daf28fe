// Renders events, newest first, with each gap in the history at its position among them. The routine events of a
// deployment are collapsed into one row.

import { linkTo, linkToInstance } from "./address.js";
import { deploymentKey, deploymentsOf, describeProgress, describeState } from "./deployments.js";
import { create } from "./dom.js";
import { KeyedChildren, setText } from "./elements.js";
import { describeEvent, isAlertEnd } from "./event_text.js";
import { count, dayAndSeconds, moment, shortId } from "./format.js";
import { describeGap, seqOf } from "./history.js";

/**
 * @typedef {import("./history.js").EventRow} EventRow
 * @typedef {import("./history.js").HistoryGap} HistoryGap
 * @typedef {import("./history.js").Deployment} Deployment
 * @typedef {{deployment: Deployment, events: EventRow[], isExpanded: boolean, now: number}} DeploymentGroup
 *
 * @typedef {object} EventLayout
 * @property {HTMLElement} parent
 * @property {() => {element: HTMLElement}} createEvent
 * @property {() => object} createGap
 * @property {(toggle: () => void) => object} createDeployment
 */

const MAX_LISTED_NAMES = 3;

/**
 * One sentence per event, for narrow panels.
 * @param {HTMLElement} parent
 * @returns {EventLayout}
 */
export const sentenceLayout = (parent) => ({ parent, createEvent: () => new EventItem(), createGap: () => new GapItem(), createDeployment: () => new DeploymentSentence() });

export class EventList {
  #items;
  #maxRows;
  /** @type {Set<string>} */
  #expanded = new Set();

  /**
   * @param {EventLayout} layout
   * @param {number} maxRows
   * @param {() => void} redraw
   */
  constructor({ parent, createEvent, createGap, createDeployment }, maxRows, redraw) {
    this.#maxRows = maxRows;
    this.#items = new KeyedChildren(parent, (/** @type {string} */ key) => {
      if (key.startsWith("gap")) return createGap();
      if (key.startsWith("deployment")) {
        return createDeployment(() => {
          if (!this.#expanded.delete(key)) this.#expanded.add(key);
          redraw();
        });
      }
      const item = createEvent();
      item.element.classList.toggle("nested", key.startsWith("nested"));
      return item;
    }, { isOneStop: true });
  }

  /**
   * @param {EventRow[]} events
   * @param {HistoryGap[]} gaps May contain duplicates.
   * @param {Deployment[]} deployments
   * @param {number} now
   */
  show(events, gaps, deployments, now) {
    /** @type {Map<string, EventRow | HistoryGap | DeploymentGroup>} */
    const items = new Map();
    const pending = gaps.toSorted((left, right) => right.to_ms - left.to_ms);
    const addGapsAfter = (/** @type {number} */ at) => {
      while (pending.length > 0 && pending[0].to_ms > at) {
        const [gap] = pending.splice(0, 1);
        items.set(`gap ${gap.from_ms} ${gap.cause}`, gap);
      }
    };
    const replaced = new Set();
    for (const event of events) {
      addGapsAfter(event.at_ms);
      const owners = deploymentsOf(event, deployments, replaced);
      if (owners.length === 0) items.set(`${seqOf(event)}`, event);
      for (const deployment of owners) {
        const key = deploymentKey(deployment);
        const group = /** @type {DeploymentGroup} */ (items.get(key) ?? { deployment, events: [], isExpanded: this.#expanded.has(key), now });
        group.events.push(event);
        items.set(key, group);
      }
    }
    addGapsAfter(-Infinity);
    this.#items.show([...items].slice(0, this.#maxRows).flatMap(([key, item]) => {
      const nested = "events" in item && item.isExpanded ? item.events : [];
      return [[key, item], ...nested.map((event) => [`nested ${seqOf(event)}`, event])];
    }));
  }
}

class GapItem {
  element = create("li", { className: "gap" });

  /** @param {HistoryGap} gap */
  show(gap) {
    setText(this.element, describeGap(gap));
  }
}

class EventItem {
  #parts = new EventParts();
  #instance = create("span", { className: "quiet" });
  #sentence = create("p", {}, this.#parts.app, this.#parts.text, this.#parts.user, this.#instance, this.#parts.reason);
  element = create("li", {}, this.#parts.time, this.#sentence);

  /** @param {EventRow} event */
  show(event) {
    this.#parts.show(event, this.element, (text) => {
      // An alert's summary repeats the application.
      const brief = text.replace(`: ${event.app} has `, ": ");
      const predicate = `${brief}${event.who === null ? "" : " by "}`;
      return this.#parts.app.hidden ? predicate.charAt(0).toUpperCase() + predicate.slice(1) : `: ${predicate}`;
    });
    setText(this.#instance, event.instances === 1 ? ` · ${shortId(event.ids[0])}` : "");
    // The sentence shortens an instance ID, and a long one is cut off.
    this.#sentence.title = `${this.#sentence.textContent}\n${this.#parts.names.textContent}`.trim();
  }
}

class DeploymentSentence {
  #parts = new EventParts();
  element = create("li", {}, this.#parts.time, create("p", {}, this.#parts.app, ": ", this.#parts.text));

  /** @param {DeploymentGroup} group */
  show(group) {
    this.#parts.showDeployment(group);
  }
}

/** The elements that describe one event, which a layout arranges. */
export class EventParts {
  time = create("time");
  app = create("a", { data: { stop: "" } });
  text = create("span");
  user = create("b");
  reason = create("span", { className: "quiet" });
  names = create("span", { className: "note" });
  #namesSignature = "";

  /**
   * @param {EventRow} event
   * @param {HTMLElement} row
   * @param {(text: string) => string} phrase Fits the description into the layout.
   */
  show(event, row, phrase) {
    const { at_ms: at, app, zone, kind, who, reason, application_count: applications } = event;
    const spansApplications = applications > 1;
    const hasSubject = spansApplications || app !== null;
    row.dataset.severity = kind !== "alert" ? "" : isAlertEnd(event) ? "ok" : (event.alert?.severity ?? "");
    this.#showTime(at);
    this.app.hidden = !hasSubject;
    this.app.href = linkTo(spansApplications ? { changes: "", ...(zone && { zone }), kind, until: at } : { app });
    setText(this.app, spansApplications ? `${count(applications)} applications` : (app ?? ""));
    setText(this.text, phrase(`${describeEvent(event)}${spansApplications && zone ? `, all in ${zone}` : ""}`));
    setText(this.user, who ?? "");
    setText(this.reason, reason === null ? "" : ` “${reason}”`);
    if (spansApplications) {
      this.#showNames(event.applications ?? [], applications, (name) => create("a", { href: linkTo({ app: name }) }, name), async () => event.applications ?? []);
    } else {
      // Collapsed repeats record only the first few instances.
      const total = event.repeats && event.instances > event.ids.length ? Infinity : event.instances;
      /** @param {string} id */
      const createLink = (id) => create("a", { href: linkToInstance(app, id), data: { instance: JSON.stringify([app, id]) } }, id);
      this.#showNames(event.ids, total, createLink, event.repeats ? undefined : () => allIds(event));
    }
  }

  /** @param {DeploymentGroup} group */
  showDeployment({ deployment, events, now }) {
    this.#showTime(events[0].at_ms);
    this.app.href = linkTo({ app: deployment.app, tab: "events" });
    setText(this.app, deployment.app);
    setText(this.text, `${describeState(deployment)} ${describeProgress(deployment, now)}`);
  }

  /** @param {number} at */
  #showTime(at) {
    this.time.dateTime = new Date(at).toISOString();
    this.time.title = moment(at);
    setText(this.time, dayAndSeconds(at));
  }

  /**
   * @param {string[]} names
   * @param {number} total Infinity if it is unknown.
   * @param {(name: string) => HTMLElement} createLink
   * @param {() => Promise<string[]>} [loadAll] Makes the rest a button that lists every name.
   */
  #showNames(names, total, createLink, loadAll) {
    const signature = JSON.stringify([names, total]);
    if (this.#namesSignature === signature) return;
    this.#namesSignature = signature;
    const listed = names.slice(0, MAX_LISTED_NAMES);
    /** @param {string[]} shown */
    const linksOf = (shown) => shown.flatMap((name, index) => (index > 0 ? [", ", createLink(name)] : [createLink(name)]));
    this.names.replaceChildren(...linksOf(listed));
    if (listed.length === 0 || total <= listed.length) return;
    const rest = total === Infinity ? "and others" : `and ${count(total - listed.length)} more`;
    if (loadAll === undefined) {
      this.names.append(" ", rest);
      return;
    }
    const link = create("a", { href: "#" }, rest);
    link.addEventListener("click", async (click) => {
      click.preventDefault();
      click.stopPropagation();
      const all = await loadAll().catch(() => []);
      if (all.length === 0) setText(link, `${rest} (loading failed; try again)`);
      else if (this.#namesSignature === signature) this.names.replaceChildren(...linksOf(all), total > all.length ? ` and ${count(total - all.length)} more` : "");
    });
    this.names.append(" ", link);
  }
}

/**
 * Every instance of a row, which itself lists only the first few.
 * @param {EventRow} event
 * @returns {Promise<string[]>}
 */
async function allIds(event) {
  if (event.ids.length >= event.instances) return event.ids;
  const query = { app: event.app ?? "", kind: event.kind, since: `${event.first_ms}`, until: `${event.at_ms}`, limit: "200", ids: "yes" };
  const response = await fetch(`api/changes?${new URLSearchParams(query)}`);
  /** @type {{changes: EventRow[]}} */
  const { changes } = await response.json();
  return changes.find((row) => row.exact_seq === event.exact_seq)?.ids ?? [];
}
