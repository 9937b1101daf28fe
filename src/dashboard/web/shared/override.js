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
const refusal = (status) => ANSWERS[status] ?? `The node responded with ${status}.`;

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

const pathOf = ({ app, id }) => `eureka/apps/${encodeURIComponent(app)}/${encodeURIComponent(id)}`;

/** The request that sets the override `to` for the instance's `duration` or indefinitely. Null removes it, and GONE the instance. */
export function requestFor(instance, to, reason) {
  const isRemoval = to === null || to === "GONE";
  const query = `${new URLSearchParams({ ...(isRemoval ? {} : { value: to, until: instance.duration || "removed" }), ...(instance.keepsMinimum && !isRemoval ? { keep_minimum: "yes" } : {}), ...(reason ? { reason } : {}) })}`;
  return { method: isRemoval ? "DELETE" : "PUT", path: `${pathOf(instance)}${to === "GONE" ? "" : "/status"}${query && `?${query}`}` };
}

/** Makes one change. Returns the `problem` if there is one, and the `status` of an instance whose override was removed. */
export async function change(wanted, reason) {
  const { method, path } = requestFor(wanted, wanted.to, reason);
  const problem = await send(method, path);
  if (problem !== null) return { problem };
  if (wanted.to !== null) return {};
  try {
    const answer = await fetch(pathOf(wanted), { headers: { Accept: "application/json" }, signal: AbortSignal.timeout(PATIENCE_MS) });
    return { status: answer.status === 404 ? "not registered" : (await answer.json()).instance.status };
  } catch {
    return { problem: "The override was removed, but the node did not report the new status." };
  }
}

/** Calls `work` for each item, some at the same time, as long as `isWanted`. */
export async function each(items, isWanted, work) {
  const waiting = [...items];
  const next = async () => {
    while (waiting.length > 0 && isWanted()) await work(waiting.shift());
  };
  await Promise.all(Array.from({ length: AT_ONCE }, next));
}
