// An application's chart, and the events of its range or of the selection.

import { linkTo } from "../shared/address.js";
import { Question } from "../shared/api.js";
import { DeploymentList } from "../shared/deployments.js";
import { create, required } from "../shared/dom.js";
import { setText } from "../shared/elements.js";
import { EventFeed } from "../shared/event_feed.js";
import { FailureLine } from "../shared/failure.js";
import { dayAndSeconds, timeZones } from "../shared/format.js";
import { HISTORY_DISABLED, RANGES, parseEpochMs } from "../shared/history.js";
import { TimelineChart } from "./timeline_chart.js";

/**
 * @typedef {import("../shared/history.js").TimeRange} TimeRange
 * @typedef {import("../shared/history.js").Timeline} Timeline
 */

/** A shorter selection is shown with its surroundings. */
const MIN_ZOOM_MS = 60_000;
/** A held arrow key changes the selection many times a second, and browsers rate-limit URL updates. */
const DEBOUNCE_MS = 150;

export class TimelinePanel {
  #chart = new TimelineChart(this.#select.bind(this));
  #failureLine = new FailureLine();
  #request = new Question(this.#receive.bind(this), (/** @type {object | null} */ failure) => {
    if (failure !== null) this.#isStale = true;
    this.#failureLine.show(failure, this.#timeline !== null);
  });
  #feed = new EventFeed(required("application-latest"), {
    pageSize: 100,
    deploymentList: new DeploymentList(required("application-deployments")),
    onActivity: () => { this.#isStale = true; },
  });
  #rangeButtons = RANGES.map(({ name, label }) => create("button", { type: "button", value: name }, label));
  #onChange;
  #onSelect;

  #app = "";
  #range = RANGES[0];
  /** @type {TimeRange | null} */
  #selection = null;
  /** @type {TimeRange | null} Null while the chart follows the current time. */
  #zoom = null;
  /** @type {number | null} The start of the history, if that is within the range. */
  #fittedSince = null;
  /** @type {Timeline | null} */
  #timeline = null;
  #isStale = false;
  /** The history records a quorum loss only once it is over. */
  #quorumLostAt = Infinity;
  #timeZone = "";
  #debounce = 0;

  /**
   * @param {(options: {isStep: boolean}) => void} onChange Called when the user changes the range or the selection.
   * @param {() => void} onSelect Called first if there is a selection.
   */
  constructor(onChange, onSelect) {
    this.#onChange = onChange;
    this.#onSelect = onSelect;
    required("timeline-chart").append(this.#failureLine.element, this.#chart.element);
    required("timeline-ranges").append(...this.#rangeButtons);
    this.#rangeButtons.forEach((button, index) => button.addEventListener("click", () => {
      this.#range = RANGES[index];
      this.#selection = null;
      this.#reload();
      onChange({ isStep: true });
    }));
    required("timeline-selection").addEventListener("click", () => {
      this.#select(null);
      required("timeline-events-title").focus();
    });
  }

  urlParameters() {
    return { ...(this.#range !== RANGES[0] && { range: this.#range.name }), ...this.#selection };
  }

  /**
   * @param {string} app Empty hides the panel.
   * @param {Record<string, string>} parameters From the URL, so possibly invalid.
   */
  open(app, parameters) {
    const previous = JSON.stringify([this.#app, this.urlParameters()]);
    const [since, until] = [parameters.since, parameters.until].map(parseEpochMs);
    this.#app = app;
    this.#range = (app !== "" && RANGES.find(({ name }) => name === parameters.range)) || RANGES[0];
    this.#selection = app !== "" && since !== null && until !== null && since <= until ? { since, until } : null;
    if (JSON.stringify([app, this.urlParameters()]) !== previous) this.#reload();
  }

  /** @param {import("../shared/history.js").NodeState} state */
  tick(state) {
    this.#feed.tick(state);
    this.#quorumLostAt = state.cluster_summary.quorum_lost ? state.now_ms - state.cluster.last_contact_ms : Infinity;
    if (this.#timeZone !== timeZones()[0]) this.#draw();
    const hasNewBucket = this.#timeline !== null && this.#zoom === null && state.now_ms - this.#timeline.now_ms > this.#timeline.bucket_ms;
    if ((this.#isStale || hasNewBucket) && this.#request.isDue(true)) this.#refresh();
  }

  /** @param {TimeRange | null} selection */
  #select(selection, zooms = false) {
    const isStep = zooms || (this.#selection === null) !== (selection === null);
    this.#selection = selection;
    if (selection !== null) this.#onSelect();
    if (zooms || (selection === null && this.#zoom !== null)) {
      this.#reload();
    } else {
      this.#drawSelection();
      clearTimeout(this.#debounce);
      this.#debounce = setTimeout(() => {
        this.#updateFeed();
        this.#onChange({ isStep: false });
      }, DEBOUNCE_MS);
    }
    if (isStep) this.#onChange({ isStep });
  }

  #reload() {
    const selection = this.#selection;
    clearTimeout(this.#debounce);
    this.#zoom = selection && { since: Math.max(0, Math.min(selection.since, selection.until - MIN_ZOOM_MS)), until: selection.until };
    this.#timeline = null;
    this.#fittedSince = null;
    this.#request.forget();
    this.#failureLine.show(null, false);
    required("timeline").hidden = this.#app === "";
    this.#draw();
    this.#updateFeed();
    if (this.#app !== "") this.#refresh();
  }

  #refresh() {
    this.#isStale = false;
    const period = this.#zoom === null ? `since=${this.#fittedSince ?? this.#range.name}` : `since=${this.#zoom.since}&until=${this.#zoom.until}`;
    this.#request.ask(`api/applications/${encodeURIComponent(this.#app)}/timeline?${period}`);
  }

  #updateFeed() {
    const emptyText = `No events in ${this.#selection ? "the selected range" : this.#range.period}`;
    this.#feed.setQuery(this.#app === "" ? null : { filters: { app: this.#app }, ...(this.#selection ?? { lastMs: this.#range.ms }), emptyText });
  }

  /** @param {Timeline} timeline */
  #receive(timeline) {
    const recordedMs = timeline.now_ms - timeline.since_ms;
    const wasFitted = this.#fittedSince !== null;
    this.#fittedSince = this.#zoom === null && recordedMs > 0 && recordedMs < this.#range.ms ? timeline.since_ms : null;
    if (this.#fittedSince !== null && !wasFitted) {
      // A shorter period has finer buckets.
      this.#refresh();
      return;
    }
    const { buckets, from_ms: from, bucket_ms: bucketMs } = timeline;
    this.#timeline = { ...timeline, buckets: buckets.map((bucket, index) => (from + (index + 1) * bucketMs > this.#quorumLostAt ? null : bucket)) };
    this.#draw();
  }

  #draw() {
    const timeline = this.#timeline;
    [this.#timeZone] = timeZones();
    for (const button of this.#rangeButtons) button.setAttribute("aria-pressed", `${this.#zoom === null && button.value === this.#range.name}`);
    this.#chart.show(timeline);
    const truncation = timeline?.has_more_marks ? `Only the newest ${timeline.marks.length} alerts and actions are marked.` : "";
    setText(required("timeline-notes"), timeline?.is_disabled ? HISTORY_DISABLED : truncation);
    this.#drawSelection();
  }

  #drawSelection() {
    const selection = this.#selection;
    const fillsChart = selection?.since === this.#zoom?.since && selection?.until === this.#zoom?.until;
    this.#chart.setSelection(fillsChart ? null : selection);
    const chip = required("timeline-selection");
    const text = selection ? `${dayAndSeconds(selection.since)} – ${dayAndSeconds(selection.until)}` : "";
    chip.hidden = selection === null;
    chip.setAttribute("aria-label", `Clear selection ${text}`);
    setText(chip, `${text} ×`);
    setText(required("timeline-events-title"), selection ? "Events in" : `Events in ${this.#range.period}`);
    required("application-changes").setAttribute("href", linkTo({ changes: "", app: this.#app }));
  }
}
