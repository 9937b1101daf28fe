// How the states of instances are written and drawn. Shapes tell them apart without colours.

import { element, setText } from "./elements.js";
import { count, plural } from "./format.js";

/** The states in the order in which they are shown, with the name of their number in the node's answers. */
export const STANDINGS = [
  ["DOWN", "Down", "down"],
  ["CRASHED", "Crashed", "crashed"],
  ["NOT_SERVING", "Not serving", "not_serving"],
  ["SILENT", "Missing heartbeats", "silent"],
  ["GONE", "Expired", "gone"],
  ["OUT_OF_SERVICE", "Out of service", "out_of_service"],
  ["STARTING", "Starting", "starting"],
  ["PENDING", "Awaiting heartbeat", "pending"],
  ["UNKNOWN", "Unknown", "unknown"],
  ["UP", "Up", "up"],
];

const WORDS = new Map(STANDINGS.map(([standing, word]) => [standing, word]));

export const standingWord = (standing) => WORDS.get(standing) ?? standing;

/** The number of registered instances, which excludes expired ones. */
export const registered = (counts) => STANDINGS.reduce((sum, [, , name]) => sum + (name === "gone" ? 0 : (counts[name] ?? 0)), 0);

/** Shows a state in an element. */
export function showStanding(target, standing) {
  target.dataset.status = standing;
  setText(target, standingWord(standing));
}

/** A strip with a part for each state of an application's instances. */
export class Strip {
  #parts = new Map();
  element = element("span", { className: "strip", role: "img" });

  show(byState, total) {
    // The hatched part is what the application lacks of its total, which is not the number of expired instances.
    const counts = { ...byState, gone: total - registered(byState) };
    this.element.setAttribute("aria-label", `${count(counts.up)} of ${plural(total, "instance", "instances")} healthy`);
    for (const [standing, , name] of STANDINGS) {
      let part = this.#parts.get(standing);
      if (!part && counts[name] > 0) {
        part = element("i", { data: { status: standing } });
        this.#parts.set(standing, part);
        const later = STANDINGS.slice(STANDINGS.findIndex(([of]) => of === standing) + 1);
        const next = later.map(([of]) => this.#parts.get(of)).find((found) => found);
        this.element.insertBefore(part, next ?? null);
      }
      if (part) {
        part.hidden = counts[name] === 0;
        part.style.flexGrow = counts[name];
      }
    }
  }
}
