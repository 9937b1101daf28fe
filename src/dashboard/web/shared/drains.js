// Drains instances, and shows which clients have yet to fetch the change.

import { plural, span } from "./format.js";
import { MAYBE_WRITTEN, reasonOf } from "./override.js";
import { Progress } from "./progress.js";

const PATIENCE_MS = 30_000;
/** Each needs a connection, and a browser has six for a node, for all its tabs. Each visible one needs another for events. */
const AT_ONCE = 2;
/** The time in which other tabs say how many drains they follow. */
const OTHERS_ANSWER_MS = 100;

let running = 0;
let runningElsewhere = 0;

const otherTabs = new BroadcastChannel("drains");
otherTabs.addEventListener("message", ({ data }) => {
  if (data === "how many") otherTabs.postMessage(running);
  else runningElsewhere += data;
});

/** Whether this browser follows more drains than it has connections for. */
async function areTooMany() {
  runningElsewhere = 0;
  otherTabs.postMessage("how many");
  await new Promise((ready) => setTimeout(ready, OTHERS_ANSWER_MS));
  return running + runningElsewhere > AT_ONCE;
}

export const bodyOf = (instances, reason) =>
  JSON.stringify({ instances: instances.map(({ app, id }) => ({ app, id })), ...(reason ? { reason } : {}) });

/**
 * Begins a drain. Returns the reason if that fails, and else null. `onBegin` gets the bar that shows its progress;
 * `onEnd` is called when it is over.
 */
export async function drain(instances, reason, { isWanted, onBegin, onEnd }) {
  running += 1;
  let body = null;
  try {
    if (await areTooMany()) return `A browser can watch at most ${AT_ONCE} drains. Wait for one to finish, or close its progress bar.`;
    if (!isWanted()) return null;
    const answer = await begin(instances, reason);
    if (!answer.ok) return answer.problem ?? await reasonOf(answer);
    body = answer.body;
    const progress = new Progress({ isKept: true });
    const what = instances.length === 1 ? instances[0].id : plural(instances.length, "instance", "instances");
    progress.show(`${what}: checking callers…`);
    const lines = body.pipeThrough(new TextDecoderStream()).getReader();
    // The connection is free again for another drain. The instances stay out of service.
    progress.onClose(() => lines.cancel().catch(() => {}));
    onBegin(progress);
    follow(lines, (line) => show(progress, what, line)).finally(() => {
      running -= 1;
      onEnd();
    });
    return null;
  } finally {
    if (body === null) running -= 1;
  }
}

async function begin(instances, reason) {
  const impatience = new AbortController();
  const patience = setTimeout(() => impatience.abort(), PATIENCE_MS);
  try {
    const headers = { "Content-Type": "application/json" };
    const path = instances[0].keepsMinimum ? "api/drains?keep_minimum=yes" : "api/drains";
    return await fetch(path, { method: "POST", headers, body: bodyOf(instances, reason), signal: impatience.signal });
  } catch {
    return { ok: false, problem: MAYBE_WRITTEN };
  } finally {
    // The answer itself takes as long as the drain.
    clearTimeout(patience);
  }
}

/** Reads lines of JSON as they come. */
async function follow(reader, onLine) {
  let isOver = false;
  try {
    let rest = "";
    for (let read = await reader.read(); !read.done; read = await reader.read()) {
      const lines = (rest + read.value).split("\n");
      rest = lines.pop();
      for (const line of lines.filter((text) => text !== "")) {
        const progress = JSON.parse(line);
        isOver = !isRunning(progress);
        onLine(progress);
      }
    }
  } catch {
    // The connection was lost.
  }
  if (!isOver) onLine({ state: "lost" });
}

const isRunning = ({ state }) => ["waiting", "settling"].includes(state);

function show(progress, what, line) {
  const readers = [...(line.peers ? [line.peers.warning] : []), ...(line.behind ?? []).map(described)];
  const text = `${what}: ${stateOf(line)}`;
  if (isRunning(line)) progress.show(text, readers);
  else progress.finish(text, readers);
}

function described({ name, agent, read_ms_ago: ago, is_connected: isConnected }) {
  const who = name.includes(agent) ? name : `${name}, ${agent}`;
  return isConnected ? who : `${who}, last fetch ${span(ago)} ago`;
}

function stateOf({ state, behind_count: behind = 0, silent_nodes: silent = [], left_ms: left = 0, advice = "", peers }) {
  switch (state) {
    case "waiting": {
      const nodes = silent.map(({ node_id: id }) => `node ${id} did not report its callers`);
      nodes.push(...(peers?.unaccepted ?? []).map((peer) => `${peer} lacks the change`));
      const what = [...(behind > 0 ? [`${plural(behind, "caller still has", "callers still have")} a stale registry`] : []), ...nodes];
      return what.length > 0 ? `${what.join("; ")}. ${advice}` : "checking callers…";
    }
    case "settling": return `all callers are up to date; waiting ${span(left)} for client-side caches.`;
    case "drained": return "drained; every client has fetched the change.";
    case "timed_out": return `not safe to stop yet${behind > 0 ? `: ${plural(behind, "caller did", "callers did")} not fetch the registry in time` : ""}. ${advice}`;
    case "back_in_service": return "returned to service.";
    case "node_stops": return "this node is shutting down. Drain again on another node.";
    default: return "connection lost. The override remains; drain again to see which callers are stale.";
  }
}
