// What the actions have done so far: a bar for each, with a button for the opposite action.

import { announce, byId, element, setText } from "./elements.js";

/** So many bars stay when their actions are over: the latest. */
const MOST_OVER = 3;
/** The same for those that are to stay until somebody closes them. */
const MOST_KEPT = 10;

const place = byId("progress");
let bars = [];

export class Progress {
  #text = element("b", {});
  #details = element("span", {});
  #offer = element("button", { type: "button", hidden: true });
  #close = element("button", { type: "button", className: "close", "aria-label": "Close" }, "×");
  #element = element("div", { className: "selection" }, this.#text, this.#details, this.#offer, this.#close);
  #isRunning = true;
  #isKept;
  #isClosed = false;
  #listeners = [];

  /** `isKept`: later actions do not replace its result. */
  constructor({ isKept = false } = {}) {
    this.#isKept = isKept;
    this.#close.addEventListener("click", () => this.close());
    const over = bars.filter((bar) => !bar.#isRunning && bar.#isKept === isKept);
    if (over.length >= (isKept ? MOST_KEPT : MOST_OVER)) over[0].close();
    bars.push(this);
    place.append(this.#element);
    place.hidden = false;
  }

  show(text, details = []) {
    if (this.#isClosed) return;
    // Seconds that are counted down are not worth an interruption.
    if (text.replace(/\d+/g, "") !== this.#text.textContent.replace(/\d+/g, "")) announce(text);
    setText(this.#text, text);
    const more = details.length > 5 ? ` and ${details.length - 5} more` : "";
    setText(this.#details, details.slice(0, 5).join(", ") + more);
  }

  /** Shows how the action ended. */
  finish(text, details = []) {
    this.#isRunning = false;
    this.show(text, details);
  }

  offer(text, act) {
    setText(this.#offer, text);
    this.#offer.hidden = false;
    this.#offer.addEventListener("click", act);
  }

  /** Adds lines that somebody may want to read, of which there may be many. */
  list(title, lines) {
    const items = lines.map((line) => element("li", {}, line));
    this.#details.after(element("details", {}, element("summary", {}, title), element("ul", {}, ...items)));
  }

  onClose(listener) {
    this.#listeners.push(listener);
  }

  close() {
    if (this.#isClosed) return;
    this.#isClosed = true;
    bars = bars.filter((bar) => bar !== this);
    this.#element.remove();
    place.hidden = bars.length === 0;
    for (const listener of this.#listeners) listener();
  }
}
