// The keys, and the list of them.

import { byId, element } from "./elements.js";

const LIST = [
  ["/", "Search; Enter opens the application of that name or the first result, ↓ moves to the list"],
  ["g n, g a, g i, g c, g k", "Go to Overview, Alerts, Instances, Events, Cluster"],
  ["j, k", "Next or previous row"],
  ["Enter", "Open"],
  ["↑, ↓", "Previous or next instance, while one is open"],
  ["←, →", "Move along the timeline; Shift or Enter selects, Esc clears"],
  ["x", "Select"],
  ["o, d, b", "Take out of service, drain, return to service"],
  ["c", "Copy a link to this page"],
  ["?", "Show keyboard shortcuts"],
];
const VIEWS = { n: "#", a: "#alerts", i: "#instances", c: "#changes", k: "#cluster" };
const CHORD_MS = 1200;

let chordUntil = 0;

/** `actions` has a function for each key that the page gives a meaning. */
export function begin(actions) {
  byId("help-button").addEventListener("click", help);
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest("input:not([type=checkbox]), select, textarea")) return;
    if (document.querySelector("dialog[open]")) return;
    const isChord = event.timeStamp < chordUntil;
    chordUntil = 0;
    if (isChord && event.key in VIEWS) location.hash = VIEWS[event.key];
    else if (event.key === "g") chordUntil = event.timeStamp + CHORD_MS;
    else if (event.key === "?") help();
    else if (event.key === "j" || event.key === "k") move(event.key === "j" ? 1 : -1);
    else if (!(event.key in actions)) return;
    // A key that is held down acts once.
    else if (!event.repeat) actions[event.key]();
    event.preventDefault();
  });
  byId("search").addEventListener("keydown", (event) => {
    if (event.key !== "ArrowDown") return;
    event.preventDefault();
    stops()[0]?.focus();
  });
}

/** The lines of the present view that can be opened, in their order. Above the instances of an application there are none. */
const stops = () => [...document.querySelectorAll(".view:not([hidden]) [data-stop]:not([hidden], #application *, #timeline *)")].filter((stop) => stop.offsetParent !== null);

function move(step) {
  const all = stops();
  const line = document.activeElement?.closest("li, tr");
  const at = all.findIndex((stop) => stop === document.activeElement || (line && line.contains(stop)));
  const next = all[at === -1 ? 0 : at + step];
  next?.focus();
  next?.scrollIntoView({ block: "nearest" });
}

function help() {
  const dialog = byId("help");
  const close = element("button", { type: "button" }, "Close");
  close.addEventListener("click", () => dialog.close());
  const lines = LIST.map(([keys, meaning]) => element("div", {}, element("dt", {}, element("kbd", {}, keys)), element("dd", {}, meaning)));
  dialog.replaceChildren(element("h2", { id: "help-title" }, "Keyboard shortcuts"), element("dl", {}, ...lines), element("div", { className: "buttons" }, close));
  dialog.showModal();
}
