// Keeps the view, its filters and the open instance in the page's address, so that it can be shared and Back works.

import { element } from "./elements.js";

let describe;
let show;
/** The page has called `history.back`, and the browser has not gone back yet. */
let isReturning = false;
let isStepDue = false;
/**
 * Marks an entry of the browser's history whose former entry is this page's own, so that `history.back` leads there. Older
 * scripts wrote `isStep`, and their former entry may have no state, which here means that somebody has just gone there.
 */
const AFTER_OWN = { isAfterOwn: true };

/** `describeShown` returns the parameters of the present page, `showGiven` shows the page for an address's parameters. */
export function begin(describeShown, showGiven) {
  describe = () => written(describeShown());
  show = showGiven;
  window.addEventListener("popstate", follow);
  window.addEventListener("hashchange", follow);
  follow();
}

/** Parameters without a value are written as their name alone: `changes&app=ORDERS`. */
const written = (parameters) => parameters.toString().replace(/=(?=&|$)/g, "");

/** The relative address of the page with these parameters. */
export const linkTo = (parameters) => `#${written(new URLSearchParams(parameters))}`;

/** The relative address that opens an instance. */
export const linkToInstance = (app, id) => linkTo({ app, instance: JSON.stringify([app, id]) });

const current = () => location.hash.slice(1);

function follow() {
  // Only an address to which somebody has just gone, by a link or by hand, has no state.
  const isNew = history.state === null;
  if (!isReturning || isNew) show(Object.fromEntries(new URLSearchParams(current())));
  if (isReturning && isNew) {
    // The browser goes back from there all the same: the address is then written again.
    isStepDue = true;
    return;
  }
  const isStep = isStepDue;
  isReturning = false;
  isStepDue = false;
  // Parameters without a meaning are removed from the address.
  note({ isStep });
}

/** Writes the present state into the address. Back undoes a whole step, not single key presses. */
export function note({ isStep = false } = {}) {
  if (isReturning) {
    isStepDue ||= isStep;
    return;
  }
  const wanted = describe();
  if (wanted !== current() || history.state === null) {
    const address = `${location.pathname}${location.search}${wanted && `#${wanted}`}`;
    // An instance that is opened from another one replaces it in the browser's history.
    if (isStep && !(hasInstance(wanted) && hasInstance(current()))) history.pushState(AFTER_OWN, "", address);
    else history.replaceState(history.state ?? {}, "", address);
  }
  for (const link of document.querySelectorAll("a[data-same-view]")) link.hash = wanted;
}

const hasInstance = (parameters) => new URLSearchParams(parameters).has("instance");

/** Called when an instance was closed. Back does not open it again. */
export function leaveInstance() {
  if (history.state?.isAfterOwn && describe() !== current()) {
    isReturning = true;
    history.back();
  } else {
    note();
  }
}

/** A link to the same view on another node's dashboard. */
export function linkToSameView(url, text) {
  const link = element("a", { href: url, rel: "noopener noreferrer", data: { sameView: "" } }, text);
  link.hash = current();
  return link;
}
