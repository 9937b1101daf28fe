// Renders the prose of an alert, with short instance IDs and copyable commands. Text is never parsed as markup.

import { Copyable } from "./clipboard.js";
import { create } from "./dom.js";
import { shortId } from "./format.js";

/** A word without the punctuation that follows it. */
const WORD = /(\S*[^\s.,:;])/;

export class AlertText {
  #signature = "";

  /** @param {HTMLElement} element */
  constructor(element) {
    this.element = element;
  }

  /**
   * @param {string} text
   * @param {object} options
   * @param {boolean} options.hasIds Whether long words are instance IDs rather than paths, URLs or VIPs.
   * @param {boolean} [options.hasCommands] Whether backticks enclose commands.
   */
  show(text, { hasIds, hasCommands = false }) {
    if (text === this.#signature) return;
    this.#signature = text;
    const spans = hasCommands ? text.split("`") : [text];
    this.element.replaceChildren(...spans.flatMap((span, index) => {
      const isCommand = index % 2 === 1;
      if (isCommand) return [new Copyable({ isInline: true }).show(span).element];
      return hasIds ? span.split(WORD).map(abbreviate) : [span];
    }));
    this.element.normalize();
  }
}

/** @param {string} word */
function abbreviate(word) {
  const short = shortId(word);
  return short === word ? word : create("abbr", { title: word }, short);
}
