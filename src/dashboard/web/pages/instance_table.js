// The instance table. A list that fits in one response is rendered whole. A longer one is virtualized: only the rows near
// the viewport exist, and all are as tall as the tallest seen so far, so that long IDs wrap instead of being cut off.

import { create, required } from "../shared/dom.js";
import { KeyedChildren } from "../shared/elements.js";
import { InstanceRow, addressOf } from "./instance_row.js";
import { standingWord } from "../shared/marks.js";

/**
 * @typedef {import("./instance_row.js").Instance} Instance
 * @typedef {{matched: number, offset: number, instances: Instance[]}} InstancePage
 * @typedef {{sort: string, order: string, showsApplication: boolean}} TableOptions
 * @typedef {{name: string, label: string, textOf: (instance: Instance) => string}} Column
 */

/** @type {Column[]} Each name is also a value of the API's `sort` parameter. */
const COLUMNS = [
  { name: "instance", label: "Instance", textOf: ({ id }) => id },
  { name: "status", label: "Status", textOf: ({ standing, overridden }) => `● ${standingWord(standing)}${overridden ? " override " : ""}` },
  { name: "application", label: "Application", textOf: ({ app }) => app },
  { name: "address", label: "Address", textOf: addressOf },
  { name: "zone", label: "Zone", textOf: ({ zone }) => zone ?? "" },
  { name: "version", label: "Version", textOf: ({ version }) => version ?? "" },
  { name: "renewed", label: "Last heartbeat", textOf: () => "no heartbeat for" },
];
/** In characters. A column with longer values wraps rather than squeezing the others. */
const MAX_COLUMN_WIDTH = 64;
const COLUMN_PADDING = 3;
const MIN_ROW_HEIGHT_PX = 28;
/** Firefox cannot lay out an element taller than about 17 million pixels. */
const MAX_TABLE_HEIGHT_PX = 16_000_000;
const OVERSCAN_ROWS = 4;

/** @param {Instance} instance */
const keyOf = ({ app, id }) => JSON.stringify([app, id]);

export class InstanceTable {
  #table = required("instance-table");
  #body = required("rows");
  #headers;
  #rows = new KeyedChildren(this.#body, () => new InstanceRow(() => this.#instances));
  /** @type {Instance[]} */
  #instances = [];
  /**
   * The longest value seen in each column. Widths only grow, so that columns stay put while the user scrolls.
   * @type {Map<string, number>}
   */
  #widths = new Map();
  #rowHeight = MIN_ROW_HEIGHT_PX;
  #measuredWidth = 0;
  /** The row that has or last had the focus. */
  #activeKey = "";

  /** @param {(sort: string, order: string) => void} onSort */
  constructor(onSort) {
    this.#headers = COLUMNS.map(({ name, label }) => {
      const button = create("button", { type: "button" }, label);
      const header = create("th", { scope: "col", role: "columnheader", data: { column: name } }, button);
      button.addEventListener("click", () => onSort(name, header.getAttribute("aria-sort") === "ascending" ? "desc" : "asc"));
      return header;
    });
    const selectHeader = create("th", { scope: "col", role: "columnheader" }, create("span", { className: "hidden" }, "Select"));
    required("instance-columns").append(selectHeader, ...this.#headers);
    // The column headers stick below the page header, whose height changes as it wraps.
    const pageHeader = /** @type {HTMLElement} */ (document.querySelector("body > header"));
    new ResizeObserver(() => this.#table.style.setProperty("--header-height", `${pageHeader.offsetHeight}px`)).observe(pageHeader);
    this.#body.addEventListener("focusin", () => {
      const focused = this.focused();
      this.#activeKey = focused ? keyOf(focused) : "";
      for (const row of this.rows()) row.isTabStop = row.instance === focused;
    });
  }

  /** @returns {InstanceRow[]} */
  rows() {
    return this.#rows.items();
  }

  focused() {
    return this.rows().find((row) => row.element.contains(document.activeElement))?.instance ?? null;
  }

  /** Forgets what was measured for the previous query. */
  reset() {
    this.#widths.clear();
    this.#measuredWidth = 0;
    this.#activeKey = "";
  }

  /** @param {number} index */
  scrollToRow(index) {
    scrollBy({ top: this.#body.getBoundingClientRect().top + index * this.#rowHeight });
  }

  /**
   * Returns the indexes of the rows that should be rendered, which `page` may not contain.
   * @param {InstancePage} page
   * @param {TableOptions} options
   * @param {number} maxRows The most rows that one response can contain.
   * @param {() => void} showTimes Fills in the cells that change every second, which can affect a row's height.
   */
  show({ matched, offset, instances }, options, maxRows, showTimes) {
    this.#instances = instances;
    const columns = this.#showColumns(options);
    const isVirtual = matched > maxRows;
    this.#table.hidden = matched === 0;
    this.#table.setAttribute("aria-rowcount", `${matched + 1}`);
    this.#table.classList.toggle("virtual", isVirtual);
    this.#body.style.setProperty("--count", `${matched}`);
    this.#body.style.setProperty("--row-height", `${this.#rowHeight}px`);

    const firstVisible = Math.max(0, -this.#body.getBoundingClientRect().top) / this.#rowHeight;
    const begin = isVirtual ? Math.max(0, Math.floor(firstVisible) - OVERSCAN_ROWS) : 0;
    const length = isVirtual ? Math.min(maxRows, Math.ceil(innerHeight / MIN_ROW_HEIGHT_PX) + 2 * OVERSCAN_ROWS) : matched;
    const end = Math.min(matched, begin + length);
    const rendered = instances
      .map((instance, position) => ({ instance, index: offset + position, isTabStop: keyOf(instance) === this.#activeKey, columns }))
      .filter(({ index, isTabStop }) => isTabStop || (index >= begin && index < end));
    if (rendered.length > 0 && !rendered.some(({ isTabStop }) => isTabStop)) rendered[0].isTabStop = true;
    this.#rows.show(rendered.map((row) => [keyOf(row.instance), row]));
    showTimes();
    if (isVirtual && rendered.length > 0) this.#fitRowHeight(matched, firstVisible);
    return { begin, end };
  }

  /**
   * Returns the names of the visible columns.
   * @param {TableOptions} options
   */
  #showColumns({ sort, order, showsApplication }) {
    /** @type {string[]} */
    const visible = [];
    const tracks = COLUMNS.flatMap(({ name, label, textOf }, index) => {
      const width = Math.max(this.#widths.get(name) ?? 0, ...this.#instances.map((instance) => textOf(instance).length));
      this.#widths.set(name, width);
      const header = this.#headers[index];
      header.hidden = width === 0 || (name === "application" && !showsApplication);
      if (name === sort) header.setAttribute("aria-sort", order === "desc" ? "descending" : "ascending");
      else header.removeAttribute("aria-sort");
      if (header.hidden) return [];
      visible.push(name);
      return [`minmax(0, ${Math.min(MAX_COLUMN_WIDTH, Math.max(width, label.length)) + COLUMN_PADDING}fr)`];
    });
    this.#table.style.setProperty("--columns", tracks.join(" "));
    return visible;
  }

  /**
   * @param {number} matched
   * @param {number} firstVisible The row to keep at the top of the viewport.
   */
  #fitRowHeight(matched, firstVisible) {
    const previous = this.#rowHeight;
    const isResized = this.#measuredWidth !== this.#body.clientWidth;
    this.#measuredWidth = this.#body.clientWidth;
    if (isResized) this.#body.style.setProperty("--min-row-height", "0px");
    const tallest = Math.max(isResized ? MIN_ROW_HEIGHT_PX : previous, ...this.rows().map((row) => row.element.offsetHeight));
    this.#rowHeight = Math.min(tallest, Math.floor(MAX_TABLE_HEIGHT_PX / matched));
    for (const name of ["--row-height", "--min-row-height"]) this.#body.style.setProperty(name, `${this.#rowHeight}px`);
    if (this.#rowHeight !== previous && firstVisible > 0) this.scrollToRow(firstVisible);
  }
}
