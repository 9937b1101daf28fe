// Links to other tools, such as metrics and logs, from the node's settings.

import { KeyedChildren, element } from "./elements.js";

const PLACEHOLDER = /\{(\w+)\}/g;

let templates = [];

/** Takes the names and the URLs with placeholders. */
export function setLinks(links) {
  templates = links;
}

/** Pairs of a name and a URL for an application or an instance. A link that needs more than there is in `values` is left out. */
export function linksFor(values) {
  const isPossible = ({ url }) => [...url.matchAll(PLACEHOLDER)].every(([, name]) => values[name]);
  const filled = (url) => url.replace(PLACEHOLDER, (_, name) => encodeURIComponent(values[name]));
  return templates.filter(isPossible).map(({ name, url }) => [name, filled(url)]);
}

/** Such links in an element, each with its name. */
export const toolLinks = (parent) =>
  new KeyedChildren(parent, (name) => {
    const link = element("a", { rel: "noopener noreferrer", target: "_blank" }, name);
    return { element: link, show: (url) => { link.href = url; } };
  });
