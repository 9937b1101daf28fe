// An instance of the list, in two lines.

import { linkTo, linkToInstance } from "./address.js";
import { element, setText } from "./elements.js";
import { span } from "./format.js";
import { leaseState } from "./lease.js";
import { showStanding } from "./marks.js";
import * as selection from "./selection.js";

export class Card {
  #check = element("input", { type: "checkbox", tabIndex: -1 });
  #link = element("a", { data: { stop: "" } });
  #status = element("span", { className: "status" });
  #held = element("span", { className: "tag", hidden: true }, "override");
  #app = element("a", { tabIndex: -1 });
  #where = element("span", {});
  #lease = element("span", { className: "renewed", hidden: true });
  #instance = null;
  element = element("li", {}, this.#check,
    element("p", { className: "name" }, this.#link, " ", this.#held), this.#status,
    element("p", { className: "where" }, this.#lease, this.#app, this.#where));

  /** `focused` is called with this card, `listed` returns the instances of the list. */
  constructor({ focused, listed }) {
    this.#check.addEventListener("click", (event) => selection.toggle(this.#instance, { isRange: event.shiftKey, among: listed() }));
    this.#link.addEventListener("focus", () => focused(this));
  }

  get instance() {
    return this.#instance;
  }

  /** Whether the tabulator stops here: it does so at one card of the list. */
  set isStop(is) {
    this.#link.tabIndex = is ? 0 : -1;
  }

  /** Shows an instance at its place in a list of `matched` ones. */
  show({ instance, index, isStop, place: { column, columns, top, height }, matched, showsApp }) {
    this.#instance = instance;
    const { app, id, label, ip, host, port, secure_port: securePort, zone, version, standing, overridden } = instance;
    const { style } = this.element;
    style.inlineSize = `${100 / columns}%`;
    style.blockSize = `${height}px`;
    style.insetInlineStart = `${column * (100 / columns)}%`;
    style.insetBlockStart = `${top}px`;
    this.element.setAttribute("aria-posinset", index + 1);
    this.element.setAttribute("aria-setsize", matched);
    setText(this.#link, label);
    this.#link.title = id;
    this.#link.href = linkToInstance(app, id);
    this.#link.dataset.instance = JSON.stringify([app, id]);
    this.isStop = isStop;
    this.#check.setAttribute("aria-label", `Select ${id}`);
    showStanding(this.#status, standing);
    this.#held.hidden = overridden === null;
    setText(this.#app, app);
    this.#app.hidden = !showsApp;
    this.#app.href = linkTo({ app });
    const usedPort = port ?? securePort;
    // The port is last: on a narrow card it may be cut off.
    const parts = [...(version === null ? [] : [version]), zone ?? "no zone", `${ip || host}${usedPort === null ? "" : `:${usedPort}`}`];
    setText(this.#where, `${showsApp ? " · " : ""}${parts.join(" · ")}`);
    this.showSelection();
  }

  showSelection() {
    const isSelected = selection.has(this.#instance);
    this.#check.checked = isSelected;
    this.element.dataset.selected = isSelected ? "selected" : "";
  }

  /** Shows the state of the lease if it is not as usual. */
  showTimes(now, node) {
    const { kind, text } = leaseState(this.#instance, now, node);
    this.#lease.hidden = kind === "" || kind === "late";
    this.#lease.dataset.lease = kind;
    setText(this.#lease, this.#lease.hidden ? "" : `${text} · `);
    this.#status.title = `Updated ${span(now - this.#instance.updated_ms)} ago`;
  }
}
