// The selected instances, and the bar with what can be done to them.

import { announce, byId, element, setText } from "./elements.js";
import { count, plural } from "./format.js";
import { writeDenial } from "./permissions.js";
import { Progress } from "./progress.js";

/** A drain takes so many instances. */
const MOST = 10_000;
const PAGE = 200;
const PATIENCE_MS = 10_000;
/** If reading takes longer, the page says what it does. */
const SLOW_MS = 300;

const selected = new Map();
const bar = byId("selection");
const number = element("b", {});
const staying = element("span", {});
const denial = element("span", { className: "note", id: "selection-denial" });
const listeners = [];
/** The keys of the instances in the present list. The other selected ones may have changed since they were read. */
let listed = new Set();
let last = null;
/** Whether the view with the instances is shown: elsewhere a selection would only be in the way. */
let isShown = true;
let remaining;
let writeButtons = [];

const keyOf = ({ app, id }) => JSON.stringify([app, id]);

/**
 * Each of `actions` has a text, a function that gets the selected instances, and options. `describeRest` says what remains of their
 * applications without them.
 */
export function begin(actions, describeRest) {
  remaining = describeRest;
  const buttons = actions.map(([text, act]) => {
    const button = element("button", { type: "button" }, text);
    button.addEventListener("click", () => act(list()));
    return button;
  });
  writeButtons = buttons.filter((_, index) => actions[index][2]?.isWrite);
  const close = element("button", { type: "button", className: "close", "aria-label": "Clear selection" }, "×");
  close.addEventListener("click", clear);
  bar.append(number, staying, ...buttons, denial, close);
}

export function setShown(is) {
  isShown = is;
  showBar();
}

function showBar() {
  bar.hidden = selected.size === 0 || !isShown;
}

export const list = () => [...selected.values()];
export const has = (instance) => selected.has(keyOf(instance));
export const onChange = (listener) => listeners.push(listener);

/** Disables the buttons that change something, with the reason, unless the viewer may change all selected instances. */
export function showPermissions() {
  const reason = writeDenial(list());
  setText(denial, reason);
  for (const button of writeButtons) {
    button.disabled = reason !== "";
    button.title = reason;
  }
}

/** Selects an instance or takes it out; as a range, all of `among` since the last one. */
export function toggle(instance, { isRange = false, among = [] } = {}) {
  const [from, to] = [last, keyOf(instance)].map((key) => among.findIndex((one) => keyOf(one) === key));
  if (isRange && from >= 0 && to >= 0) {
    add(among.slice(Math.min(from, to), Math.max(from, to) + 1));
  } else if (selected.delete(keyOf(instance))) {
    changed();
  } else {
    add([instance]);
  }
  last = keyOf(instance);
}

export function add(instances) {
  for (const instance of instances) selected.set(keyOf(instance), instance);
  changed();
}

/** Takes over what the node now says of the selected ones among these instances, which are those of the present list, or all of it. */
export function renew({ instances, matched }) {
  listed = new Set(instances.map(keyOf));
  if (selected.size === 0) return;
  for (const instance of instances.filter(has)) selected.set(keyOf(instance), instance);
  if (matched === instances.length && list().some((instance) => !listed.has(keyOf(instance)))) retain(instances);
  setText(staying, remaining(list()));
}

export function clear() {
  selected.clear();
  changed();
}

/** Selects only those of the selected instances that are among these. */
export function retain(instances) {
  const kept = new Set(instances.map(keyOf));
  for (const key of [...selected.keys()]) if (!kept.has(key)) selected.delete(key);
  changed();
}

/** The selected instances as they are now, among those with these parameters; null if they cannot be read, or nobody waits for it. */
export async function present(filters) {
  if (list().some((instance) => !listed.has(keyOf(instance)))) {
    const found = await matching(filters, has, Infinity);
    if (found === null) return null;
    selected.clear();
    add(found);
  }
  return list();
}

/** Selects all instances with these parameters, also those that are not on the screen. */
export async function selectMatching(filters) {
  const found = await matching(filters);
  if (found !== null) add(found);
}

/**
 * All instances with these parameters that are wanted. Null if the node does not answer, which a bar says then, or if somebody
 * does not want to wait for it.
 */
export async function matching(filters, isWanted = () => true, most = MOST) {
  let progress = null;
  let isClosed = false;
  const sign = setTimeout(() => {
    progress = new Progress({ isKept: true });
    progress.show("Loading instances…");
    progress.onClose(() => { isClosed = true; });
  }, SLOW_MS);
  const found = [];
  try {
    for await (const { instances, matched } of pages(filters)) {
      if (isClosed) return null;
      if (matched > most) throw new Error(`more than ${count(most)} match`);
      found.push(...instances.filter(isWanted));
    }
    progress?.close();
    return found;
  } catch (error) {
    if (!isClosed) (progress ?? new Progress()).finish(`Could not load all instances: ${error.message}. Nothing was changed.`);
    return null;
  } finally {
    clearTimeout(sign);
  }
}

async function* pages(filters) {
  for (let offset = 0, matched = 1; offset < matched;) {
    const query = new URLSearchParams({ ...filters, offset, limit: PAGE });
    const answer = await fetch(`api/instances?${query}`, { signal: AbortSignal.timeout(PATIENCE_MS) });
    if (!answer.ok) throw new Error(`the node responded with ${answer.status}`);
    const page = await answer.json();
    yield page;
    ({ matched } = page);
    // The last ones may have gone meanwhile.
    offset = page.instances.length === 0 ? matched : offset + page.instances.length;
  }
}

function changed() {
  showPermissions();
  showBar();
  setText(number, `${count(selected.size)} selected`);
  setText(staying, selected.size > 0 ? remaining(list()) : "");
  if (selected.size > 0) announce(plural(selected.size, "instance selected", "instances selected"));
  for (const listener of listeners) listener();
}
