// Passes the node's events to the parts of the page, chooses the view, and keeps the address up to date.

import * as actions from "./actions.js";
import * as address from "./address.js";
import { setUserName } from "./alert_actions.js";
import * as alerts from "./alerts.js";
import * as alertsPage from "./alerts_page.js";
import { connected, renewExpiredSession } from "./api.js";
import * as application from "./application.js";
import { copyText } from "./clipboard.js";
import * as cluster from "./cluster.js";
import { compare } from "./compare.js";
import * as connection from "./connection.js";
import * as detail from "./detail.js";
import { byId, setText } from "./elements.js";
import * as eurekaServers from "./eureka_servers.js";
import * as eventsPage from "./events_page.js";
import { switchTimeZone, timeZones } from "./format.js";
import * as instances from "./instances.js";
import * as keys from "./keys.js";
import { setLinks } from "./links.js";
import * as now from "./now.js";
import * as permissions from "./permissions.js";
import * as pinned from "./pinned.js";
import * as plots from "./plots.js";
import { Progress } from "./progress.js";
import * as readers from "./readers.js";
import * as remaining from "./remaining.js";
import * as replacement from "./replacement.js";
import * as selection from "./selection.js";
import { Stream } from "./stream.js";
import * as timeline from "./timeline.js";
import { undo } from "./writes.js";

/** How often the page polls for alerts while it is hidden, for its title. */
const HIDDEN_MS = 30_000;
const SIGN_IN_PATH = "api/dashboard/sign-in";
const ICONS = { warning: "dashboard/warn.svg", critical: "dashboard/bad.svg" };

let view = "now";
/** Whether the viewer used single sign-on. Null until the first event. */
let hasSession = null;
let clusterName = "rs-registry";
let lastState = null;
/** The view and application that were last opened; null until the page has loaded. */
let opened = null;

function receive(name, event) {
  if (name === "permissions") {
    permissions.setPermissions(event);
    return;
  }
  if (name === "hello") {
    connected();
    greet(event);
    plots.begin(event.series);
  } else {
    plots.add(event.rates);
  }
  const { state } = event;
  lastState = state;
  cluster.show(state);
  connection.live(state);
  permissions.setNodeState(state);
  actions.tick(state);
  selection.showPermissions();
  showTimeZone();
  pinned.draw();
  now.tick(state);
  instances.tick(state);
  application.tick(state);
  timeline.tick(state);
  alertsPage.tick(state);
  eventsPage.tick(state);
  detail.tick(state);
  if (view !== "cluster") return;
  plots.showInstances(state);
  plots.draw();
  eurekaServers.show(state);
  readers.tick(state);
  replacement.show(state.cluster);
}

function showTimeZone() {
  const { version, node_id: id } = lastState.cluster;
  const [present, other] = timeZones();
  setText(byId("about"), `rs-registry ${version}, node ${id}. Times are in ${present}.`);
  byId("time-zone").hidden = present === other;
  setText(byId("time-zone"), `Show ${other}`);
}

function greet({ cluster_name: name, scheme, viewer, links = [] }) {
  clusterName = name;
  setText(byId("cluster-name"), name);
  greetViewer(viewer);
  permissions.setViewer(viewer);
  setLinks(links);
  cluster.setScheme(scheme);
}

/** Browsers forget a password only if it is refused, which this link does. Who has sent none is asked for one. */
function greetViewer({ name, may_write: may, is_limited: isLimited, has_single_sign_on: canSignIn, has_session: isSession }) {
  const isAnonymous = name === "anonymous";
  // With anonymous access, an expired session causes no 401. The sign-in page renews it.
  if (hasSession && isAnonymous) location.replace(SIGN_IN_PATH + location.hash);
  hasSession = isSession;
  const who = name === null || isAnonymous ? "" : name;
  setUserName(who);
  setText(byId("viewer"), [who, !may ? "read-only" : isLimited ? "limited access" : ""].filter((part) => part !== "").join(", "));
  const signOut = byId("sign-out");
  signOut.hidden = name === null;
  signOut.href = isAnonymous && canSignIn ? SIGN_IN_PATH : `api/dashboard/sign-out?${new URLSearchParams({ from: name ?? "" })}`;
  signOut.onclick = isAnonymous && canSignIn ? () => { signOut.hash = location.hash; } : null;
  setText(signOut, isAnonymous ? "Sign in" : "Sign out");
}

/** The title and the icon say what is wrong, also while the page is in the background. */
function showHeadline({ severity, text, count: number }) {
  const title = [timeline.application(), severity in ICONS && `⚠ ${text}`, clusterName].filter(Boolean).join(" – ");
  if (document.title !== title) document.title = title;
  const badge = byId("badge");
  badge.hidden = number === 0;
  badge.dataset.severity = severity;
  setText(badge, `${number}`);
  badge.title = text;
  const icon = byId("icon");
  const wanted = ICONS[severity] ?? "favicon.svg";
  if (icon.getAttribute("href") !== wanted) icon.setAttribute("href", wanted);
}

function describe() {
  const of = {
    now: () => ({}),
    alerts: () => ({ alerts: "" }),
    instances: () => ({ ...instances.described(), ...timeline.urlParameters() }),
    changes: eventsPage.urlParameters,
    cluster: () => ({ cluster: "" }),
  };
  const shown = new URLSearchParams(of[view]());
  const instance = detail.current();
  if (instance) shown.set("instance", JSON.stringify(instance));
  return shown;
}

/** The view that an address's parameters belong to. */
function viewOf(given) {
  if ("changes" in given) return "changes";
  if ("alerts" in given) return "alerts";
  if ("cluster" in given) return "cluster";
  const isList = Object.keys(given).some((name) => instances.PARAMETERS.includes(name) || name.startsWith("meta."));
  return isList ? "instances" : "now";
}

function show({ instance, ...given }) {
  const wanted = viewOf(given);
  instances.open(wanted === "instances" ? given : {});
  if (wanted === "changes") eventsPage.open(given);
  timeline.open(wanted === "instances" ? instances.application() : "", given);
  choose(wanted);
  detail.open(instanceIn(instance));
  enterView();
}

/** Moves the focus to the heading of a view that has just opened, as a page load would move it to the top. */
function enterView({ keepsFocus = false } = {}) {
  const previous = opened;
  opened = `${view} ${timeline.application()}`;
  if (previous === null || previous === opened) return;
  scrollTo({ top: 0 });
  if (keepsFocus || detail.current()) return;
  const focus = () => document.querySelector(".view:not([hidden]) > section:not([hidden]) h2").focus({ preventScroll: true });
  focus();
  // After popstate, the browser clears the focus if the fragment is also an element's ID.
  setTimeout(() => document.activeElement === document.body && focus());
}

function choose(wanted) {
  view = wanted;
  for (const part of document.querySelectorAll(".view")) part.hidden = part.dataset.view !== view;
  for (const link of byId("views").children) {
    if (link.dataset.view === view) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  application.open(view === "instances" ? instances.application() : "");
  now.setShown(view === "now");
  instances.setShown(view === "instances");
  selection.setShown(view === "instances");
  alertsPage.setShown(view === "alerts");
  eventsPage.setShown(view === "changes");
}

/** Reads the application and the id from an address. Somebody may have typed it. */
function instanceIn(text) {
  try {
    const key = JSON.parse(text ?? "null");
    return Array.isArray(key) && key.length === 2 ? key.map(String) : null;
  } catch {
    return null;
  }
}

function noteQuery(how) {
  const app = view === "instances" ? instances.application() : "";
  application.open(app);
  if (app !== timeline.application()) timeline.open(app, {});
  address.note(how);
  enterView({ keepsFocus: document.activeElement === byId("search") });
}

/** Opens the list for a search; returns whether it was not open before. */
function beginSearch() {
  if (view === "instances") return false;
  choose("instances");
  return true;
}

function act(kind) {
  if (view !== "instances") return;
  const focused = instances.focused();
  if (selection.list().length > 0) askAbout(kind)();
  else if (focused) actions.ask(kind, [focused]);
}

const askAbout = (kind) => () => askOnceRead(kind, selection.present(), selection.retain);

/** Asks about instances that are still read, unless somebody has gone on to something else by then. */
async function askOnceRead(kind, reading, onDone) {
  const begun = place();
  const found = await reading;
  if (found === null || place() !== begun) return;
  if (found.length > 0) actions.ask(kind, found, onDone);
  else new Progress().finish("No matching instances are registered.");
}

/** Where somebody is: the address, the open dialogs, and whether a search is typed. */
const place = () => [location.hash, document.querySelectorAll("dialog[open]").length, document.activeElement === byId("search")].join();

const refresh = () => Promise.all([instances.refresh(), now.refresh({ isFresh: true }), detail.refresh()]);

/** Reads all that the page shows, and returns these instances as it shows them then. */
async function readAgain(chosen) {
  await refresh();
  return chosen.map((one) => ({ ...one, standing: detail.standingOf(one) ?? instances.standingOf(one) ?? one.standing }));
}

actions.begin(refresh);
remaining.begin(() => now.current()?.applications ?? null, readAgain);
selection.begin([
  ["Take out of service", askAbout("out"), { isWrite: true }],
  ["Drain", askAbout("drain"), { isWrite: true }],
  ["Return to service", askAbout("back"), { isWrite: true }],
  ["Compare", compare],
  ["Copy as curl", (chosen) => copyText(actions.curlFor(chosen))],
], remaining.rest);
detail.begin(address.leaveInstance, (step) => {
  const next = instances.neighbour(detail.current(), step);
  if (next) openInstance(next);
});
alerts.begin({
  changeInstances: (kind, filters, alert) => askOnceRead(kind, selection.matching({ ...filters, lanes: "no" }, isCoveredBy(alert))),
  hasInstances: now.hasInstances,
});
now.begin(showHeadline);
application.begin();
timeline.begin(address.note);
alertsPage.begin(() => now.current()?.applications.map(({ name }) => name) ?? []);
eventsPage.begin(address.note, now.current);
instances.begin(noteQuery, beginSearch);

/** An override alert covers neither finished drains nor zones that have their own alert. */
function isCoveredBy(alert) {
  if (alert.kind !== "override") return () => true;
  const zones = lastState.health.alerts.filter(({ kind }) => kind === "zone_out_of_service").map(({ labels }) => labels.zone);
  return ({ drained, zone }) => !drained && !zones.includes(zone);
}

function openInstance(key) {
  detail.open(key);
  address.note({ isStep: true });
}

document.addEventListener("click", (event) => {
  const link = event.target.closest("a[data-instance]");
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  openInstance(JSON.parse(link.dataset.instance));
});
byId("skip").addEventListener("click", (event) => {
  event.preventDefault();
  byId("main").focus();
});
keys.begin({
  "/": () => byId("search").focus(),
  x: () => instances.focused() && selection.toggle(instances.focused()),
  o: () => act("out"),
  d: () => act("drain"),
  b: () => act("back"),
  c: () => copyText(location.href),
  u: undo,
});
byId("time-zone").addEventListener("click", () => {
  switchTimeZone();
  showTimeZone();
  refresh();
});
setInterval(() => document.hidden && now.refresh(), HIDDEN_MS);

address.begin(describe, show);
// Not only after the first event: the first screen waits for this answer.
now.refresh();
new Stream(receive, () => {
  connection.lost(lastState);
  now.connectionLost();
  instances.connectionLost();
  detail.connectionLost();
}, () => {
  // An EventSource does not expose the status of its response.
  if (hasSession !== false) fetch("api/whoami").then(renewExpiredSession, () => {});
});
