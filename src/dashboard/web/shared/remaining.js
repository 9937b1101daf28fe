// What remains of applications without some of their instances, and the warning if that is nobody.

import { element } from "./elements.js";
import { count } from "./format.js";

/** What remains is said of so many applications, and names so many zones of each. */
const MOST_DESCRIBED = 3;

let applications;
let readAgain;

/**
 * `findApplications` returns the last known applications, or null. `read` reads them again, and returns the instances that it is
 * given as they are then.
 */
export function begin(findApplications, read) {
  applications = findApplications;
  readAgain = read;
}

/** The applications of which somebody is up, and nobody stays. */
const leftEmpty = (left) => left.filter(({ stay, up }) => stay === 0 && up > 0).map(({ app }) => app);

/** The applications that lose a healthy instance, and keep none or fewer than their min-instances. */
const leftShort = (left) => left.filter(({ stay, up, minimum }) => stay < minimum && stay < up);

/** What remains of the applications without these instances; empty if that is not known. */
export function rest(instances) {
  const left = remaining(instances).filter(({ isKnown }) => isKnown);
  const empty = leftEmpty(left);
  if (empty.length > 0) return `${empty.join(", ")} will have no healthy instances`;
  const short = leftShort(left).map(({ app, stay, minimum }) => `${app} keeps ${count(stay)} healthy, below its min-instances of ${count(minimum)}`);
  if (short.length > 0) return short.join("; ");
  const more = left.length > MOST_DESCRIBED ? `; and ${count(left.length - MOST_DESCRIBED)} more` : "";
  return left.slice(0, MOST_DESCRIBED).map(({ app, stay, total, zones, emptied }) => {
    const lost = emptied.length > MOST_DESCRIBED ? [`${emptied.length} zones`] : emptied;
    const where = lost.length > 0 ? `, none in ${lost.join(" and ")}` : zones > 1 ? ` in ${zones} zones` : "";
    return `${app} keeps ${count(stay)} of ${count(total)} healthy${where}`;
  }).join("; ") + more;
}

/** For each application of the instances: how many stay up, in how many zones, and the zones in which nobody does. */
function remaining(instances) {
  const known = applications() ?? [];
  return [...new Set(instances.map(({ app }) => app))].map((app) => {
    const found = known.find(({ name }) => name === app);
    const going = instances.filter((one) => one.app === app && one.standing === "UP");
    const up = found?.counts.up ?? 0;
    const zones = Object.entries(found?.zones ?? {}).filter(([, [upThere]]) => upThere > 0);
    const emptied = zones.filter(([name, [upThere]]) => going.filter(({ zone }) => zone === name).length >= upThere).map(([name]) => name);
    const stay = Math.max(0, up - going.length);
    return { app, up, total: found?.total ?? instances.length, stay, minimum: found?.min_instances ?? 1, zones: zones.length, emptied, isKnown: found !== undefined };
  });
}

/**
 * The part of a question that says what remains, and wants a name typed if that is nobody. The page's numbers may lack the last
 * changes, so it shows them only until it has read them again.
 */
export class Remaining {
  #typed = element("input", { autocomplete: "off", spellcheck: false });
  /** What has to be typed; null if somebody remains. */
  #needed = null;
  #text = "";
  #reading;
  element = element("div", { className: "remaining" });

  constructor(instances) {
    this.#show(instances);
    this.#reading = readAgain(instances).then((present) => this.#show(present));
  }

  #show(instances) {
    const text = rest(instances);
    // Somebody may be typing.
    if (text === this.#text) return;
    this.#text = text;
    const left = remaining(instances);
    const empty = leftShort(left).map(({ app }) => app);
    if (empty.length === 0) {
      this.#needed = null;
      this.element.replaceChildren(text && element("p", { className: "rest" }, `${text}.`));
      return;
    }
    this.#needed = empty.length === 1 ? empty[0] : `${empty.length} applications`;
    this.element.replaceChildren(
      element("p", { className: "failed" }, `${instances.length === 1 && leftEmpty(left).length > 0 ? "This is the last healthy instance. " : ""}${text}.`),
      element("label", {}, `Type ${this.#needed} to confirm`, this.#typed));
  }

  /** Whether the node must reject the action if too few instances remain by then. False once a name was required. */
  get keepsMinimum() {
    return this.#needed === null;
  }

  /** Why the action must not begin yet, or null. */
  async objection() {
    await this.#reading;
    if (this.#needed === null || this.#typed.value.trim().toUpperCase() === this.#needed.toUpperCase()) return null;
    this.#typed.focus();
    return `Type ${this.#needed} to confirm.`;
  }
}
