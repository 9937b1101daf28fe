// The node's events, one each second. The stream is opened again when it ends, and closed while the page is hidden.

const PATIENCE_MS = 3500;
const AGAIN_MS = 2000;

export class Stream {
  #source = null;
  #received;
  #lost;
  #rejected;
  #silence = 0;
  #again = 0;

  /** `received` is called with the name and the data of each event, `lost` when none came for a while, `rejected` on an error
   * response. That returns whether to give up, because a rejected password stays wrong. */
  constructor(received, lost, rejected) {
    this.#received = received;
    this.#lost = lost;
    this.#rejected = rejected;
    document.addEventListener("visibilitychange", () => (document.hidden ? this.#close() : this.#open()));
    // A browser may keep a page that was left, with its streams closed, and show it again.
    window.addEventListener("pageshow", (event) => event.persisted && this.#open());
    this.#open();
  }

  #open() {
    this.#close();
    if (document.hidden) return;
    this.#source = new EventSource("api/dashboard/events");
    for (const name of ["hello", "tick", "permissions"]) {
      this.#source.addEventListener(name, (event) => this.#hear(name, event.data));
    }
    // The browser does not try again by itself after an answer that is not an event stream.
    this.#source.onerror = async () => {
      if (this.#source?.readyState !== EventSource.CLOSED) return;
      if (await this.#rejected()) this.#close();
      else this.#openLater();
    };
    this.#listen();
  }

  #hear(name, data) {
    this.#listen();
    this.#received(name, JSON.parse(data));
  }

  /** Detects a node that hangs: its connections stay open, but no events come. */
  #listen() {
    clearTimeout(this.#silence);
    this.#silence = setTimeout(() => {
      this.#lost();
      this.#openLater();
    }, PATIENCE_MS);
  }

  #openLater() {
    clearTimeout(this.#again);
    this.#again = setTimeout(() => this.#open(), AGAIN_MS);
  }

  #close() {
    clearTimeout(this.#silence);
    clearTimeout(this.#again);
    this.#source?.close();
    this.#source = null;
  }
}
