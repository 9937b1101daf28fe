// A line with the reason why the node does not answer, above its last answer.

import { announce, element, setText } from "./elements.js";
import { momentNear } from "./format.js";

export class FailureLine {
  #text = element("span", {});
  #again = element("button", { type: "button" });
  #failure = null;
  element = element("p", { className: "notice warn unanswered", hidden: true }, this.#text, " ", this.#again);

  constructor() {
    this.#again.addEventListener("click", () => {
      // A reload makes the browser ask for name and password.
      if (this.#failure.isUnknown) return location.reload();
      this.#again.disabled = true;
      return this.#failure.retry();
    });
  }

  /** Shows a failure of a `Question`; null hides the line. `isOld`: an earlier answer is still shown below. */
  show(failure, isOld) {
    this.#failure = failure;
    this.element.hidden = failure === null;
    this.#again.disabled = false;
    if (failure === null) {
      setText(this.#text, "");
      return;
    }
    const { text: reason, isUnknown, asOf = null, retry } = failure;
    const when = asOf === null ? "from an earlier request" : `as of ${momentNear(Date.now(), asOf)}`;
    const text = `Request failed: ${reason}${isOld ? ` Showing data ${when}.` : ""}`;
    if (this.#text.textContent !== text) announce(text);
    setText(this.#text, text);
    setText(this.#again, isUnknown ? "Reload" : "Retry");
    this.#again.hidden = retry === undefined;
  }
}
