// The Timeline panel of an application's page: the chart, and the events of its range or of the selection.

import { linkTo } from "./address.js";
import { Question } from "./api.js";
import { create, required } from "./dom.js";
import { setText } from "./elements.js";
import { EventFeed } from "./event_feed.js";
import { FailureLine } from "./failure.js";
import { dayAndSeconds, timeZones } from "./format.js";
import { HISTORY_DISABLED, RANGES, describeGap, parseEpochMs } from "./history.js";
import { TimelineChart } from "./timeline_chart.js";

/**
 * @typedef {import("./history.js").TimeRange} TimeRange
 * @typedef {import("./history.js").Timeline} Timeline
 */

/** Few enough to keep the instances below within reach. */
const PAGE_SIZE = 10;
/** A shorter selection is shown with its surroundings. */
const MIN_ZOOM_MS = 60_000;
/** A held arrow key changes the selection many times a second, and browsers rate-limit URL updates. */
const DEBOUNCE_MS = 150;
const MAX_LISTED_GAPS = 3;

const chart = new TimelineChart(select);
const failureLine = new FailureLine();
const request = new Question(receive, (/** @type {object | null} */ failure) => {
  if (failure !== null) isStale = true;
  failureLine.show(failure, timeline !== null);
});
const feed = new EventFeed(required("application-latest"), { pageSize: PAGE_SIZE, onActivity: () => { isStale = true; } });
const rangeButtons = RANGES.map(({ name, label }) => create("button", { type: "button", value: name }, label));

let app = "";
let range = RANGES[0];
/** @type {TimeRange | null} */
let selection = null;
/**
 * What the chart shows, or null if it follows the current time.
 * @type {TimeRange | null}
 */
let zoom = null;
/** @type {Timeline | null} */
let timeline = null;
let isStale = false;
let timeZone = "";
let debounce = 0;
/** @type {(options: {isStep: boolean}) => void} */
let onChange;

/** @param {typeof onChange} listener Called when the user changes the range or the selection. */
export function begin(listener) {
  onChange = listener;
  required("timeline-chart").append(failureLine.element, chart.element);
  required("timeline-ranges").append(...rangeButtons);
  rangeButtons.forEach((button, index) => button.addEventListener("click", () => {
    range = RANGES[index];
    selection = null;
    reload();
    onChange({ isStep: true });
  }));
  required("timeline-selection").addEventListener("click", () => {
    select(null);
    required("timeline-events-title").focus();
  });
}

/** @returns {Record<string, string>} */
export const urlParameters = () => ({
  ...(range !== RANGES[0] && { range: range.name }),
  ...(selection && { since: `${selection.since}`, until: `${selection.until}` }),
});

/**
 * @param {string} name Empty hides the panel.
 * @param {Record<string, string>} parameters From the URL, so possibly invalid.
 */
export function open(name, parameters) {
  const previous = JSON.stringify([app, urlParameters()]);
  const [since, until] = [parameters.since, parameters.until].map(parseEpochMs);
  app = name;
  range = (app !== "" && RANGES.find((candidate) => candidate.name === parameters.range)) || RANGES[0];
  selection = app !== "" && since !== null && until !== null && since <= until ? { since, until } : null;
  if (JSON.stringify([app, urlParameters()]) !== previous) reload();
}

export const application = () => app;

/** @param {import("./history.js").NodeState} state */
export function tick(state) {
  if (app === "") return;
  feed.tick(state);
  if (timeZone !== timeZones()[0]) draw();
  const hasNewBucket = timeline !== null && zoom === null && state.now_ms - timeline.now_ms > timeline.bucket_ms;
  if ((isStale || hasNewBucket) && request.isDue(true)) refresh();
}

/**
 * @param {TimeRange | null} selected
 * @param {boolean} zooms
 */
function select(selected, zooms = false) {
  const isStep = zooms || (selection === null) !== (selected === null);
  selection = selected;
  if (zooms || (selected === null && zoom !== null)) {
    reload();
  } else {
    drawSelection();
    clearTimeout(debounce);
    debounce = setTimeout(() => {
      updateFeed();
      onChange({ isStep: false });
    }, DEBOUNCE_MS);
  }
  if (isStep) onChange({ isStep });
}

function reload() {
  clearTimeout(debounce);
  zoom = selection && { since: Math.max(0, Math.min(selection.since, selection.until - MIN_ZOOM_MS)), until: selection.until };
  timeline = null;
  request.forget();
  failureLine.show(null, false);
  required("timeline").hidden = app === "";
  draw();
  updateFeed();
  if (app !== "") refresh();
}

function refresh() {
  isStale = false;
  const period = zoom === null ? `since=${range.name}` : `since=${zoom.since}&until=${zoom.until}`;
  request.ask(`api/applications/${encodeURIComponent(app)}/timeline?${period}`);
}

function updateFeed() {
  const emptyText = `No events in ${selection ? "the selected range" : range.period}`;
  feed.setQuery(app === "" ? null : { filters: { app }, ...(selection ?? { lastMs: range.ms }), emptyText });
}

/** @param {Timeline} response */
function receive(response) {
  timeline = response;
  draw();
}

function draw() {
  [timeZone] = timeZones();
  for (const button of rangeButtons) button.setAttribute("aria-pressed", `${zoom === null && button.value === range.name}`);
  chart.show(timeline);
  const gaps = timeline?.gaps ?? [];
  const notes = [
    ...(timeline?.is_disabled ? [HISTORY_DISABLED] : []),
    ...gaps.slice(0, MAX_LISTED_GAPS).map(describeGap),
    ...(gaps.length > MAX_LISTED_GAPS ? [`The chart shows ${gaps.length - MAX_LISTED_GAPS} more gaps.`] : []),
    ...(timeline?.has_more_marks ? [`Only the newest ${timeline.marks.length} alerts and actions are marked.`] : []),
  ];
  setText(required("timeline-notes"), notes.join(" "));
  drawSelection();
}

function drawSelection() {
  const fillsChart = selection?.since === zoom?.since && selection?.until === zoom?.until;
  chart.setSelection(fillsChart ? null : selection);
  const chip = required("timeline-selection");
  const text = selection ? `${dayAndSeconds(selection.since)} – ${dayAndSeconds(selection.until)}` : "";
  chip.hidden = selection === null;
  chip.setAttribute("aria-label", `Clear selection ${text}`);
  setText(chip, `${text} ×`);
  setText(required("timeline-events-title"), selection ? "Events in" : `Events in ${range.period}`);
  required("application-changes").setAttribute("href", linkTo({ changes: "", app }));
}
