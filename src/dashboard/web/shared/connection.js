// Whether events come from the node, and how old its contents are. If they are old, the page says since when, and where to look.

import { lookElsewhere } from "./cluster.js";
import { announce, byId, element, setText } from "./elements.js";
import { momentNear, span } from "./format.js";

/** A node is without a leader for so long after each election, and a clock may seem wrong after the computer has slept. */
const PATIENCE_EVENTS = 4;
/** A node that heard from a quorum later has contents that are older than that. */
const CONTACT_MS = 2000;
const MINUTE_MS = 60_000;

let isLost = false;
/** The version of the node's program at first, which this page is from. */
let ownVersion = null;
/** For how many events the node has not been ready, and the clocks have differed. */
let [notReady, differing] = [0, 0];
/** How old the node's contents are, while they are. */
let age = null;

byId("reload").addEventListener("click", () => location.reload());

/** Shows `live`, `old` or `lost`, and a notice, or none. It stays as long as it says the same, so that a link keeps the focus. */
function show(state, text, title = "", rest = []) {
  const shown = byId("connection");
  shown.dataset.state = state;
  setText(shown, text);
  const notices = byId("notices");
  const signature = [title, ...rest.map((part) => part.textContent ?? part)].join("");
  if (notices.dataset.shown === signature) return;
  notices.dataset.shown = signature;
  byId("main").dataset.answer = state === "live" ? "" : state;
  notices.replaceChildren(title === "" ? "" : element("p", { className: `notice ${state === "lost" ? "bad" : "warn"}` }, element("strong", {}, title), ...rest));
  if (title !== "") announce(title, { urgent: state === "lost" });
}

/** Called for each event, with the node's state. */
export function live(state) {
  compareVersion(state.cluster.version);
  compareClocks(state);
  if (isLost) announce("Connection restored.");
  notReady = state.not_ready === null ? 0 : notReady + 1;
  const silence = state.cluster.last_contact_ms;
  const isOld = notReady >= PATIENCE_EVENTS || (notReady > 0 && silence > PATIENCE_EVENTS * 1000);
  if (isOld) {
    age ??= silence > CONTACT_MS ? `as of ${momentNear(state.now_ms, state.now_ms - silence)}` : "that may be stale";
    show("old", "stale", `Showing data ${age}.`, lookElsewhere(state));
  } else {
    age = null;
    show("live", "live");
  }
  isLost = false;
}

function compareVersion(version) {
  ownVersion ??= version;
  const text = `This node now runs version ${version}. This page is from version ${ownVersion} and may be incompatible.`;
  tell(byId("other-version"), version === ownVersion ? "" : text);
}

/** The times on the page are the cluster's. */
function compareClocks({ now_ms: now, not_ready: reason }) {
  const minutes = Math.round((now - Date.now()) / MINUTE_MS);
  differing = reason === null && Math.abs(minutes) > 1 ? differing + 1 : 0;
  const text = `The cluster’s clock is ${span(Math.abs(minutes) * MINUTE_MS)} ${minutes > 0 ? "ahead of" : "behind"} this computer’s. This page shows cluster time.`;
  tell(byId("other-clock"), differing >= PATIENCE_EVENTS ? text : "");
}

/** Shows a notice that is in the page already; an empty text hides it. */
function tell(notice, text) {
  if (text !== "" && notice.hidden) announce(text);
  notice.hidden = text === "";
  setText(notice.firstElementChild, text);
}

/** `state` is the node's last one, or null if there was none. Returns whether the loss is new. */
export function lost(state) {
  if (isLost) return false;
  isLost = true;
  // Nothing is known of any node.
  setText(byId("health-text"), "Cluster");
  const asOf = state === null ? "" : ` Showing data as of ${momentNear(Date.now(), state.now_ms)}.`;
  const rest = [`${asOf} Retrying every few seconds.`, ...(state === null ? [] : lookElsewhere(state))];
  show("lost", "connection lost", "Connection to this node lost.", rest);
  return true;
}

export function rejected() {
  isLost = true;
  show("lost", "signed out", "Authentication failed.", [" Your password may have changed. Reload the page to sign in."]);
}
