// The page Now: what is wrong, the instances by state, and the applications, those in trouble first.

import { Question, valueIn } from "./api.js";
import { linkTo } from "./address.js";
import { ChangeLines } from "./changes.js";
import { bringBack, dismiss, isDismissed } from "./dismissed.js";
import { KeyedChildren, announce, byId, element, setText } from "./elements.js";
import { FailureLine } from "./failure.js";
import { firstSteps } from "./first_steps.js";
import { count, shortened } from "./format.js";
import { STANDINGS, Strip } from "./marks.js";
import { TroubleLines, headline, urgent } from "./troubles.js";

const MOST_TROUBLES = 8;
/** Applications are drawn as somebody scrolls to them. */
const APPLICATIONS_AT_ONCE = 60;
const LATEST = 12;
/** More columns of zones fit on no usual screen. */
const MOST_ZONES = 7;
/** If there are more, a zone with a smaller part of the largest one's instances is one of the others. */
const LEAST_SHARE = 0.1;
/** The column of all other zones. No zone is called so. */
const OTHERS = "";
/** The longest head of a column. */
const MOST_LETTERS = 16;

const question = new Question(receive, showFailure);
const latestQuestion = new Question(({ changes }) => latest.show(changes), () => {});
const failureLine = new FailureLine();
const latest = new ChangeLines(byId("latest"));
const counts = new KeyedChildren(byId("counts"), (name) => new Count(name));
const lines = new TroubleLines(byId("troubles"), (trouble) => {
  dismiss(trouble, found());
  drawTroubles();
});
const rows = new KeyedChildren(byId("applications-rows"), () => new ApplicationRow(), { isOneStop: true });

let overview = null;
/** The names of the zones with a column. */
let zones = [];
/** The node's last state. */
let node = null;
let askedIndex = null;
let latestIndex = null;
let showsAll = false;
let rowsShown = APPLICATIONS_AT_ONCE;
let known = new Map();
let isShown = false;
let onVerdict;

/** `onSentence` is called with the verdict, and with the number of troubles that need somebody. */
export function begin(onSentence) {
  onVerdict = onSentence;
  byId("now").firstElementChild.after(failureLine.element);
  byId("more-troubles").addEventListener("click", () => {
    showsAll = !showsAll;
    draw();
  });
  byId("bring-back").addEventListener("click", () => {
    bringBack();
    drawTroubles();
  });
}

const endObserver = new IntersectionObserver((entries) => {
  if (!entries.some((entry) => entry.isIntersecting) || !overview || rowsShown >= overview.applications.length) return;
  rowsShown += APPLICATIONS_AT_ONCE;
  drawApplications();
}, { rootMargin: "600px" });

/** The last overview, or null. */
export const current = () => overview;

export function setShown(is) {
  isShown = is;
  if (is && overview) draw();
}

/** Called every second with the node's state. */
export function tick(state) {
  node = state;
  if (question.isDue(askedIndex !== state.view_index)) refresh();
  if (isShown && latestQuestion.isDue(latestIndex !== state.view_index) && byId("latest").offsetParent) {
    latestIndex = state.view_index;
    latestQuestion.ask(`api/changes?causes=yes&limit=${LATEST}`);
  }
  if (overview) draw();
  else drawTroubles();
}

/** Asks also while the page is hidden, for its title. Only an answer that `isFresh` is sure to have the last changes. */
export function refresh({ isFresh = false } = {}) {
  askedIndex = node?.view_index ?? null;
  return question.ask(isFresh ? "api/applications?fresh=yes" : "api/applications");
}

export function connectionLost() {
  tellNoConnection();
  if (question.isDue(true)) refresh();
}

function receive(received) {
  overview = received;
  zones = columnsOf(overview);
  askedIndex = received.view_index;
  if (document.hidden) node = null;
  draw();
}

const tellNoConnection = () => onVerdict({ level: "bad", text: "No connection" }, 1);

function showFailure(failure) {
  // There are no events either while the page is hidden.
  if (failure !== null && document.hidden) tellNoConnection();
  byId("now").dataset.answer = failure === null ? "" : "old";
  failureLine.show(failure, overview !== null);
}

/** All troubles, the worst first. While the page is hidden, no events come, but overviews do. */
const found = () => (node ?? overview)?.troubles ?? [];

function draw() {
  drawTroubles();
  if (!isShown) return;
  const shown = STANDINGS.filter(([, , name]) => overview.counts[name] > 0 || name === "up");
  const held = overview.counts.overridden;
  counts.show([...shown.map(([, , name]) => [name, overview.counts[name]]), ...(held > 0 ? [["overridden", held]] : [])]);
  drawApplications();
  // Whoever has lost all instances has taken the first steps.
  firstSteps(byId("first-steps"), overview.applications.length === 0, node);
}

function drawTroubles() {
  const all = found();
  const troubles = all.filter((trouble) => !isDismissed(trouble));
  const dismissed = all.length - troubles.length;
  const { verdict } = node ?? overview ?? {};
  if (verdict) {
    const sentence = headline(verdict, all);
    setText(byId("verdict"), sentence.text);
    onVerdict(sentence, urgent(troubles).length);
    tell(troubles);
  }
  if (!isShown) return;
  const now = node?.now_ms ?? overview?.now_ms ?? Date.now();
  const shown = showsAll ? troubles : troubles.slice(0, MOST_TROUBLES);
  lines.show(shown, now);
  const more = byId("more-troubles");
  more.hidden = troubles.length <= MOST_TROUBLES;
  setText(more, showsAll ? "Show fewer" : `And ${troubles.length - MOST_TROUBLES} more`);
  byId("bring-back").hidden = dismissed === 0;
  setText(byId("bring-back"), `Show ${dismissed} dismissed again`);
}

/** Announces which troubles begin and end, and not their numbers, which change all the time. */
function tell(troubles) {
  const present = new Map(urgent(troubles).map((trouble) => [trouble.key, trouble]));
  const begun = [...present].filter(([key]) => !known.has(key)).map(([, { subject, text }]) => `${subject}: ${text}`);
  const over = [...known].filter(([key]) => !present.has(key)).map(([, { subject }]) => `Over: ${subject}.`);
  if (begun.length > 0) announce(begun.slice(0, 3).join(" "), { urgent: true });
  if (over.length > 0) announce(over.slice(0, 3).join(" "));
  known = present;
}

class Count {
  #number = element("b", {});
  element;

  constructor(name) {
    const [standing, word] = STANDINGS.find(([, , of]) => of === name) ?? ["", "Overrides"];
    const href = { overridden: "#overridden=yes", gone: "#changes&kind=expired" }[name] ?? `#status=${standing}`;
    const mark = element("span", { className: "status", data: { status: standing } }, word);
    this.element = element("li", {}, element("a", { href, className: "chip" }, mark, " ", this.#number));
  }

  show(number) {
    setText(this.#number, count(number));
  }
}

/** The zones that get a column: the rarest share one, with the instances in no zone that the node names. */
function columnsOf({ zones: named, applications }) {
  const sizes = new Map(named.map((zone) => [zone, 0]));
  let elsewhere = 0;
  for (const { zones: known, total } of applications) {
    elsewhere += total;
    for (const [zone, [, number]] of Object.entries(known)) {
      sizes.set(zone, (sizes.get(zone) ?? 0) + number);
      elsewhere -= number;
    }
  }
  const largest = [...sizes].sort(([, one], [, other]) => other - one);
  const isAll = largest.length + (elsewhere > 0 ? 1 : 0) <= MOST_ZONES;
  const wanted = isAll ? largest : largest.slice(0, MOST_ZONES - 1).filter(([, size]) => size >= largest[0][1] * LEAST_SHARE);
  const shown = wanted.map(([zone]) => zone).sort();
  return shown.length > 0 && (!isAll || elsewhere > 0) ? [...shown, OTHERS] : shown;
}

/** An application's instances in each column: how many are up, and how many there are or were. */
function placesOf({ zones: known, counts: { up }, total }) {
  const places = zones.filter((zone) => zone !== OTHERS).map((zone) => valueIn(known, zone) ?? [0, 0]);
  const rest = places.reduce(([restUp, restTotal], [upThere, there]) => [restUp - upThere, restTotal - there], [up, total]);
  return zones.includes(OTHERS) ? [...places, rest] : places;
}

function drawApplications() {
  const { applications, application_count: all } = overview;
  const sick = applications.filter(({ counts: { up }, total }) => up < total).length;
  // Those that have lost everybody are listed too.
  setText(byId("applications-summary"), `${count(Math.max(all, applications.length))}${sick > 0 ? `, ${sick === 1 ? "the one" : `the ${count(sick)}`} with less than all up first` : ""}`);
  byId("applications").hidden = applications.length === 0;
  const head = byId("applications-head");
  const signature = JSON.stringify(zones);
  if (head.dataset.zones !== signature) {
    head.dataset.zones = signature;
    const cell = (text, className = "", more = {}) => element("th", { scope: "col", className, ...more }, text);
    const zoneCell = (zone) =>
      zone === OTHERS ? cell("others", "num z", { title: "In other zones, or in none" }) : cell(shortened(zone, MOST_LETTERS), "num z", { title: zone, "aria-label": zone });
    const strip = cell(element("span", { className: "hidden" }, "States"), "s");
    head.replaceChildren(cell("Application"), cell("Up", "num"), strip, ...zones.map(zoneCell), cell("Versions", "v"));
  }
  rows.show(applications.slice(0, rowsShown).map((application) => [application.name, { application, signature }]));
  // An observer reports changes only, and the end may be on a tall screen still.
  endObserver.unobserve(byId("applications-end"));
  if (rowsShown < applications.length) endObserver.observe(byId("applications-end"));
}

class ApplicationRow {
  #link = element("a", { data: { stop: "" } });
  #up = element("td", { className: "num up" });
  #strip = new Strip();
  #versions = element("td", { className: "v" });
  #zones = [];
  #signature = null;
  element = element("tr", {}, element("th", { scope: "row" }, this.#link), this.#up, element("td", { className: "s" }, this.#strip.element), this.#versions);

  show({ application, signature }) {
    const { name, total, counts: { up, gone }, versions, more_versions: more } = application;
    setText(this.#link, name);
    this.#link.href = linkTo({ app: name });
    setText(this.#up, `${count(up)}/${count(total)}`);
    this.#up.dataset.share = share(up, total);
    this.#strip.show(application.counts, total);
    if (this.#signature !== signature) {
      this.#signature = signature;
      this.#zones.forEach((cell) => cell.remove());
      this.#zones = zones.map(() => element("td", { className: "num z" }));
      this.#versions.before(...this.#zones);
    }
    const isGone = up + gone === total;
    placesOf(application).forEach((place, at) => this.#showZone(this.#zones[at], linkTo(placeOf(name, zones[at], isGone)), place));
    const named = versions.map(([version, number]) => (versions.length > 1 ? `${version} ×${count(number)}` : version));
    const text = [...named, ...(more > 0 ? [`${more} more`] : [])].join(", ");
    if (this.#versions.title !== text) this.#versions.title = text;
    setText(this.#versions, text);
  }

  #showZone(cell, href, [up, total]) {
    cell.dataset.share = total === 0 ? "nil" : share(up, total);
    const text = total === 0 ? "–" : up < total ? `${count(up)}/${count(total)}` : count(total);
    const isLink = total > 0 && up < total;
    if (cell.textContent !== text) cell.replaceChildren(isLink ? element("a", {}, text) : text);
    if (isLink && cell.firstChild.hash !== href) cell.firstChild.href = href;
  }
}

/** Where the instances of a column are seen that are not up. Those that are gone are in no list, but among the changes. */
function placeOf(app, zone, isGone) {
  const where = zone === OTHERS ? { app } : { app, zone };
  return isGone ? { changes: "", ...where, kind: "expired" } : where;
}

const share = (up, total) => (up === 0 ? "none" : up < total ? "some" : "all");
