// The Overview page: the headline, instance counts, alerts, and applications, least healthy first.

import { AlertList, headlineOf, needsAttention, showSeverity } from "./alerts.js";
import { Question, valueIn } from "./api.js";
import { linkTo } from "./address.js";
import { bringBack, dismiss, isDismissed } from "./dismissed.js";
import { KeyedChildren, announce, byId, element, setText } from "./elements.js";
import { EventFeed } from "./event_feed.js";
import { FailureLine } from "./failure.js";
import { firstSteps } from "./first_steps.js";
import { count, plural, shortened } from "./format.js";
import { STANDINGS, Strip, registered } from "./marks.js";

/** More alerts would push the applications off the first screen. */
const MAX_COLLAPSED_ALERTS = { desktop: 5, phone: 3 };
const PHONE = matchMedia("(max-width: 46rem)");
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
const failureLine = new FailureLine();
const latest = new EventFeed(byId("latest"), { pageSize: LATEST, isPaged: false });
const counts = new KeyedChildren(byId("counts"), (name) => new Count(name));
const lines = new AlertList(byId("alerts"), (alert) => {
  dismiss(alert, health().alerts);
  drawHealth();
});
const rows = new KeyedChildren(byId("applications-rows"), () => new ApplicationRow(), { isOneStop: true });

let overview = null;
/** The names of the zones with a column. */
let zones = [];
/** The node's last state. */
let node = null;
let askedIndex = null;
let showsAll = false;
let showsInfo = false;
let hasVersions = false;
let rowsShown = APPLICATIONS_AT_ONCE;
let known = new Map();
let isShown = false;
let onHeadline;

/** `listener` is called with the headline and the `count` of alerts that need attention. */
export function begin(listener) {
  onHeadline = listener;
  byId("now").firstElementChild.after(failureLine.element);
  byId("more-alerts").addEventListener("click", () => {
    showsAll = !showsAll;
    draw();
  });
  byId("show-info").addEventListener("click", () => {
    showsInfo = !showsInfo;
    drawHealth();
  });
  byId("bring-back").addEventListener("click", () => {
    bringBack();
    drawHealth();
  });
}

const endObserver = new IntersectionObserver((entries) => {
  if (!entries.some((entry) => entry.isIntersecting) || !overview || rowsShown >= overview.applications.length) return;
  rowsShown += APPLICATIONS_AT_ONCE;
  drawApplications();
}, { rootMargin: "600px" });

/** The last overview, or null. */
export const current = () => overview;

export const hasInstances = (app) => overview?.applications.some(({ name, counts }) => name === app && registered(counts) > 0) ?? true;

export function setShown(is) {
  isShown = is;
  if (is && overview) draw();
  showLatest();
}

/** A narrow screen has no room for the recent events. */
const showLatest = () => latest.setQuery(isShown && byId("latest").offsetParent ? { filters: { causes: "yes" }, emptyText: "No events" } : null);

/** Called every second with the node's state. */
export function tick(state) {
  node = state;
  if (question.isDue(askedIndex !== state.view_index)) refresh();
  showLatest();
  latest.tick(state);
  if (overview) draw();
  else drawHealth();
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
  hasVersions = overview.applications.some(({ versions }) => versions.length > 0);
  askedIndex = received.view_index;
  if (document.hidden) node = null;
  draw();
}

const tellNoConnection = () => onHeadline({ severity: "critical", text: "Connection lost", count: 1 });

function showFailure(failure) {
  // There are no events either while the page is hidden.
  if (failure !== null && document.hidden) tellNoConnection();
  byId("now").dataset.answer = failure === null ? "" : "old";
  failureLine.show(failure, overview !== null);
}

/** The headline, counts and alerts all come from this one evaluation. A hidden page gets no events, but still polls the overview. */
const health = () => (node ?? overview)?.health;

function draw() {
  drawHealth();
  if (!isShown) return;
  drawApplications();
  // Whoever has lost all instances has taken the first steps.
  firstSteps(byId("first-steps"), overview.applications.length === 0 && overview.instances === 0, node);
}

function drawHealth() {
  const evaluation = health();
  if (!evaluation) return;
  const { alerts: all, instances, more, now_ms: now } = evaluation;
  const alerts = all.filter((alert) => !isDismissed(alert));
  const dismissed = all.length - alerts.length;
  const headline = headlineOf(evaluation);
  setText(byId("headline"), headline.text);
  byId("headline").dataset.severity = headline.severity ?? (instances.up > 0 ? "ok" : "");
  showSeverity(byId("headline-severity"), headline.severity);
  onHeadline(headline);
  announceChanges(all);
  if (!isShown) return;
  const names = [...STANDINGS.map(([, , name]) => name), "overridden"].filter((name) => instances[name] > 0 || name === "up");
  counts.show(names.map((name) => [name, instances[name]]));
  const urgent = alerts.filter(needsAttention);
  const others = alerts.filter((alert) => !needsAttention(alert));
  const limit = MAX_COLLAPSED_ALERTS[PHONE.matches ? "phone" : "desktop"];
  const isCollapsed = !showsAll && urgent.length > limit;
  lines.show([...(isCollapsed ? urgent.slice(0, limit) : urgent), ...(showsInfo ? others : [])], now);
  byId("alerts").classList.toggle("compact", !showsAll && !showsInfo);
  byId("more-alerts").hidden = urgent.length <= limit;
  setText(byId("more-alerts"), isCollapsed ? `and ${count(headline.count - limit)} more` : "Show fewer");
  showInfoToggle(others);
  const isListEnd = !isCollapsed && (showsInfo || others.length === 0);
  setText(byId("unlisted-alerts"), more > 0 && isListEnd ? `and ${count(more)} more on the Alerts page.` : "");
  byId("bring-back").hidden = dismissed === 0;
  setText(byId("bring-back"), `Show ${count(dismissed)} dismissed`);
}

/** Info and silenced alerts are collapsed into one line. */
function showInfoToggle(alerts) {
  const silenced = alerts.filter(({ silence }) => silence !== null).length;
  const numbers = [[alerts.length - silenced, "info"], [silenced, "silenced"]].filter(([number]) => number > 0);
  const toggle = byId("show-info");
  toggle.hidden = alerts.length === 0;
  toggle.setAttribute("aria-expanded", showsInfo);
  setText(toggle, numbers.map(([number, word]) => `${count(number)} ${word}`).join(", "));
  setText(byId("info-preview"), showsInfo ? "" : alerts.slice(0, 3).map(({ summary }) => summary).join(" · "));
}

/** Announces alerts that start or end, but not their changing numbers. A dismissed or silenced alert has not ended. */
function announceChanges(alerts) {
  const urgent = alerts.filter((alert) => needsAttention(alert) && !isDismissed(alert));
  const started = urgent.filter(({ key }) => !known.has(key));
  const ended = [...known.values()].filter(({ key }) => !alerts.some((alert) => alert.key === key));
  const summaries = (some) => `${some.slice(0, 3).map(({ summary }) => summary).join("; ")}${some.length > 3 ? ` and ${some.length - 3} more` : ""}.`;
  if (started.length > 0) announce(summaries(started), { urgent: true });
  if (ended.length > 0) announce(`No longer listed: ${summaries(ended)}`);
  known = new Map(urgent.map((alert) => [alert.key, alert]));
}

class Count {
  #number = element("b", {});
  element;

  constructor(name) {
    const [standing, word] = STANDINGS.find(([, , of]) => of === name) ?? ["", "Overrides"];
    const href = { overridden: "#overridden=yes", gone: "#changes&kind=expired" }[name] ?? `#status=${standing}`;
    const mark = element("span", { className: "status", data: { status: standing } }, name === "gone" ? `${word} (last hour)` : word);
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
  for (const { zones: known, counts } of applications) {
    elsewhere += registered(counts);
    for (const [zone, [, number]] of Object.entries(known)) {
      sizes.set(zone, (sizes.get(zone) ?? 0) + number);
      elsewhere -= number;
    }
  }
  const largest = [...sizes].filter(([, size]) => size > 0).sort(([, one], [, other]) => other - one);
  const isAll = largest.length + (elsewhere > 0 ? 1 : 0) <= MOST_ZONES;
  const wanted = isAll ? largest : largest.slice(0, MOST_ZONES - 1).filter(([, size]) => size >= largest[0][1] * LEAST_SHARE);
  const shown = wanted.map(([zone]) => zone).sort();
  return shown.length > 0 && (!isAll || elsewhere > 0) ? [...shown, OTHERS] : shown;
}

/** An application's instances in each column: how many are up, and how many are registered. */
function placesOf({ zones: known, counts }) {
  const places = zones.filter((zone) => zone !== OTHERS).map((zone) => valueIn(known, zone) ?? [0, 0]);
  const rest = places.reduce(([restUp, restTotal], [upThere, there]) => [restUp - upThere, restTotal - there], [counts.up, registered(counts)]);
  return zones.includes(OTHERS) ? [...places, rest] : places;
}

function drawApplications() {
  const { applications, more_applications: more, lane_instances: inLanes } = overview;
  const isUneven = applications.some(({ counts: { up }, total }) => up < total);
  setText(byId("applications-summary"), `${count(applications.length + more)}${isUneven ? ", least healthy first" : ""}`);
  byId("lane-instances").hidden = inLanes === 0;
  setText(byId("lane-instances"), `${plural(inLanes, "instance", "instances")} in lanes not shown`);
  byId("applications").hidden = applications.length === 0 && inLanes === 0;
  const head = byId("applications-head");
  const signature = JSON.stringify([zones, hasVersions]);
  if (head.dataset.zones !== signature) {
    head.dataset.zones = signature;
    const cell = (text, className = "", more = {}) => element("th", { scope: "col", className, ...more }, text);
    const zoneCell = (zone) =>
      zone === OTHERS ? cell("Other", "num z", { title: "Other zones, or no zone" }) : cell(shortened(zone, MOST_LETTERS), "num z", { title: zone, "aria-label": zone });
    const strip = cell(element("span", { className: "hidden" }, "States"), "s");
    head.replaceChildren(cell("Application"), cell("Healthy", "num"), strip, ...zones.map(zoneCell), cell("Versions", "v", { hidden: !hasVersions }));
  }
  setText(byId("more-applications"), more > 0 && rowsShown >= applications.length ? `and ${count(more)} more` : "");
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
    const { name, total, counts: { up }, versions, more_versions: more } = application;
    setText(this.#link, name);
    this.#link.href = linkTo({ app: name });
    setText(this.#up, `${count(up)}/${count(total)}`);
    this.#up.dataset.share = share(up, total);
    this.#strip.show(application.counts, total);
    if (this.#signature !== signature) {
      this.#signature = signature;
      this.#versions.hidden = !hasVersions;
      this.#zones.forEach((cell) => cell.remove());
      this.#zones = zones.map(() => element("td", { className: "num z" }));
      this.#versions.before(...this.#zones);
    }
    placesOf(application).forEach((place, at) => this.#showZone(this.#zones[at], linkTo(zones[at] === OTHERS ? { app: name } : { app: name, zone: zones[at] }), place));
    const named = versions.map(([version, number]) => (versions.length > 1 ? `${version} ×${count(number)}` : version));
    const text = `${named.join(", ")}${more > 0 ? ` and ${count(more)} more` : ""}`;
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

const share = (up, total) => (up === 0 ? "none" : up < total ? "some" : "all");
