// Passes the node's events to the parts of the page, chooses the view, and keeps the address up to date.

import * as actions from "./shared/actions.js";
import * as address from "./shared/address.js";
import { setUserName } from "./shared/alert_actions.js";
import * as alerts from "./shared/alerts.js";
import { AlertsPage } from "./pages/alerts_page.js";
import { connected, renewExpiredSession } from "./shared/api.js";
import { ApplicationPage } from "./pages/application_page.js";
import { copyText } from "./shared/clipboard.js";
import * as cluster from "./shared/cluster.js";
import { compare } from "./pages/compare.js";
import * as connection from "./shared/connection.js";
import * as detail from "./pages/detail.js";
import { byId, setText } from "./shared/elements.js";
import * as eurekaServers from "./pages/eureka_servers.js";
import * as eventsPage from "./pages/events_page.js";
import { switchTimeZone, timeZones } from "./shared/format.js";
import * as instances from "./pages/instances.js";
import * as keys from "./shared/keys.js";
import { setLinks } from "./shared/links.js";
import { OverviewPage } from "./pages/overview_page.js";
import * as permissions from "./shared/permissions.js";
import * as pinned from "./shared/pinned.js";
import * as plots from "./pages/plots.js";
import { showProbeCoverage } from "./pages/probe_coverage.js";
import { Progress } from "./shared/progress.js";
import * as readers from "./pages/readers.js";
import * as remaining from "./shared/remaining.js";
import * as replacement from "./pages/replacement.js";
import * as selection from "./shared/selection.js";
import { Stream } from "./shared/stream.js";

/** How often the page polls for alerts while it is hidden, for its title. */
const HIDDEN_MS = 30_000;
const SIGN_IN_PATH = "api/dashboard/sign-in";
const ICONS = { warning: "dashboard/warn.svg", critical: "dashboard/bad.svg" };

const now = new OverviewPage(showHeadline, address.note);
const application = new ApplicationPage((how) => {
  showInstances();
  address.note(how);
}, () => now.overview);
const applicationNames = () => now.overview?.applications.map(({ name }) => name) ?? [];
const alertsPage = new AlertsPage(applicationNames);
const clusterAlerts = new alerts.AlertList(byId("cluster-alerts"));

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
  showState(state);
}

function showState(state) {
  actions.tick(state);
  selection.showPermissions();
  showTimeZone();
  pinned.draw();
  now.tick(state);
  instances.tick(state);
  application.tick(state);
  alertsPage.tick(state);
  eventsPage.tick(state);
  detail.tick(state);
  if (view === "cluster") showClusterPage(state);
}

function showClusterPage(state) {
  clusterAlerts.show(state.health.alerts.filter(({ labels }) => labels.application === undefined), state.now_ms);
  plots.showInstances(state);
  plots.draw();
  eurekaServers.show(state);
  showProbeCoverage(state.cluster.probes);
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
  signOut.onclick = isAnonymous && canSignIn ? () => { signOut.hash = location.hash; } : () => { signOut.search += `&nonce=${Date.now()}`; };
  setText(signOut, isAnonymous ? "Sign in" : "Sign out");
}

/** The title and the icon say what is wrong, also while the page is in the background. */
function showHeadline({ severity, text, count: number }) {
  const title = [application.app, severity in ICONS && `⚠ ${text}`, clusterName].filter(Boolean).join(" – ");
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
    now: () => now.table.urlParameters(),
    alerts: () => ({ alerts: "" }),
    instances: () => ({ ...instances.described(), ...application.urlParameters() }),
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
  if ("applications" in given) return "now";
  const isList = Object.keys(given).some((name) => instances.PARAMETERS.includes(name) || name.startsWith("meta."));
  return isList ? "instances" : "now";
}

function show({ instance, ...given }) {
  const wanted = viewOf(given);
  instances.open(wanted === "instances" ? given : {});
  if (wanted === "now") now.table.open(given);
  if (wanted === "changes") eventsPage.open(given);
  application.open(wanted === "instances" ? instances.application() : "", given);
  choose(wanted);
  detail.open(instanceIn(instance));
  enterView();
}

/** Moves the focus to the heading of a view that has just opened, as a page load would move it to the top. */
function enterView({ keepsFocus = false } = {}) {
  const previous = opened;
  opened = `${view} ${application.app}`;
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
  now.setShown(view === "now");
  showInstances();
  selection.setShown(view === "instances");
  alertsPage.setShown(view === "alerts");
  eventsPage.setShown(view === "changes");
  // Until the next event, the page would show what it had at the last visit.
  if (view === "cluster" && lastState) showClusterPage(lastState);
}

const showInstances = () => instances.setShown(view === "instances" && application.tab === "instances");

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
  if (app !== application.app) application.open(app, {});
  showInstances();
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

const askAbout = (kind) => () => askOnceRead(kind, selection.present(instances.apiFilters()), selection.retain);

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
remaining.begin(() => now.overview?.applications ?? null, readAgain);
selection.begin([
  ["Take out of service", askAbout("out"), { isWrite: true }],
  ["Drain", askAbout("drain"), { isWrite: true }],
  ["Return to service", askAbout("back"), { isWrite: true }],
  ["Deregister", askAbout("remove"), { isWrite: true }],
  ["Compare", compare],
  ["Copy as curl", (chosen) => copyText(actions.curlFor(chosen))],
], remaining.rest);
detail.begin(address.leaveInstance, (step) => {
  const next = instances.neighbour(detail.current(), step);
  if (next) openInstance(next);
});
alerts.begin({
  changeInstances: (kind, filters, alert) => askOnceRead(kind, selection.matching({ ...filters, lanes: "no" }, isCoveredBy(alert))),
  hasInstances: (app) => now.hasInstances(app),
});
eventsPage.begin(address.note, () => now.overview);
instances.begin(noteQuery, beginSearch, (name) => applicationNames().includes(name));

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
  if (connection.lost(lastState)) disableActions("No connection to this node.");
  now.connectionLost();
  instances.connectionLost();
  detail.connectionLost();
}, async () => {
  // An EventSource does not expose the status of its response.
  const response = await fetch("api/whoami").catch(() => null);
  if (response?.status !== 401) return false;
  renewExpiredSession(response);
  connection.rejected();
  disableActions("Authentication failed. Reload the page.");
  return true;
});

function disableActions(reason) {
  permissions.block(reason);
  if (lastState !== null) showState(lastState);
}
