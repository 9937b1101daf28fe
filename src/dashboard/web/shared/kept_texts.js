// Texts that this browser keeps, the same in all its tabs.

export class KeptTexts {
  #name;
  #texts;

  constructor(name) {
    this.#name = name;
    this.#texts = this.#stored();
    // Another tab has changed them.
    window.addEventListener("storage", () => {
      this.#texts = this.#stored();
    });
  }

  /** Somebody may have written anything there, and a browser may keep nothing at all. */
  #stored() {
    try {
      const found = JSON.parse(localStorage.getItem(this.#name) ?? "[]");
      return Array.isArray(found) ? found.filter((text) => typeof text === "string") : [];
    } catch {
      return [];
    }
  }

  get all() {
    return this.#texts;
  }

  set all(texts) {
    this.#texts = texts;
    try {
      localStorage.setItem(this.#name, JSON.stringify(texts));
    } catch {
      // They are kept until the page is closed.
    }
  }
}
