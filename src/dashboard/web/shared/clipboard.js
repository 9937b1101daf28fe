// Commands to copy.

import { announce, element, setText } from "./elements.js";

/** Characters that a terminal may obey, or that nobody sees. */
const CONTROL = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/** A text as one word of a shell such as bash or zsh. */
export function quoted(text) {
  if (/^[\w@%+=:,./-]+$/.test(text)) return text;
  if (text.search(CONTROL) === -1) return `'${text.replaceAll("'", "'\\''")}'`;
  const bytes = (control) => [...new TextEncoder().encode(control)].map((byte) => `\\x${byte.toString(16).padStart(2, "0")}`).join("");
  return `$'${text.replace(/[\\']/g, "\\$&").replace(CONTROL, bytes)}'`;
}

/** A text with a button that copies it. */
export class Copyable {
  #text;
  #button = element("button", { type: "button" }, "Copy");

  constructor({ isInline = false } = {}) {
    this.#text = isInline ? element("code") : element("pre", { tabIndex: 0 });
    this.element = element(isInline ? "span" : "div", { className: isInline ? "command" : "copyable" }, this.#text, this.#button);
    this.#button.addEventListener("click", async () => {
      const isCopied = await copy(this.#text);
      setText(this.#button, isCopied ? "Copied" : "Selected");
      announce(isCopied ? "Copied" : "Text selected. Use your browser’s copy command.");
      setTimeout(() => setText(this.#button, "Copy"), 2000);
    });
  }

  show(text) {
    setText(this.#text, text);
    return this;
  }
}

/** Copies the text of an element. Without TLS browsers have no clipboard, but may copy what is selected. */
async function copy(from) {
  try {
    await navigator.clipboard.writeText(from.textContent);
    return true;
  } catch {
    getSelection().selectAllChildren(from);
    return document.execCommand("copy");
  }
}

export async function copyText(text) {
  const holder = element("pre", { className: "hidden" }, text);
  document.body.append(holder);
  const isCopied = await copy(holder);
  holder.remove();
  announce(isCopied ? "Copied" : "Copy failed");
}
