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
 */

const MAX_LISTED_NAMES = 3;

export class EventList {
  #items;

  /** @param {HTMLElement} parent */
  constructor(parent) {
    const createItem = (/** @type {string} */ key) => (key.startsWith("gap") ? new GapItem() : new EventItem());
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
  #time = create("time");
  #app = create("a", { data: { stop: "" } });
  #text = create("span");
  #user = create("b");
  #reason = create("span", { className: "quiet" });
  #names = create("span", { className: "note" });
  #namesSignature = "";
  element = create("li", {}, this.#time, create("p", {}, this.#app, this.#text, this.#user, this.#reason, this.#names));

  /** @param {EventRow} event */
  show(event) {
    const { at_ms: at, app, zone, kind, who, reason, application_count: applications } = event;
    const spansApplications = applications > 1;
    const hasSubject = spansApplications || app !== null;
    this.element.dataset.severity = kind !== "alert" ? "" : isAlertEnd(event) ? "ok" : (event.alert?.severity ?? "");
    this.#time.dateTime = new Date(at).toISOString();
    this.#time.title = moment(at);
    setText(this.#time, dayAndSeconds(at));
    this.#app.hidden = !hasSubject;
    this.#app.href = linkTo(spansApplications ? { changes: "", ...(zone && { zone }), kind, until: at } : { app });
    setText(this.#app, spansApplications ? `${count(applications)} applications` : (app ?? ""));
    const text = `${describeEvent(event)}${spansApplications && zone ? `, all in ${zone}` : ""}${who === null ? "" : " by "}`;
    setText(this.#text, hasSubject ? `: ${text}` : text.charAt(0).toUpperCase() + text.slice(1));
    setText(this.#user, who ?? "");
    setText(this.#reason, reason === null ? "" : ` “${reason}”`);
    if (spansApplications) {
      this.#showNames(event.applications ?? [], applications, (name) => create("a", { href: linkTo({ app: name }) }, name));
    } else {
      this.#showNames(event.ids, event.instances, (id) => create("a", { href: linkToInstance(app, id), data: { instance: JSON.stringify([app, id]) } }, id));
    }
  }

  /**
   * @param {string[]} names
   * @param {number} total
   * @param {(name: string) => HTMLElement} createLink
   */
  #showNames(names, total, createLink) {
    const signature = JSON.stringify([names, total]);
    if (this.#namesSignature === signature) return;
    this.#namesSignature = signature;
    const listed = names.slice(0, MAX_LISTED_NAMES);
    const links = listed.flatMap((name, index) => (index > 0 ? [", ", createLink(name)] : [createLink(name)]));
    this.#names.replaceChildren(...links, listed.length > 0 && total > listed.length ? ` and ${count(total - listed.length)} more` : "");
  }
}
