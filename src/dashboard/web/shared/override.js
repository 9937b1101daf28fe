// Sends changes to the node, and reads and writes the status overrides of instances.

const PATIENCE_MS = 10_000;
const AT_ONCE = 8;

const ANSWERS = {
  400: "The node rejected the request.",
  401: "Authentication failed. Reload the page.",
  403: "Denied: you lack write permission, or a proxy changed the Host header.",
  404: "The instance is no longer registered.",
  429: "Too many requests. Try again shortly.",
  503: "The write may have been applied, but no quorum confirmed it in time. Check before you retry.",
};

export const MAYBE_WRITTEN = "The node did not respond. The write may have been applied.";

/** Why the node refuses a change. */
export const refusal = (status) => ANSWERS[status] ?? `The node responded with ${status}.`;

/** The node's own explanation of a rejected request, if it gave one. */
export async function reasonOf(answer) {
  const type = answer.headers.get("Content-Type") ?? "";
  let told = "";
  if (type.startsWith("application/json")) told = (await answer.json().catch(() => null))?.error ?? "";
  else if (type.startsWith("text/plain") && [403, 409].includes(answer.status)) told = (await answer.text()).trim();
  return told === "" || answer.status >= 500 ? refusal(answer.status) : `${answer.status === 403 ? "Denied" : "Rejected"}: ${told.slice(0, 300)}`;
}

/** Whether a URL can have this name in its path: `.` and `..` are removed by browsers. */
export const isNameable = (app, id) => ![app, id].some((name) => name === "." || name === "..");

/** Sends a change. Returns the problem, or null if it was made. */
export async function send(method, path, body) {
  const content = body === undefined ? {} : { headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) };
  try {
    const answer = await fetch(path, { method, ...content, signal: AbortSignal.timeout(PATIENCE_MS) });
    return answer.ok ? null : await reasonOf(answer);
  } catch {
    return MAYBE_WRITTEN;
  }
}

export const pathOf = ({ app, id }) => `eureka/apps/${encodeURIComponent(app)}/${encodeURIComponent(id)}`;

/** The request that sets the override of an instance for its `duration` or indefinitely, or removes it if `to` is null. */
export function requestFor(instance, to, reason) {
  const query = `${new URLSearchParams({ ...(to === null ? {} : { value: to, until: instance.duration || "removed" }), ...(instance.keepsMinimum ? { keep_minimum: "yes" } : {}), ...(reason ? { reason } : {}) })}`;
  return { method: to === null ? "DELETE" : "PUT", path: `${pathOf(instance)}/status${query && `?${query}`}` };
}

/** The override that an instance has now, null for none, or the `problem`. Since it was listed, somebody may have changed it. */
export async function presentOverride(instance) {
  try {
    const answer = await fetch(pathOf(instance), { headers: { Accept: "application/json" }, signal: AbortSignal.timeout(PATIENCE_MS) });
    if (answer.status === 503) return { problem: "The node is busy. Nothing was changed." };
    if (!answer.ok) return { problem: refusal(answer.status), isGone: answer.status === 404 };
    const { overriddenStatus: override } = (await answer.json()).instance;
    return { override: override === "UNKNOWN" ? null : override };
  } catch {
    return { problem: "The node did not respond. Nothing was changed." };
  }
}

/**
 * Gives an instance the override `to`, null for none. With `from`, an override that somebody has set since stays. Returns the
 * `problem` if there is one, the `former` override if it was changed or may have been, or whether it `isSo` already. `wanted`
 * remembers the former override if the outcome is unknown: whoever tries again has changed it, if it is so by then.
 */
export async function change(wanted, reason) {
  const { to, from } = wanted;
  const { problem, override: former } = await presentOverride(wanted);
  if (problem !== undefined) return { problem };
  if (former === to) return "former" in wanted ? { former: wanted.former } : { isSo: true };
  if (from !== undefined && former !== from) return { isSo: false };
  const { method, path } = requestFor(wanted, to, reason);
  const answer = await fetch(path, { method, signal: AbortSignal.timeout(PATIENCE_MS) }).catch(() => null);
  if (answer?.ok) return { former };
  if (answer !== null && answer.status < 500) return { problem: await reasonOf(answer) };
  wanted.former = former;
  return { problem: answer === null ? MAYBE_WRITTEN : refusal(answer.status), former };
}

/** Calls `work` for each item, some at the same time, as long as `isWanted`. */
export async function each(items, isWanted, work) {
  const waiting = [...items];
  const next = async () => {
    while (waiting.length > 0 && isWanted()) await work(waiting.shift());
  };
  await Promise.all(Array.from({ length: AT_ONCE }, next));
}
