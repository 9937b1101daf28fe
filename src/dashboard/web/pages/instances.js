// The list of instances, with search and filters. It requests the part that the table needs, so that a list can be of any
// length.

import { linkTo } from "../shared/address.js";
import { Question } from "../shared/api.js";
import { KeyedChildren, announce, byId, element, setText } from "../shared/elements.js";
import { FailureLine } from "../shared/failure.js";
import { STATUSES, count, plural, shortened } from "../shared/format.js";
import { InstanceTable } from "./instance_table.js";
import { standingWord } from "../shared/marks.js";
import { showNothing } from "./nothing_found.js";
import * as selection from "../shared/selection.js";

/** The node answers with so many instances at most. */
const LIMIT = 200;
const TYPING_MS = 200;
const LONGEST_SEARCH = 80;
/** If an answer takes longer, the present rows are marked as those of an earlier search. */
const SLOW_MS = 700;

const NOT_UP = "DOWN,CRASHED,NOT_SERVING,SILENT,OUT_OF_SERVICE,STARTING,UNKNOWN";
const STANDINGS = ["SILENT", "CRASHED", "NOT_SERVING", ...STATUSES];
const SORTS = ["application", "instance", "status", "host", "address", "zone", "version", "renewed", "changed"];
const START = { q: "", app: "", status: "", zone: "", host: "", version: "", overridden: "", lanes: "", sort: "", order: "asc" };
/** The parameters that other pages of the dashboard do not have. */
export const PARAMETERS = ["instances", "offset", ...Object.keys(START)];

const question = new Question(receive, showFailure);
const failureLine = new FailureLine();
const list = byId("rows");
const table = new InstanceTable((sort, order) => ask({ sort, order }, { isStep: false }));

let query = null;
let listed = null;
/** The first instance that is asked for. */
let offset = 0;
let node = null;
let now = 0;
let typing = 0;
let slowness = 0;
/** Whether a person caused the latest request. */
let isAwaited = false;
let isShown = false;
let onChange;
let beginSearch;
/** The row to scroll to once the list has arrived. */
let scrollTarget = 0;
let isDrawDue = false;
/** The first instance that is found is to be opened. */
let isOpening = false;
/** The filters under which instances were selected. */
let selectionFilters = "";

/** `onQuery` is called when the query changes, `onSearch` when somebody begins to search. `isApplication` tests a name. */
export function begin(onQuery, onSearch, isApplication) {
  onChange = onQuery;
  beginSearch = onSearch;
  byId("filters").after(failureLine.element);
  byId("search").addEventListener("input", (event) => {
    clearTimeout(typing);
    isOpening = false;
    typing = setTimeout(() => search(event.target.value), TYPING_MS);
  });
  byId("search").addEventListener("keydown", (event) => {
    if (event.key !== "Enter") return;
    clearTimeout(typing);
    const app = event.target.value.trim().toUpperCase();
    if (isApplication(app)) {
      event.target.value = "";
      location.hash = linkTo({ app });
      return;
    }
    search(event.target.value);
    isOpening = true;
  });
  byId("find").addEventListener("submit", (event) => event.preventDefault());
  byId("status").addEventListener("change", (event) => ask({ status: event.target.value }));
  byId("zone").addEventListener("change", (event) => ask({ zone: event.target.value }));
  byId("include-lanes").addEventListener("change", (event) => ask({ lanes: event.target.checked ? "yes" : "" }));
  byId("sort").addEventListener("change", (event) => {
    const [sort, order = "asc"] = event.target.value.split(" ");
    ask({ sort, order }, { isStep: false });
  });
  byId("offer").addEventListener("click", (event) => {
    byId("search").value = "";
    ask({ q: "", status: event.target.value });
  });
  byId("select-all").addEventListener("click", () => selection.selectMatching(apiFilters()));
  window.addEventListener("scroll", drawSoon, { passive: true });
  new ResizeObserver(drawSoon).observe(list);
  selection.onChange(() => table.rows().forEach((row) => row.showSelection()));
}

const isMetadata = (name) => name.startsWith("meta.");
const isDifferent = ([name, value]) => value !== (START[name] ?? "");

/** The parameters that describe the page. */
export function described() {
  const different = Object.entries(query).filter(isDifferent);
  return different.length > 0 ? Object.fromEntries(different) : { instances: "" };
}

/** The filters without the order. */
function filters() {
  const { sort, order, ...wanted } = query;
  return Object.fromEntries(Object.entries(wanted).filter(([, value]) => value !== ""));
}

/** The API includes lanes by default, and the page does not. */
export const apiFilters = () => ({ lanes: "no", ...filters() });

export const application = () => query?.app ?? "";

/** Shows the list for an address's parameters. */
export function open(given) {
  const wanted = understood(given);
  const first = /^\d{1,9}$/.test(given.offset ?? "") ? Number(given.offset) : 0;
  if (query !== null && JSON.stringify(wanted) === JSON.stringify(query) && first === 0) return;
  clearTimeout(typing);
  query = wanted;
  offset = first;
  byId("search").value = query.q;
  update({ scrollsTo: first });
}

/** Leaves out unknown names and values: somebody may have typed the address. */
function understood(given) {
  const { q = "", app = "", status = "", zone = "", host = "", version = "", overridden = "", lanes, sort, order } = given;
  const standings = status.toUpperCase().split(",").filter((standing) => STANDINGS.includes(standing));
  return {
    q: q.trim().slice(0, LONGEST_SEARCH),
    app,
    status: standings.join(","),
    zone,
    host,
    version,
    overridden: ["yes", "no"].includes(overridden) ? overridden : START.overridden,
    lanes: lanes === "yes" ? lanes : START.lanes,
    sort: SORTS.includes(sort) ? sort : START.sort,
    order: order === "desc" ? order : START.order,
    ...Object.fromEntries(Object.entries(given).filter(([name]) => isMetadata(name) && name.length > 5)),
  };
}

export function setShown(is) {
  const isNew = is && !isShown;
  isShown = is;
  if (!is) isOpening = false;
  if (isNew && query !== null) refresh();
}

/** Called every second with the node's state. */
export function tick(state) {
  node = state;
  now = state.now_ms;
  if (!isShown) return;
  showTimes();
  if (question.isDue(listed?.view_index !== state.view_index)) refresh();
}

/** Called when the events stop. A request for the list then finds the reason, if the node answers. */
export function connectionLost() {
  if (isShown && question.isDue(true)) refresh();
}

/** Looks everywhere, whatever was chosen before: Back brings the filters back. */
function search(text) {
  const q = text.trim();
  const isElsewhere = beginSearch();
  const isNarrow = q !== "" && Object.keys(filters()).some((name) => name !== "q" && name !== "lanes");
  if (isNarrow) query = { ...START, lanes: query.lanes, sort: query.sort, order: query.order };
  ask({ q }, { isStep: isElsewhere || isNarrow });
}

const clear = () => {
  byId("search").value = "";
  ask({ ...Object.fromEntries(Object.keys(query).map((name) => [name, ""])), order: START.order });
};

/** Changes the query, and returns to the beginning. */
function ask(part, { isStep = true } = {}) {
  query = { ...query, ...part };
  offset = 0;
  onChange({ isStep });
  update();
}

function update({ scrollsTo = 0 } = {}) {
  isAwaited = true;
  isOpening = false;
  scrollTarget = scrollsTo;
  if (selectionFilters !== JSON.stringify(filters())) selection.clear();
  selectionFilters = JSON.stringify(filters());
  clearTimeout(slowness);
  slowness = setTimeout(() => setOld(true), SLOW_MS);
  drawFilters();
  if (isShown && list.getBoundingClientRect().top < 0) byId("instances").scrollIntoView();
  if (isShown) refresh();
}

const sortColumn = () => query.sort || (query.app === "" ? "application" : "status");

export function refresh() {
  return question.ask(`api/instances?${new URLSearchParams({ ...apiFilters(), sort: sortColumn(), order: query.order, offset, limit: LIMIT })}`);
}

function showFailure(failure) {
  clearTimeout(slowness);
  // Whoever waited for the instance may be elsewhere before the next answer.
  if (failure !== null) isOpening = false;
  setOld(failure !== null);
  failureLine.show(failure, listed !== null);
}

/** Whether the present rows are from an earlier search, or outdated. */
function setOld(isOld) {
  byId("instances").dataset.answer = isOld && listed !== null ? "old" : "";
}

function receive(received) {
  if (received.instances.length === 0 && received.offset > 0) {
    offset = 0;
    refresh();
    return;
  }
  listed = received;
  if (isAwaited) table.reset();
  selection.renew(listed);
  now = Math.max(now, received.now_ms);
  drawFilters();
  drawMatched();
  draw();
  if (isOpening && listed.matched > 0) list.querySelector("[data-instance]")?.click();
  isOpening = false;
}

function drawSoon() {
  if (isDrawDue || !isShown || listed === null) return;
  isDrawDue = true;
  requestAnimationFrame(() => {
    isDrawDue = false;
    draw();
  });
}

/** Draws the rows on the screen and some around it, and asks for those that are missing. */
function draw() {
  if (!isShown) return;
  const { matched, instances } = listed;
  const show = () => table.show(listed, { sort: sortColumn(), order: query.order, showsApplication: query.app === "" }, LIMIT, showTimes);
  if (scrollTarget > 0) {
    show();
    table.scrollToRow(scrollTarget);
    scrollTarget = 0;
  }
  const { begin, end } = show();
  showNothing(listed.matched > 0 ? null : query, clear);
  const isMissing = begin < listed.offset || end > listed.offset + instances.length;
  // While somebody drags the scroll bar, most places are left before an answer comes. It is drawn, which asks for the next.
  if (isMissing && begin < matched && !question.isPending) {
    const wanted = Math.max(0, begin - Math.floor((LIMIT - (end - begin)) / 2));
    if (wanted !== offset) {
      offset = wanted;
      refresh();
    }
  }
}

function drawFilters() {
  const standings = STANDINGS.map((standing) => [standing, `${standingWord(standing)}${listed ? ` (${count(listed.statuses[standing])})` : ""}`]);
  const known = [["", "All"], [NOT_UP, "Not healthy"], ...standings];
  options(byId("status"), query.status, known, () => query.status.split(",").map(standingWord).join(", "));
  const zones = (listed?.zones ?? []).map(([zone, number]) => [zone, `${shortened(zone)} (${count(number)})`]);
  const moreZones = listed?.more_zones > 0 ? [[null, `and ${count(listed.more_zones)} more`]] : [];
  options(byId("zone"), query.zone, [["", "All"], ...zones, ...moreZones], () => shortened(query.zone));
  byId("include-lanes").checked = query.lanes === "yes";
  const inLanes = listed?.hidden_in_lanes ?? 0;
  byId("lanes-toggle").hidden = query.lanes !== "yes" && inLanes === 0 && document.activeElement !== byId("include-lanes");
  setText(byId("lanes-toggle").lastElementChild, `Include lanes${inLanes > 0 ? ` (${count(inLanes)})` : ""}`);
  const sorts = SORTS.flatMap((sort) => [[sort, sort], [`${sort} desc`, `${sort}, descending`]]);
  const sort = query.sort === "" ? "" : `${query.sort}${query.order === "desc" ? " desc" : ""}`;
  options(byId("sort"), sort, [["", query.app === "" ? "application" : "least healthy first"], ...sorts]);
  const others = Object.entries(query).filter(([name, value]) => value !== "" && (["q", "app", "host", "version", "overridden"].includes(name) || isMetadata(name)));
  narrowed.show(others.map(([name, value]) => [name, value]));
  drawOffer();
}

/** Whoever types the name of a state may want the instances in it, and not those with this word in their names. */
function drawOffer() {
  const typed = query.q.toLowerCase().replace(/[_-]/g, " ");
  const meant = typed.length > 1 ? STANDINGS.find((standing) => standingWord(standing).toLowerCase() === typed) : undefined;
  const offer = byId("offer");
  offer.hidden = meant === undefined;
  offer.value = meant ?? "";
  setText(offer, meant === undefined ? "" : `Status ${standingWord(meant)}${listed ? ` (${count(listed.statuses[meant])})` : ""}`);
}

const narrowed = new KeyedChildren(byId("narrowed"), (name) => {
  const button = element("button", { type: "button", className: "chip", data: { filter: name } });
  button.addEventListener("click", () => {
    if (name === "q") byId("search").value = "";
    ask({ [name]: "" });
  });
  const label = { q: "“", app: "", overridden: "overridden: " }[name] ?? `${name.replace("meta.", "")}: `;
  return {
    element: button,
    show: (value) => {
      setText(button, `${label}${shortened(value)}${name === "q" ? "”" : ""} ×`);
      button.setAttribute("aria-label", `Remove filter ${name === "q" ? "search" : name.replace("meta.", "")} ${value}`);
    },
  };
});

/** Fills a drop-down list. `label` names a value that is not among the usual ones. */
function options(select, value, usual, label = () => value) {
  const wanted = usual.some(([of]) => of === value) ? usual : [...usual, [value, label()]];
  const signature = JSON.stringify(wanted);
  const isMissing = ![...select.options].some((option) => option.value === value);
  // An open drop-down list must not change under the pointer.
  if (select.dataset.signature !== signature && (isMissing || document.activeElement !== select)) {
    select.dataset.signature = signature;
    select.replaceChildren(...wanted.map(([of, text]) => element("option", { value: of, disabled: of === null }, text)));
  }
  select.value = value;
}

function drawMatched() {
  const isAll = listed.matched === listed.total;
  const total = plural(listed.total, "instance", "instances");
  const text = isAll ? total : `${count(listed.matched)} of ${total}`;
  setText(byId("matched"), text);
  // The numbers change all the time, so they are only announced after a search.
  if (isAwaited) announce(text);
  isAwaited = false;
}

function showTimes() {
  for (const row of table.rows()) row.showTimes(now, node);
}

/** The instance that the keyboard is at, or null. */
export const focused = () => table.focused();

/** What the list on the screen says of an instance, if it has it. */
export const standingOf = ({ app, id }) => (isShown ? listed?.instances.find((one) => one.app === app && one.id === id)?.standing : undefined);

/** The instance before or after another one in the list, or null. */
export function neighbour([app, id], step) {
  const at = listed?.instances.findIndex((instance) => instance.app === app && instance.id === id) ?? -1;
  const found = at === -1 ? undefined : listed.instances[at + step];
  return found ? [found.app, found.id] : null;
}
