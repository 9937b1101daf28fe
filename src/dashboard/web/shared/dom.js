// Typed wrappers around elements.js, for modules that tsc checks.

import { element } from "./elements.js";

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {object} properties
 * @param {(Node | string)[]} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export const create = (tag, properties = {}, ...children) => element(tag, properties, ...children);

/**
 * Returns an element that page.html must contain.
 * @param {string} id
 */
export function required(id) {
  const found = document.getElementById(id);
  if (found === null) throw new Error(`page.html has no element with the ID ${id}`);
  return found;
}
