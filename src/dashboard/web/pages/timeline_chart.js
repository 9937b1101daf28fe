// Draws an application's timeline, and lets the user select a range of it with a pointer or the keyboard.

import { create } from "../shared/dom.js";
import { setText, svg } from "../shared/elements.js";
import { describeEvent, isAlertEnd, isCrash } from "../shared/event_text.js";
import { count, dayAndSeconds, dayAndTime, dayOfMonth, momentNear, shortened, timeOfDay, timeZones } from "../shared/format.js";

/**
 * @typedef {import("../shared/history.js").Bucket} Bucket
 * @typedef {import("../shared/history.js").EventRow} EventRow
 * @typedef {import("../shared/history.js").TimeRange} TimeRange
 * @typedef {import("../shared/history.js").Timeline} Timeline
 */

const MINUTE_MS = 60_000;
const DAY_MINUTES = 1440;
const TICK_MINUTES = [0.25, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720, DAY_MINUTES, 2 * DAY_MINUTES];
const MIN_TICK_SPACING_PX = 70;
const LABEL_CHARACTER_PX = 7.5;
const MAX_VERSION_LENGTH = 20;
const MAX_DESCRIBED_MARKS = 2;
const KEY_STEPS = new Map([["ArrowLeft", -1], ["ArrowRight", 1], ["PageDown", -10], ["PageUp", 10], ["Home", -Infinity], ["End", Infinity]]);
/** Each entry is shown while the chart has an element with its class or marker. */
const LEGEND = {
  area: { healthy: "Healthy", "partly-healthy": "Changing", registered: "Not healthy", missing: "No history" },
  marker: { "version-line": "Version", critical: "Critical", warning: "Warning", resolved: "Resolved", crash: "Crash", action: "Operator action" },
};
const HINT = "Drag to zoom, or select with Shift and the arrow keys and press Enter.";

/** @param {number} fraction */
const percent = (fraction) => `${fraction * 100}%`;

export class TimelineChart {
  #drawing = create("div", { className: "drawing" });
  #highlight = create("div", { className: "highlight", hidden: true });
  #cursorLine = create("div", { className: "cursor", hidden: true });
  #plot = create("div", { className: "plot", tabIndex: 0, role: "slider", "aria-label": "Timeline of healthy instances", "aria-valuemin": 0, "aria-valuenow": 0 },
    this.#drawing, this.#highlight, this.#cursorLine);
  #scale = create("div", { className: "scale", "aria-hidden": "true" });
  #axis = create("div", { className: "axis", "aria-hidden": "true" });
  #readout = create("p", { className: "readout" }, HINT);
  #legend = create("ul", { className: "legend", "aria-label": "Legend" });
  element = create("div", { className: "chart" }, this.#scale, this.#plot, this.#axis, this.#legend, this.#readout);

  /** @type {Timeline | null} */
  #timeline = null;
  /** @type {TimeRange | null} */
  #selection = null;
  /**
   * The start of the bucket under the cursor. A time rather than an index, because the buckets shift as time passes.
   * @type {number | null}
   */
  #cursor = null;
  /**
   * The start of the bucket from which a selection is being extended.
   * @type {number | null}
   */
  #anchor = null;
  #isDragging = false;
  #onSelect;

  /** @param {(selection: TimeRange | null, zooms?: boolean) => void} onSelect */
  constructor(onSelect) {
    this.#onSelect = onSelect;
    const plot = this.#plot;
    plot.addEventListener("pointerdown", (event) => {
      if (event.button !== 0 || this.#timeline === null) return;
      plot.setPointerCapture(event.pointerId);
      this.#isDragging = true;
      this.#movePointer(event);
      this.#anchor = this.#cursor;
      this.#drawOverlay();
    });
    plot.addEventListener("pointermove", (event) => this.#movePointer(event));
    plot.addEventListener("pointerup", () => {
      if (!this.#isDragging) return;
      this.#isDragging = false;
      this.#onSelect(this.#pendingRange(), this.#anchor !== this.#cursor);
    });
    plot.addEventListener("pointercancel", () => {
      this.#isDragging = false;
      this.#drawOverlay();
    });
    plot.addEventListener("pointerleave", () => document.activeElement !== plot && this.#hideCursor());
    plot.addEventListener("blur", () => this.#hideCursor());
    plot.addEventListener("focus", () => this.#moveCursor(this.#cursor ?? this.#selection?.until ?? Infinity));
    plot.addEventListener("keydown", (event) => this.#handleKey(event));
    new ResizeObserver(() => this.#draw()).observe(plot);
  }

  /** @param {Timeline | null} timeline */
  show(timeline) {
    this.#timeline = timeline !== null && timeline.buckets.length > 0 ? timeline : null;
    if (this.#timeline === null) this.#cursor = this.#anchor = null;
    this.#draw();
  }

  /** @param {TimeRange | null} selection */
  setSelection(selection) {
    this.#selection = selection;
    if (selection === null) this.#anchor = null;
    this.#drawOverlay();
  }

  /** @param {PointerEvent} event */
  #movePointer({ clientX }) {
    if (this.#timeline === null) return;
    const { left, width } = this.#plot.getBoundingClientRect();
    this.#moveCursor(this.#timeline.from_ms + ((clientX - left) / width) * durationOf(this.#timeline));
  }

  /** @param {KeyboardEvent} event */
  #handleKey(event) {
    if (this.#timeline === null || event.altKey || event.ctrlKey || event.metaKey) return;
    if (this.#cursor === null) this.#moveCursor(Infinity);
    const step = KEY_STEPS.get(event.key);
    if (step !== undefined) {
      this.#anchor = event.shiftKey ? (this.#anchor ?? this.#cursor) : null;
      this.#moveCursor((this.#cursor ?? 0) + step * this.#timeline.bucket_ms);
      if (event.shiftKey) this.#onSelect(this.#pendingRange());
    } else if (event.key === "Enter" || event.key === " ") {
      this.#anchor ??= this.#cursor;
      this.#onSelect(this.#pendingRange(), this.#anchor !== this.#cursor);
    } else if (event.key === "Escape") {
      this.#onSelect(null);
    } else {
      return;
    }
    event.preventDefault();
  }

  /** @param {number} at */
  #moveCursor(at) {
    if (this.#timeline === null) return;
    this.#cursor = this.#timeline.from_ms + bucketIndex(this.#timeline, at) * this.#timeline.bucket_ms;
    this.#drawOverlay();
  }

  #hideCursor() {
    this.#cursor = null;
    this.#drawOverlay();
  }

  /** @returns {TimeRange | null} The buckets from the anchor to the cursor. */
  #pendingRange() {
    if (this.#timeline === null || this.#anchor === null || this.#cursor === null) return null;
    return { since: Math.min(this.#anchor, this.#cursor), until: Math.max(this.#anchor, this.#cursor) + this.#timeline.bucket_ms - 1 };
  }

  #draw() {
    const timeline = this.#timeline;
    if (timeline === null) {
      for (const part of [this.#drawing, this.#scale, this.#axis]) part.replaceChildren();
    } else {
      const width = this.#plot.clientWidth;
      const max = Math.max(1, ...timeline.buckets.map((bucket) => bucket?.max_registered ?? 0));
      this.#drawing.replaceChildren(drawCounts(timeline.buckets, max), ...drawMissing(timeline), ...drawVersions(timeline, width), ...drawMarks(timeline));
      this.#legend.replaceChildren(...drawLegend(this.#drawing));
      this.#scale.replaceChildren(create("span", {}, count(max)), create("span", {}, "0"));
      this.#axis.replaceChildren(...drawTicks(timeline, width));
      this.#plot.setAttribute("aria-valuemax", `${timeline.buckets.length - 1}`);
    }
    this.#drawOverlay();
  }

  #drawOverlay() {
    const timeline = this.#timeline;
    const range = this.#isDragging ? this.#pendingRange() : this.#selection;
    this.#highlight.hidden = timeline === null || range === null;
    this.#cursorLine.hidden = timeline === null || this.#cursor === null;
    if (timeline !== null && range !== null) spanPeriod(this.#highlight, timeline, range.since, range.until + 1);
    if (timeline === null || this.#cursor === null) {
      setText(this.#readout, HINT);
      return;
    }
    const index = bucketIndex(timeline, this.#cursor);
    const text = describeBucket(timeline, index);
    spanPeriod(this.#cursorLine, timeline, this.#cursor, this.#cursor + timeline.bucket_ms);
    setText(this.#readout, text);
    this.#plot.setAttribute("aria-valuenow", `${index}`);
    this.#plot.setAttribute("aria-valuetext", text);
  }
}

/** @param {HTMLElement} drawing */
function drawLegend(drawing) {
  return Object.entries(LEGEND).flatMap(([type, labels]) => Object.entries(labels)
    .filter(([name]) => drawing.querySelector(`.${name}, [data-marker=${name}]`))
    .map(([name, label]) => create("li", { data: { [type]: name } }, label)));
}

/** @param {Timeline} timeline */
const durationOf = ({ buckets, bucket_ms: bucketMs }) => buckets.length * bucketMs;

/** @type {(timeline: Timeline, at: number) => number} */
const fractionAt = (timeline, at) => Math.min(1, Math.max(0, (at - timeline.from_ms) / durationOf(timeline)));

/** @type {(timeline: Timeline, at: number) => number} */
const bucketIndex = ({ buckets, from_ms: from, bucket_ms: bucketMs }, at) => Math.min(buckets.length - 1, Math.max(0, Math.floor((at - from) / bucketMs)));

/** @type {(target: HTMLElement, timeline: Timeline, from: number, to: number) => HTMLElement} */
function spanPeriod(target, timeline, from, to) {
  target.style.left = percent(fractionAt(timeline, from));
  target.style.width = percent(fractionAt(timeline, to) - fractionAt(timeline, from));
  return target;
}

/** @param {EventRow} mark */
const describeMark = (mark) => `${describeEvent(mark)}${mark.who ? ` by ${mark.who}` : ""}${mark.reason ? ` “${mark.reason}”` : ""}`;

/** @type {(timeline: Timeline, index: number) => string} */
function describeBucket(timeline, index) {
  const bucket = timeline.buckets[index];
  const isInBucket = (/** @type {{at_ms: number}} */ { at_ms: at }) => bucketIndex(timeline, at) === index;
  const marks = timeline.marks.filter(isInBucket);
  const healthy = bucket && [...new Set([bucket.min_healthy, bucket.max_healthy])].map(count).join("–");
  const parts = [
    bucket ? `${healthy} of ${count(bucket.max_registered)} healthy` : "no history on this node",
    ...timeline.versions.filter(isInBucket).map(({ version }) => `version ${version}`),
    ...marks.slice(0, MAX_DESCRIBED_MARKS).map(describeMark),
    ...(marks.length > MAX_DESCRIBED_MARKS ? [`${count(marks.length - MAX_DESCRIBED_MARKS)} more`] : []),
  ];
  return `${dayAndSeconds(timeline.from_ms + index * timeline.bucket_ms)}: ${parts.join(" · ")}`;
}

/**
 * Draws the minimum in front, so that a dip shorter than a bucket stays visible.
 * @param {(Bucket | null)[]} buckets
 * @param {number} max
 */
function drawCounts(buckets, max) {
  const area = (/** @type {string} */ name, /** @type {(bucket: Bucket) => number} */ valueOf) => {
    const steps = buckets.map((bucket, index) => `V${max - (bucket ? valueOf(bucket) : 0)}H${index + 1}`);
    return svg("path", { class: name, d: `M0 ${max}${steps.join("")}V${max}Z` });
  };
  const outline = buckets.map((bucket, index) => (bucket ? `${buckets[index - 1] ? "V" : `M${index} `}${max - bucket.min_healthy}H${index + 1}` : ""));
  return svg("svg", { viewBox: `0 0 ${buckets.length} ${max}`, preserveAspectRatio: "none", "aria-hidden": "true" },
    area("registered", (bucket) => bucket.max_registered),
    area("partly-healthy", (bucket) => bucket.max_healthy),
    area("healthy", (bucket) => bucket.min_healthy),
    svg("path", { class: "outline", d: outline.join("") }));
}

/**
 * Hatches the buckets without history, and gaps that are shorter than a bucket.
 * @param {Timeline} timeline
 */
function drawMissing(timeline) {
  const { buckets, from_ms: from, bucket_ms: bucketMs, gaps } = timeline;
  const isMissing = buckets.map((bucket, index) => {
    const start = from + index * bucketMs;
    return bucket === null || gaps.some((gap) => gap.from_ms < start + bucketMs && gap.to_ms > start);
  });
  return isMissing.flatMap((missing, first) => {
    if (!missing || isMissing[first - 1]) return [];
    const end = [...isMissing, false].indexOf(false, first);
    return [spanPeriod(create("div", { className: "missing" }), timeline, from + first * bucketMs, from + end * bucketMs)];
  });
}

/**
 * Where labels would overlap, only the newer version has one.
 * @param {Timeline} timeline
 * @param {number} width
 */
function drawVersions(timeline, width) {
  let freeUntil = width;
  return timeline.versions.toReversed().flatMap(({ at_ms: at, version }) => {
    const fraction = fractionAt(timeline, at);
    const line = create("div", { className: "version-line" });
    line.style.left = percent(fraction);
    const text = shortened(version, MAX_VERSION_LENGTH);
    const labelWidth = (text.length + 1) * LABEL_CHARACTER_PX;
    const left = Math.min(fraction * width, width - labelWidth);
    if (left + labelWidth > freeUntil) return [line];
    freeUntil = left;
    const label = create("span", { className: "version-label", title: `Version ${version}` }, text);
    label.style.left = `${left}px`;
    label.style.maxWidth = `${labelWidth}px`;
    return [line, label];
  });
}

/** @param {EventRow} mark */
function markerType(mark) {
  if (mark.kind === "self_preservation") return mark.begins ? "warning" : "resolved";
  if (isCrash(mark.kind, mark.reason)) return "crash";
  // Only a probe gives a reason for a status.
  if (mark.kind === "status") return mark.reason?.startsWith("crashed") ? "crash" : "warning";
  if (mark.kind !== "alert") return "action";
  if (isAlertEnd(mark)) return "resolved";
  return mark.alert?.severity === "critical" ? "critical" : "warning";
}

/** @param {Timeline} timeline */
function drawMarks(timeline) {
  return timeline.marks.toReversed().map((mark) => {
    const type = markerType(mark);
    const marker = create("span", { className: "marker", title: `${dayAndSeconds(mark.at_ms)}: ${describeMark(mark)}`, data: { marker: type } });
    marker.style.left = percent(fractionAt(timeline, mark.at_ms));
    return marker;
  });
}

/** @type {(timeline: Timeline, width: number) => HTMLElement[]} */
function drawTicks(timeline, width) {
  const duration = durationOf(timeline);
  const minutes = TICK_MINUTES.find((candidate) => ((candidate * MINUTE_MS) / duration) * width >= MIN_TICK_SPACING_PX);
  if (minutes === undefined) return [];
  const stepMs = minutes * MINUTE_MS;
  const offsetAt = (/** @type {number} */ at) => (timeZones()[0] === "UTC" ? 0 : new Date(at).getTimezoneOffset() * MINUTE_MS);
  const ticks = [];
  // Steps in wall-clock time, so that ticks stay on round hours across a daylight saving change.
  for (let wall = Math.ceil((timeline.from_ms - offsetAt(timeline.from_ms)) / stepMs) * stepMs; ; wall += stepMs) {
    const at = wall + offsetAt(wall + offsetAt(wall));
    const fraction = fractionAt(timeline, at);
    if ((1 - fraction) * width < MIN_TICK_SPACING_PX / 4) return ticks;
    const tick = create("span", { title: dayAndTime(at) }, wall % (DAY_MINUTES * MINUTE_MS) === 0 ? dayOfMonth(at) : minutes < 1 ? momentNear(at, at) : timeOfDay(at));
    tick.style.left = percent(fraction);
    ticks.push(tick);
  }
}
