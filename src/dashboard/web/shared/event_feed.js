// A live, paged list of the events that match a query.
//
// A query with few matches scans the node's whole history. The feed therefore polls only the last minutes, and repeats the
// full query when that result changes.

import { Question } from "./api.js";
import { deploymentKey, isInProgress } from "./deployments.js";
import { create } from "./dom.js";
import { setText } from "./elements.js";
import { EventList, sentenceLayout } from "./event_list.js";
import { tableLayout } from "./event_table.js";
import { FailureLine } from "./failure.js";
import { timeZones } from "./format.js";
import { HISTORY_DISABLED, describeHistoryStart, nextOf, seqOf } from "./history.js";

/**
 * @typedef {import("./history.js").EventPage} EventPage
 * @typedef {import("./history.js").EventRow} EventRow
 *
 * @typedef {object} FeedQuery
 * @property {Record<string, string>} filters Parameters of `GET /api/changes`.
 * @property {number | null} [since]
 * @property {number | null} [until]
 * @property {number} [lastMs] A moving window that ends now, in place of `since`.
 * @property {string} emptyText Without a final period.
 */

/** Longer than the ten minutes over which a node collapses repeats. */
const PROBE_WINDOW_MS = 15 * 60_000;
/** Events also leave the result, through retention or a moving window. */
const MAX_AGE_MS = 5 * 60_000;
/** Rows beyond this are dropped, and can be loaded again. */
const MAX_OLDER_ROWS = 2000;
/** These filters select single events, which a deployment's row would hide. */
const NARROW_FILTERS = ["id", "zone", "who", "kind"];

/** @param {Partial<EventPage>} page */
const signatureOf = ({ changes = [], gaps = [] }) => JSON.stringify([changes, gaps]);

export class EventFeed {
  #parent;
  #list;
  #deploymentList;
  #pageSize;
  #onActivity;
  #failureLine = new FailureLine();
  #coverage = create("p", { className: "coverage" });
  #loadOlder = create("button", { type: "button", className: "load-older", hidden: true }, "Load older events");
  #isPaged;
  #newestRequest = new Question(this.#receiveNewest.bind(this), this.#showFailure.bind(this));
  #olderRequest = new Question(this.#receiveOlder.bind(this), this.#showOlderFailure.bind(this));
  #probeRequest = new Question(this.#receiveProbe.bind(this), (/** @type {object | null} */ failure) => {
    // The full query reports the failure.
    if (failure !== null) this.#isStale = true;
  });

  /** @type {FeedQuery | null} */
  #query = null;
  /** @type {EventPage | null} */
  #newest = null;
  /** @type {EventRow[]} */
  #olderRows = [];
  /** @type {import("./history.js").HistoryGap[]} */
  #olderGaps = [];
  /** @type {Map<string, import("./history.js").Deployment>} Those of the older rows. */
  #olderDeployments = new Map();
  #now = 0;
  /** @type {bigint | null} */
  #cursor = null;
  #isStale = false;
  #probeSignature = signatureOf({});
  #probedIndex = -1;
  #timeZone = "";

  /**
   * @param {HTMLElement} list A list or a table. The feed adds its notices and its button next to this element.
   * @param {object} options
   * @param {number} options.pageSize
   * @param {number} [options.maxRows] Disables paging.
   * @param {import("./deployments.js").DeploymentList} [options.deploymentList]
   * @param {() => void} [options.onActivity] Reports new events that match the filters, whether or not they are in the time range.
   */
  constructor(list, { pageSize, maxRows = Infinity, deploymentList, onActivity = () => {} }) {
    this.#parent = list;
    this.#list = new EventList(list instanceof HTMLTableElement ? tableLayout(list) : sentenceLayout(list), maxRows, () => this.#draw());
    this.#deploymentList = deploymentList;
    this.#pageSize = pageSize;
    this.#isPaged = maxRows === Infinity;
    this.#onActivity = onActivity;
    list.before(this.#failureLine.element);
    list.after(this.#coverage, this.#loadOlder);
    this.#loadOlder.addEventListener("click", () => {
      if (!this.#olderRequest.isPending) this.#olderRequest.ask(this.#url({ before: `${this.#cursor}` }));
    });
  }

  /** @param {FeedQuery | null} query Null stops polling. */
  setQuery(query) {
    if (JSON.stringify(query) === JSON.stringify(this.#query)) return;
    this.#query = query;
    for (const request of [this.#newestRequest, this.#probeRequest]) request.forget();
    this.#newest = null;
    this.#probeSignature = signatureOf({});
    this.#dropOlder(null);
    this.#showFailure(null);
    this.#draw();
    if (query !== null) this.#refresh();
  }

  /** @param {import("./history.js").NodeState} state */
  tick({ now_ms: now, view_index: index }) {
    if (this.#query === null) return;
    this.#now = now;
    if (this.#timeZone !== timeZones()[0] || this.#newest?.deployments?.some(isInProgress)) this.#draw();
    const isDue = this.#isStale || this.#newest === null || now - this.#newest.now_ms > MAX_AGE_MS;
    if (isDue && this.#newestRequest.isDue(true)) this.#refresh();
    if (this.#probeRequest.isDue(index !== this.#probedIndex)) {
      this.#probedIndex = index;
      this.#probeRequest.ask(`api/changes?${new URLSearchParams({ ...this.#query.filters, since: `${PROBE_WINDOW_MS / 1000}s`, limit: "1" })}`);
    }
  }

  /** @param {Record<string, string>} paging */
  #url(paging = {}) {
    const { filters, since, until, lastMs } = this.#query ?? {};
    const parameters = new URLSearchParams({ ...filters, limit: `${this.#pageSize}`, ...paging });
    if (!NARROW_FILTERS.some((name) => parameters.has(name))) parameters.set("deployments", "yes");
    if (since || lastMs) parameters.set("since", lastMs ? `${lastMs / 1000}s` : `${since}`);
    if (typeof until === "number") parameters.set("until", `${until}`);
    return `api/changes?${parameters}`;
  }

  #refresh() {
    this.#isStale = false;
    this.#newestRequest.ask(this.#url());
  }

  /** @param {EventPage} page */
  #receiveProbe(page) {
    const signature = signatureOf(page);
    if (signature === this.#probeSignature) return;
    this.#probeSignature = signature;
    this.#onActivity();
    if ((this.#query?.until ?? Infinity) < page.now_ms - PROBE_WINDOW_MS) return;
    this.#isStale = true;
    if (this.#newestRequest.isDue(true)) this.#refresh();
  }

  /** @param {EventPage} page */
  #receiveNewest(page) {
    const previous = this.#newest;
    const next = nextOf(page);
    const newestSeq = previous?.changes[0] ? seqOf(previous.changes[0]) : 0n;
    const hasOlder = this.#olderRows.length > 0 || this.#olderRequest.isPending;
    // If more than a page of events arrived, the loaded rows no longer connect to the newest.
    if (hasOlder && previous !== null && next !== null && next <= newestSeq + 1n) {
      this.#olderRows.unshift(...previous.changes.filter((row) => seqOf(row) < next));
      this.#addOlderContext(previous);
      if (this.#olderRows.length > MAX_OLDER_ROWS && !this.#olderRequest.isPending) {
        this.#cursor = seqOf(this.#olderRows[MAX_OLDER_ROWS]) + 1n;
        this.#olderRows.length = MAX_OLDER_ROWS;
      }
    } else {
      this.#dropOlder(next);
    }
    this.#newest = page;
    this.#draw();
  }

  /** @param {EventPage} page */
  #receiveOlder(page) {
    this.#olderRows.push(...page.changes);
    this.#addOlderContext(page);
    this.#cursor = nextOf(page);
    this.#draw();
  }

  /** @param {EventPage} page */
  #addOlderContext({ gaps = [], deployments = [] }) {
    // The newest page lists a deployment for as long as it is in progress, and takes precedence.
    for (const deployment of deployments) this.#olderDeployments.set(deploymentKey(deployment), isInProgress(deployment) ? { ...deployment, state: "incomplete" } : deployment);
    this.#olderGaps = [...new Map([...this.#olderGaps, ...gaps].map((gap) => [gap.from_ms, gap])).values()];
  }

  /** @param {bigint | null} cursor */
  #dropOlder(cursor) {
    this.#olderRequest.forget();
    this.#olderRows = [];
    this.#olderGaps = [];
    this.#olderDeployments.clear();
    this.#cursor = cursor;
  }

  /** @param {object | null} failure */
  #showFailure(failure) {
    if (failure !== null) this.#isStale = true;
    this.#parent.dataset.answer = failure === null ? "" : "old";
    this.#failureLine.show(failure, this.#newest !== null);
  }

  /** @param {{text: string} | null} failure */
  #showOlderFailure(failure) {
    if (failure !== null) setText(this.#coverage, `Could not load older events: ${failure.text.replace("; retrying", "")}`);
  }

  #draw() {
    [this.#timeZone] = timeZones();
    const rows = [...(this.#newest?.changes ?? []), ...this.#olderRows];
    const gaps = [...this.#olderGaps, ...(this.#newest?.gaps ?? [])];
    const deployments = [...(this.#newest?.deployments ?? []), ...this.#olderDeployments.values()];
    const now = Math.max(this.#now, this.#newest?.now_ms ?? 0);
    // The node reports each deployment as it was at the end of the range.
    const asOf = Math.min(now, this.#query?.until ?? now);
    this.#list.show(rows, gaps, deployments, asOf);
    this.#deploymentList?.show(asOf === now ? deployments : [], now);
    this.#parent.setAttribute("aria-busy", `${this.#newest === null}`);
    setText(this.#coverage, this.#describeCoverage(rows.length === 0, gaps));
    this.#loadOlder.hidden = !this.#isPaged || this.#cursor === null;
  }

  /**
   * An empty list must not suggest that nothing happened in a period that this node has no history for.
   * @param {boolean} isEmpty
   * @param {import("./history.js").HistoryGap[]} gaps
   */
  #describeCoverage(isEmpty, gaps) {
    if (this.#newest === null || this.#query === null) return "";
    const { now_ms: now, since_ms: historyStart, is_disabled: isDisabled } = this.#newest;
    if (isDisabled) return HISTORY_DISABLED;
    if (this.#cursor !== null) return isEmpty ? "No matches among the newest events." : "";
    const { since, lastMs, emptyText } = this.#query;
    const start = (lastMs ? now - lastMs : (since ?? 0)) < historyStart ? describeHistoryStart(historyStart) : "";
    // A gap at the start of the history already has a row.
    if (!isEmpty) return gaps.some((gap) => gap.to_ms === historyStart) ? "" : start;
    return gaps.length > 0 || start !== "" ? `${emptyText}, but this node’s history does not cover the whole period. ${start}`.trim() : `${emptyText}.`;
  }
}
