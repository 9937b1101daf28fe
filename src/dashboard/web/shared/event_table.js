// Renders events as the rows of a table.

import { ProgressBar } from "./deployments.js";
import { create } from "./dom.js";
import { setText } from "./elements.js";
import { EventParts } from "./event_list.js";
import { describeGap } from "./history.js";

const COLUMNS = ["Time", "Application", "Event", "Instance", "User"];

/**
 * Adds the column headings, and returns the layout for an event list.
 * @param {HTMLTableElement} table
 * @returns {import("./event_list.js").EventLayout}
 */
export function tableLayout(table) {
  table.createTHead().append(create("tr", {}, ...COLUMNS.map((name) => create("th", { scope: "col" }, name))));
  return { parent: table.createTBody(), createEvent: () => new EventTableRow(), createGap: () => new GapRow(), createDeployment: (toggle) => new DeploymentRow(toggle) };
}

class GapRow {
  #cell = create("td", { colSpan: COLUMNS.length });
  element = create("tr", { className: "gap" }, this.#cell);

  /** @param {import("./history.js").HistoryGap} gap */
  show(gap) {
    setText(this.#cell, describeGap(gap));
  }
}

class DeploymentRow {
  #parts = new EventParts();
  #button = create("button", { type: "button", className: "disclosure" }, this.#parts.text);
  #progress = new ProgressBar();
  element = create("tr", { className: "deployment" }, ...[this.#parts.time, this.#parts.app, this.#button, this.#progress.element, ""].map((part) => create("td", {}, part)));

  /** @param {() => void} toggle */
  constructor(toggle) {
    this.#button.addEventListener("click", toggle);
  }

  /** @param {import("./event_list.js").DeploymentGroup} group */
  show(group) {
    this.#parts.showDeployment(group);
    this.#button.setAttribute("aria-expanded", `${group.isExpanded}`);
    this.#progress.show(group.deployment);
  }
}

class EventTableRow {
  #parts = new EventParts();
  #address = create("span", { className: "quiet address" });
  element = create("tr", {},
    create("td", {}, this.#parts.time),
    create("td", {}, this.#parts.app),
    create("td", {}, this.#parts.text, this.#parts.reason),
    create("td", {}, this.#parts.names, this.#address),
    create("td", {}, this.#parts.user));

  /** @param {import("./history.js").EventRow} event */
  show(event) {
    this.#parts.show(event, this.element, (text) => text);
    setText(this.#address, event.instances === 1 ? (event.address ?? "") : "");
  }
}
