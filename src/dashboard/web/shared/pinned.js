// Lists that somebody has pinned in this browser: links to their filters, on every page.

import { KeyedChildren, announce, byId, element } from "./elements.js";
import { dayAndTime } from "./format.js";
import { KeptTexts } from "./kept_texts.js";
import { standingWord } from "./marks.js";

/** More than one looks at. The oldest goes. */
const MOST = 12;

/** The address of each list, without its `#`. */
const pinned = new KeptTexts("pinned-lists");
const pins = new KeyedChildren(byId("pinned"), (address) => new Pin(address));

class Pin {
  #link;
  element;

  constructor(address) {
    const name = nameOf(address);
    this.#link = element("a", { href: `#${address}` }, name);
    const remove = element("button", { type: "button", className: "close", "aria-label": `Unpin ${name}` }, "×");
    remove.addEventListener("click", () => {
      pinned.all = pinned.all.filter((other) => other !== address);
      draw();
    });
    this.element = element("li", { className: "chip" }, this.#link, remove);
  }

  show(isOpen) {
    if (isOpen) this.#link.setAttribute("aria-current", "page");
    else this.#link.removeAttribute("aria-current");
  }
}

/** What a list is of, such as `ORDERS, Down, zone eu-1`. */
function nameOf(address) {
  const filters = [...new URLSearchParams(address)].filter(([name]) => !["instances", "sort", "order"].includes(name));
  const words = filters.map(([name, value]) => {
    if (name === "changes") return "Events";
    if (name === "lanes") return "including lanes";
    if (name === "since" || name === "until") return `${name} ${dayAndTime(Number(value))}`;
    if (name === "status") return value.split(",").map(standingWord).join(" or ");
    return ["app", "q"].includes(name) ? value : `${name.replace("meta.", "")} ${value}`;
  });
  return words.join(", ") || "All instances";
}

/** Called every second, as another tab may have pinned something. */
export function draw() {
  const present = location.hash.slice(1);
  pins.show(pinned.all.map((address) => [address, address === present]));
}

for (const button of document.querySelectorAll("[data-pin]")) {
  button.addEventListener("click", () => {
    const address = location.hash.slice(1);
    pinned.all = [...pinned.all.filter((other) => other !== address), address].slice(-MOST);
    draw();
    announce(`Pinned: ${nameOf(address)}`);
  });
}
