// Makes elements. Text is never parsed as markup.

const SVG = "http://www.w3.org/2000/svg";

/** Makes an element with properties, and with elements or texts as children. */
export function element(name, properties = {}, ...children) {
  const made = document.createElement(name);
  for (const [key, value] of Object.entries(properties)) {
    if (key === "data") Object.assign(made.dataset, value);
    else if (key.startsWith("aria") || key === "role" || key === "scope") made.setAttribute(key, value);
    else made[key] = value;
  }
  made.append(...children.filter((child) => child !== null && child !== undefined && child !== ""));
  return made;
}

export function svg(name, attributes, ...children) {
  const made = document.createElementNS(SVG, name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  made.append(...children);
  return made;
}

export const byId = (id) => document.getElementById(id);

/** Sets a text only if it changed, so that a selection stays and a screen reader does not repeat it. */
export function setText(target, text) {
  if (target.textContent !== text) target.textContent = text;
}

/** Announces a text to screen readers: after the present speech, or at once if it is `urgent`. */
export function announce(text, { urgent = false } = {}) {
  const region = byId(urgent ? "announced-urgently" : "announced");
  // A text is read only if it differs from the one before, so the same one gets a space that nobody sees.
  region.textContent = region.textContent === text ? `${text}\u00a0` : text;
}

/**
 * A link to a URL from an instance's document, if it is a web address, or else its text. Nothing is loaded from there
 * before a person follows the link.
 */
export function webLink(text) {
  let url;
  try {
    url = new URL(text);
  } catch {
    return element("span", { className: "value" }, text);
  }
  if (url.protocol !== "http:" && url.protocol !== "https:") {
    return element("span", { className: "value" }, text);
  }
  return element("a", { className: "value", href: url.href, rel: "noopener noreferrer", target: "_blank" }, text);
}

/**
 * The children of an element, by key. A child is kept as long as its key is there, so that it keeps the focus, a selection
 * and a click that has begun.
 */
export class KeyedChildren {
  #parent;
  #make;
  #items = new Map();
  #isOneStop;
  /** The child that has or had the focus. */
  #current = null;

  /**
   * `make` returns an object for a key, with an `element` and a method `show` for its value. With `isOneStop` the tabulator
   * comes only to one child, which is where it was last or the first; the keys j and k lead to the others.
   */
  constructor(parent, make, { isOneStop = false } = {}) {
    this.#parent = parent;
    this.#make = make;
    this.#isOneStop = isOneStop;
    if (isOneStop) parent.addEventListener("focusin", ({ target }) => this.#stopAt(target));
  }

  /** Shows pairs of a unique key and a value. */
  show(pairs) {
    const former = this.#items;
    this.#items = new Map(pairs.map(([key]) => [key, former.get(key) ?? this.#make(key)]));
    for (const [key, value] of pairs) this.#items.get(key).show(value);
    arrange(this.#parent, [...this.#items.values()].map((item) => item.element));
    if (this.#isOneStop) this.#stopAt(this.#current);
  }

  #stopAt(target) {
    const children = [...this.#parent.children];
    this.#current = children.find((child) => child.contains(target)) ?? null;
    const stop = this.#current ?? children[0];
    for (const child of children) {
      const tabIndex = child === stop ? 0 : -1;
      for (const link of child.querySelectorAll("a")) if (link.tabIndex !== tabIndex) link.tabIndex = tabIndex;
    }
  }

  items() {
    return [...this.#items.values()];
  }
}

/** Makes these elements the children of `parent`, and moves as few of them as possible. */
function arrange(parent, wanted) {
  const focused = document.activeElement;
  const kept = new Set(wanted);
  for (const child of [...parent.children]) if (!kept.has(child)) child.remove();
  let next = parent.firstElementChild;
  for (const child of wanted) {
    if (child === next) next = next.nextElementSibling;
    else parent.insertBefore(child, next);
  }
  // A moved element loses the focus.
  if (focused !== document.activeElement && parent.contains(focused)) focused.focus({ preventScroll: true });
}
