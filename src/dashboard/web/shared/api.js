// Polls the node, and explains a missing answer in words.

const PATIENCE_MS = 10_000;
/** The longest pause between polls. Unchanged data is read again too, because renewal times move. */
const RENEW_MS = 5000;
const RETRY_MS = 2000;
/** After a slow answer the pause is at least this many times as long as the answer took. */
const REST = 10;

/**
 * What an object of an answer has under a name that people choose, such as a zone; undefined if it has nothing there. Each
 * object of JavaScript has more properties, such as `constructor`.
 */
export const valueIn = (object, name) => (Object.hasOwn(object, name) ? object[name] : undefined);

const REASONS = {
  401: "401, authentication failed.",
  403: "403, permission denied.",
  404: "404, not found.",
  429: "429, too many requests; retrying.",
  503: "503, the node is busy; retrying.",
};

/** How often the page was connected to the node. */
let connections = 0;

/** Called when the page is connected. What failed before may then work, such as behind a proxy that was restarted. */
export function connected() {
  connections += 1;
}

let isReloading = false;

/** A node with single sign-on sends this challenge when the session has expired, and renews the session when the page loads. */
export function renewExpiredSession({ status, headers }) {
  if (status !== 401 || headers.get("WWW-Authenticate") !== "Bearer" || isReloading) return;
  isReloading = true;
  location.reload();
}

/** A resource that is polled. Only the answer to the latest request counts. */
export class Question {
  #onAnswer;
  #onFailure;
  #latest = 0;
  #asking = null;
  #isPending = false;
  #answeredAt = 0;
  #took = 0;
  #failure = null;
  /** The node's time at its last answer. */
  #asOf = null;
  #askedAt = 0;

  /**
   * `onAnswer` gets the JSON of an answer. `onFailure` gets the reason of a failure, with the time of the last answer and a
   * function that asks again, and null after the next success.
   */
  constructor(onAnswer, onFailure) {
    this.#onAnswer = onAnswer;
    this.#onFailure = onFailure;
  }

  /** Ends when this request or a later one is answered or has failed. With `mayBeMissing`, a 404 with JSON counts as an answer. */
  async ask(path, { mayBeMissing = false } = {}) {
    this.#asking = this.#send(path, mayBeMissing);
    do await this.#asking;
    while (this.#isPending);
  }

  async #send(path, mayBeMissing) {
    this.#latest += 1;
    this.#isPending = true;
    this.#askedAt = connections;
    const mine = this.#latest;
    const begun = performance.now();
    const { received, failure = null } = await request(path, mayBeMissing);
    if (mine !== this.#latest) return;
    this.#isPending = false;
    this.#answeredAt = performance.now();
    this.#took = this.#answeredAt - begun;
    this.#failure = failure;
    if (failure !== null) {
      this.#onFailure({ ...failure, asOf: this.#asOf, retry: () => mine === this.#latest && this.ask(path, { mayBeMissing }) });
      return;
    }
    this.#asOf = received.now_ms ?? null;
    this.#onFailure(null);
    this.#onAnswer(received);
  }

  /** Whether the latest request has no answer yet. */
  get isPending() {
    return this.#isPending;
  }

  /** Drops the answer to the latest request. */
  forget() {
    this.#latest += 1;
    this.#isPending = false;
    this.#failure = null;
  }

  /** Whether it is time to poll again. There is only one request at a time: more would only slow down the answer. */
  isDue(isStale) {
    if (this.#isPending) return false;
    const age = performance.now() - this.#answeredAt;
    if (this.#failure !== null) return (this.#failure.isPassing || this.#askedAt !== connections) && age > RETRY_MS;
    return (isStale || age > RENEW_MS) && age > this.#took * REST;
  }
}

async function request(path, mayBeMissing) {
  try {
    const answer = await fetch(path, { signal: AbortSignal.timeout(PATIENCE_MS) });
    if (answer.ok) return { received: await answer.json() };
    renewExpiredSession(answer);
    const body = await answer.json().catch(() => null);
    if (answer.status === 404 && mayBeMissing && body !== null) return { received: body };
    return { failure: failureOf(answer.status, body) };
  } catch {
    return { failure: { text: "connection failed; retrying.", isPassing: true, isUnknown: false } };
  }
}

function failureOf(status, body) {
  const isPassing = status === 429 || status >= 500;
  const said = body?.error ? `${status}, ${body.error}.` : REASONS[status];
  const text = said ?? `the node responded with ${status}${isPassing ? "; retrying" : ""}.`;
  return { text, isPassing, isUnknown: status === 401 };
}
