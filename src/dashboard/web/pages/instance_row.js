// One row of the instance table.

import { linkTo, linkToInstance } from "../shared/address.js";
import { create } from "../shared/dom.js";
import { setText } from "../shared/elements.js";
import { span } from "../shared/format.js";
import { leaseState } from "../shared/lease.js";
import { showStanding } from "../shared/marks.js";
import { shownState } from "../shared/pending.js";
import * as selection from "../shared/selection.js";

/**
 * @typedef {object} Instance A row of `GET /api/instances`.
 * @property {string} app
 * @property {string} id
 * @property {string} host
 * @property {string} ip
 * @property {number | null} port
 * @property {number | null} secure_port
 * @property {string | null} zone
 * @property {string | null} version
 * @property {string} standing
 * @property {string | null} overridden
 * @property {number} renewed_ms
 * @property {{cause: string, reason: string, until_ms: number} | undefined} hold
 * @property {number} updated_ms
 * @property {number} effective_duration_ms
 * @property {number} overdue_after_ms
 */

/** @param {Instance} instance */
export function addressOf({ ip, host, port, secure_port: securePort }) {
  const address = ip || host;
  const enabledPort = port ?? securePort;
  if (enabledPort === null) return address;
  return address.includes(":") && !address.startsWith("[") ? `[${address}]:${enabledPort}` : `${address}:${enabledPort}`;
}

// The roles are explicit because some browsers drop table semantics when CSS changes `display`.
/** @type {(column: string, ...children: (Node | string)[]) => HTMLElement} */
const cell = (column, ...children) => create("td", { role: "cell", data: { column } }, ...children);

export class InstanceRow {
  #checkbox = create("input", { type: "checkbox", tabIndex: -1 });
  #link = create("a", { data: { stop: "" } });
  #status = create("span", { className: "status" });
  #override = create("span", { className: "tag" }, "override");
  #app = create("a", { tabIndex: -1 });
  #address = cell("address");
  #zone = cell("zone");
  #version = cell("version");
  #heartbeat = cell("renewed");
  #cells = [cell("instance", this.#link), cell("status", this.#status, " ", this.#override), cell("application", this.#app), this.#address, this.#zone, this.#version, this.#heartbeat];
  element = create("tr", { role: "row" }, cell("select", this.#checkbox), ...this.#cells);
  /** @type {Instance | null} */
  instance = null;

  /** @param {() => Instance[]} loadedInstances The instances that a shift-click can select a range of. */
  constructor(loadedInstances) {
    this.#checkbox.addEventListener("click", ({ shiftKey }) => selection.toggle(this.instance, { isRange: shiftKey, among: /** @type {never[]} */ (loadedInstances()) }));
  }

  /** @param {boolean} isTabStop */
  set isTabStop(isTabStop) {
    this.#link.tabIndex = isTabStop ? 0 : -1;
  }

  /** @param {{instance: Instance, index: number, isTabStop: boolean, columns: string[]}} row */
  show({ instance, index, isTabStop, columns }) {
    const { app, id } = instance;
    this.instance = instance;
    this.isTabStop = isTabStop;
    // The header is row 1.
    this.element.setAttribute("aria-rowindex", `${index + 2}`);
    this.element.style.setProperty("--index", `${index}`);
    for (const target of this.#cells) target.hidden = !columns.includes(target.dataset.column ?? "");
    this.#checkbox.setAttribute("aria-label", `Select ${id}`);
    setText(this.#link, id);
    this.#link.href = linkToInstance(app, id);
    this.#link.dataset.instance = JSON.stringify([app, id]);
    this.#override.hidden = instance.overridden === null;
    setText(this.#app, app);
    this.#app.href = linkTo({ app });
    setText(this.#address, addressOf(instance));
    this.#address.title = instance.host;
    setText(this.#zone, instance.zone ?? "");
    setText(this.#version, instance.version ?? "");
    this.showSelection();
  }

  showSelection() {
    this.#checkbox.checked = selection.has(this.instance);
    this.element.dataset.selected = this.#checkbox.checked ? "selected" : "";
  }

  /**
   * @param {number} now
   * @param {import("../shared/history.js").NodeState | null} node The node's last state.
   */
  showTimes(now, node) {
    if (this.instance === null) return;
    showStanding(this.#status, shownState(this.instance, node));
    const { kind, text, sentence } = leaseState(this.instance, now, node);
    if (this.#heartbeat.dataset.lease !== kind) this.#heartbeat.dataset.lease = kind;
    setText(this.#heartbeat, kind === "" || kind === "late" ? sentence : text);
    this.#status.title = `Updated ${span(now - this.instance.updated_ms)} ago`;
  }
}
