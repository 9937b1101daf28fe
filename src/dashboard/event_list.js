// Renders events, newest first, with each gap in the history at its position among them.

import { linkTo, linkToInstance } from "./address.js";
import { create } from "./dom.js";
import { KeyedChildren, setText } from "./elements.js";
import { describeEvent, isAlertEnd } from "./event_text.js";
import { count, dayAndSeconds, moment } from "./format.js";
import { describeGap } from "./history.js";

/**
 * @typedef {import("./history.js").EventRow} EventRow
 * @typedef {import("./history.js").HistoryGap} HistoryGap
 * @typedef {{parent: HTMLElement, createEvent: () => object, createGap: () => object}} EventLayout
 */

const MAX_LISTED_NAMES = 3;

/**
 * One sentence per event, for narrow panels.
 * @param {HTMLElement} parent
 * @returns {EventLayout}
 */
export const sentenceLayout = (parent) => ({ parent, createEvent: () => new EventItem(), createGap: () => new GapItem() });

export class EventList {
  #items;

  /** @param {EventLayout} layout */
  constructor({ parent, createEvent, createGap }) {
    const createItem = (/** @type {string} */ key) => (key.startsWith("gap") ? createGap() : createEvent());
    this.#items = new KeyedChildren(parent, createItem, { isOneStop: true });
  }

  /**
   * @param {EventRow[]} events
   * @param {HistoryGap[]} gaps May contain duplicates.
   */
  show(events, gaps) {
    /** @type {[string, EventRow | HistoryGap][]} */
    const items = [];
    const pending = gaps.toSorted((left, right) => right.to_ms - left.to_ms);
    const addGapsAfter = (/** @type {number} */ at) => {
      while (pending.length > 0 && pending[0].to_ms > at) {
        const [gap] = pending.splice(0, 1);
        items.push([`gap ${gap.from_ms} ${gap.cause}`, gap]);
      }
    };
    for (const event of events) {
      addGapsAfter(event.at_ms);
      items.push([`${event.seq}`, event]);
    }
    addGapsAfter(-Infinity);
    this.#items.show([...new Map(items)]);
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
  element = create("li", {}, this.#parts.time, create("p", {}, this.#parts.app, this.#parts.text, this.#parts.user, this.#parts.reason, this.#parts.names));

  /** @param {EventRow} event */
  show(event) {
    this.#parts.show(event, this.element, (text) => {
      const predicate = `${text}${event.who === null ? "" : " by "}`;
      return this.#parts.app.hidden ? predicate.charAt(0).toUpperCase() + predicate.slice(1) : `: ${predicate}`;
    });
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
    this.time.dateTime = new Date(at).toISOString();
    this.time.title = moment(at);
    setText(this.time, dayAndSeconds(at));
    this.app.hidden = !hasSubject;
    this.app.href = linkTo(spansApplications ? { changes: "", ...(zone && { zone }), kind, until: at } : { app });
    setText(this.app, spansApplications ? `${count(applications)} applications` : (app ?? ""));
    setText(this.text, phrase(`${describeEvent(event)}${spansApplications && zone ? `, all in ${zone}` : ""}`));
    setText(this.user, who ?? "");
    setText(this.reason, reason === null ? "" : ` “${reason}”`);
    if (spansApplications) {
      this.#showNames(event.applications ?? [], applications, (name) => create("a", { href: linkTo({ app: name }) }, name));
    } else {
      // Collapsed repeats record only the first few instances.
      const total = event.repeats && event.instances > event.ids.length ? Infinity : event.instances;
      this.#showNames(event.ids, total, (id) => create("a", { href: linkToInstance(app, id), data: { instance: JSON.stringify([app, id]) } }, id));
    }
  }

  /**
   * @param {string[]} names
   * @param {number} total Infinity if it is unknown.
   * @param {(name: string) => HTMLElement} createLink
   */
  #showNames(names, total, createLink) {
    const signature = JSON.stringify([names, total]);
    if (this.#namesSignature === signature) return;
    this.#namesSignature = signature;
    const listed = names.slice(0, MAX_LISTED_NAMES);
    const links = listed.flatMap((name, index) => (index > 0 ? [", ", createLink(name)] : [createLink(name)]));
    const rest = total === Infinity ? " and others" : ` and ${count(total - listed.length)} more`;
    this.names.replaceChildren(...links, listed.length > 0 && total > listed.length ? rest : "");
  }
}
