// The Events page: filters, kept in the URL, above an event feed.

import { create, required } from "../shared/dom.js";
import { EventFeed } from "../shared/event_feed.js";
import { EVENT_KINDS } from "../shared/event_text.js";
import { timeZones } from "../shared/format.js";
import { RANGES, parseEpochMs } from "../shared/history.js";

/** @typedef {{applications: {name: string}[], zones: string[]}} Overview */

const PAGE_SIZE = 100;
const DEBOUNCE_MS = 250;
const MAX_SUGGESTIONS = 1000;

const KINDS = new Map([
  ["", "All"],
  ...Object.entries(EVENT_KINDS).map(([kind, { label }]) => /** @type {[string, string]} */ ([kind, label])),
  ["alert_ended", "Resolved alerts"],
  ["gone", "Expired or deregistered"],
]);
const TIME_FILTERS = ["since", "until"];
const FILTERS = ["app", "id", "zone", "who", "kind", ...TIME_FILTERS];

const feed = new EventFeed(required("changes-lines"), { pageSize: PAGE_SIZE });
const rangeButtons = [...RANGES, { name: "", label: "All" }].map(({ name, label }) => create("button", { type: "button", value: name }, label));
const field = (/** @type {string} */ name) => /** @type {HTMLInputElement} */ (required(`changes-${name}`));

/** @type {Record<string, string>} */
let query = {};
let isShown = false;
let debounce = 0;
let fieldsTimeZone = "";
/** @type {() => Overview | null} */
let getOverview;
/** @type {Overview | null} */
let suggested = null;

/**
 * @param {() => void} onQueryChange
 * @param {() => Overview | null} overview Supplies the suggested applications and zones.
 */
export function begin(onQueryChange, overview) {
  getOverview = overview;
  field("kind").replaceChildren(...[...KINDS].map(([value, label]) => create("option", { value }, label)));
  required("changes-ranges").append(...rangeButtons);
  for (const button of rangeButtons) {
    button.addEventListener("click", () => {
      open({ ...query, since: "", until: "", range: button.value });
      onQueryChange();
    });
  }
  const form = required("changes-filters");
  const toggle = required("changes-toggle");
  toggle.addEventListener("click", () => toggle.setAttribute("aria-expanded", `${form.classList.toggle("expanded")}`));
  form.addEventListener("submit", (event) => event.preventDefault());
  form.addEventListener("input", () => {
    clearTimeout(debounce);
    debounce = setTimeout(() => {
      open({ ...query, ...Object.fromEntries(FILTERS.map((name) => [name, readField(name)])) });
      onQueryChange();
    }, DEBOUNCE_MS);
  });
}

export const urlParameters = () => ({ changes: "", ...query });

/** @param {Record<string, string>} parameters From the URL, so possibly invalid. */
export function open(parameters) {
  const isValid = (/** @type {string} */ name) =>
    name === "kind" ? KINDS.has(parameters.kind) : !TIME_FILTERS.includes(name) || parseEpochMs(parameters[name]) !== null;
  query = Object.fromEntries(FILTERS.filter((name) => parameters[name] && isValid(name)).map((name) => [name, parameters[name]]));
  const hasTimes = TIME_FILTERS.some((name) => name in query);
  if (!hasTimes && RANGES.some(({ name }) => name === parameters.range)) query.range = parameters.range;
  for (const button of rangeButtons) button.setAttribute("aria-pressed", `${!hasTimes && button.value === (query.range ?? "")}`);
  const active = FILTERS.filter((name) => name in query).length;
  required("changes-toggle").textContent = active > 0 ? `Filters (${active})` : "Filters";
  fillFields();
  updateFeed();
}

/** @param {boolean} shown */
export function setShown(shown) {
  isShown = shown;
  suggested = null;
  updateFeed();
}

/** @param {import("../shared/history.js").NodeState} state */
export function tick(state) {
  if (!isShown) return;
  feed.tick(state);
  if (fieldsTimeZone !== timeZones()[0]) fillFields();
  if (suggested !== null) return;
  suggested = getOverview();
  const suggest = (/** @type {string} */ id, /** @type {string[]} */ names) => required(id).replaceChildren(...names.map((value) => create("option", { value })));
  suggest("known-applications", (suggested?.applications ?? []).slice(0, MAX_SUGGESTIONS).map(({ name }) => name).sort());
  suggest("known-zones", suggested?.zones ?? []);
}

function updateFeed() {
  const { since, until, range, ...filters } = query;
  const lastMs = RANGES.find(({ name }) => name === range)?.ms;
  const emptyText = Object.keys(query).length > 0 ? "No events match these filters" : "No events";
  const isReversed = Number(since) > Number(until);
  required("changes-error").textContent = isReversed ? "From must be earlier than To." : "";
  feed.setQuery(isShown && !isReversed ? { filters: { ...filters, partial: "yes" }, since: parseEpochMs(since), until: parseEpochMs(until), lastMs, emptyText } : null);
}

const isUtc = () => timeZones()[0] === "UTC";

function fillFields() {
  [fieldsTimeZone] = timeZones();
  for (const name of FILTERS) {
    if (document.activeElement === field(name)) continue;
    field(name).value = TIME_FILTERS.includes(name) ? toFieldTime(query[name]) : (query[name] ?? "");
  }
}

/** @param {string | undefined} text Epoch milliseconds. */
function toFieldTime(text) {
  const epochMs = parseEpochMs(text);
  if (epochMs === null) return "";
  const offsetMs = isUtc() ? 0 : new Date(epochMs).getTimezoneOffset() * 60_000;
  return new Date(epochMs - offsetMs).toISOString().slice(0, 19);
}

/** @param {string} name */
function readField(name) {
  const value = field(name).value.trim();
  if (!TIME_FILTERS.includes(name) || value === "") return value;
  // The field has whole seconds, and `until` includes all of its second.
  return `${Date.parse(isUtc() ? `${value}Z` : value) + (name === "until" ? 999 : 0)}`;
}
