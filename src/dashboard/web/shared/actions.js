// Takes instances out of service, drains them, and puts them back, after a question that says what it means.

import { Copyable, quoted } from "./clipboard.js";
import { bodyOf, drain } from "./drains.js";
import { byId, element } from "./elements.js";
import { count, moment, plural } from "./format.js";
import { pathOf, requestFor, send } from "./override.js";
import { writeDenial } from "./permissions.js";
import { Progress } from "./progress.js";
import { DURATIONS, MAX_REASON_LENGTH, asCommand, choice, question } from "./question.js";
import { Remaining } from "./remaining.js";
import * as writes from "./writes.js";

/** A question names so many instances. */
const MOST_NAMED = 8;
/** The first storage format in which an instance has its own status again without an override. */
const FORMAT_WITH_OWN_STATUS = 2;
/** The first one in which an operator's override outlives the process. */
const FORMAT_WITH_KEPT_OVERRIDES = 5;
const FORMAT_WITH_TIMED_OVERRIDES = 7;

const KINDS = {
  out: {
    title: "Take out of service?",
    action: "Take out of service",
    done: "out of service",
    undone: "back in service",
    text(isOne) {
      const restart = format >= FORMAT_WITH_KEPT_OVERRIDES ? "survives a restart" : "ends with a restart";
      return `Callers that honor the status stop using ${isOne ? "it" : "them"} after their next registry fetch. The override ${restart} of the instance.`;
    },
    others: (number) => `${plural(number, "other is", "others are")} already out of service.`,
    /** The override that the instances then have. */
    to: "OUT_OF_SERVICE",
    command: "out-of-service",
  },
  drain: {
    title: "Drain before shutdown?",
    action: "Drain",
    text: (isOne) =>
      `Callers that honor the status stop using ${isOne ? "it" : "them"}. This page shows which callers still have a stale registry. ${isOne ? "It" : "Each"} returns to service when a new process registers.`,
  },
  back: {
    title: "Return to service?",
    action: "Return to service",
    done: "back in service",
    undone: "out of service",
    text: (isOne) =>
      format >= FORMAT_WITH_OWN_STATUS
        ? `${isOne ? "It" : "Each"} reverts to the status that its client last registered with, which may not be UP.`
        : `${isOne ? "It" : "Each"} is UNKNOWN until its client registers again, which takes up to one heartbeat interval (30 s by default).`,
    others: (number) => `${plural(number, "other has", "others have")} no override.`,
    to: null,
    command: "remove",
  },
};

let format = 0;
/** The cluster's clock. */
let nowMs = 0;
let onWrite;

/** `written` is called after each change. */
export function begin(written) {
  onWrite = written;
  writes.begin(written);
}

export function tick(state) {
  format = state.cluster.format;
  nowMs = state.now_ms;
}

/** The instances that a question is about; those to put back with who took them out, who may have had a reason. */
function namesOf(kind, instances) {
  const named = instances.slice(0, MOST_NAMED);
  const ofApp = (app) => `${app}: ${named.filter((one) => one.app === app).map(({ id, label = id }) => label).join(", ")}`;
  const lines = kind === "back" ? named.map(originOf) : [...new Set(named.map(({ app }) => app))].map(ofApp);
  const more = instances.length > MOST_NAMED ? [`and ${count(instances.length - MOST_NAMED)} more`] : [];
  return element("ul", { className: "chosen quiet" }, ...[...lines, ...more].map((line) => element("li", {}, line)));
}

function originOf({ app, id, label = id, overridden_since_ms: since = null, overridden_by: who = null, override_reason: reason = null }) {
  const when = since === null ? "" : `, since ${moment(since)}`;
  return `${label} of ${app}${when}${who === null ? "" : ` by ${who}`}${reason === null ? "" : `: “${reason}”`}`;
}

/** The instances that the action would change. If the page knows of none, all: somebody may just have changed them. */
function concerned(to, instances) {
  const found = to === undefined ? instances : instances.filter(({ overridden }) => overridden !== to);
  return found.length > 0 ? found : instances;
}

/**
 * Asks before `kind` is done to the instances. `onDone` is called with those of which it failed, unless the question was closed
 * before.
 */
export function ask(kind, given, onDone = () => {}) {
  const { title, action, text, others: describeOthers, to } = KINDS[kind];
  if (given.length === 0 || isRefused(given)) return;
  const instances = concerned(to, given);
  const others = given.length - instances.length;
  const remaining = kind === "back" ? null : new Remaining(instances);
  const reason = element("input", { maxLength: MAX_REASON_LENGTH, autocomplete: "off", id: "confirm-reason" });
  const duration = choice("confirm-duration", [["", "Until returned to service"], ...DURATIONS], "");
  const commands = new Copyable();
  const showCommands = () => commands.show(commandsFor(kind, instances, reason.value.trim(), duration.value));
  showCommands();
  for (const field of [reason, duration]) field.addEventListener("input", showCommands);
  const changes = instances.map(({ app, id, override_expires_ms: expires }) => ({ app, id, to, undoDuration: timeLeft(expires) }));
  let failures = [];
  question({
    title,
    about: instances.length === 1 ? nameOf(instances[0]) : plural(instances.length, "instance", "instances"),
    text: text(instances.length === 1),
    parts: [
      instances.length > 1 ? namesOf(kind, instances) : "",
      others === 0 ? "" : element("p", { className: "quiet" }, describeOthers(others)),
      remaining?.element,
      kind === "out" && format >= FORMAT_WITH_TIMED_OVERRIDES ? element("label", {}, "Duration", duration) : "",
      element("label", {}, "Reason (optional)", reason),
      asCommand(commands),
    ],
    action,
    async act(isAsked) {
      const objection = await remaining?.objection();
      if (!isAsked()) return null;
      if (objection) return objection;
      const denial = writeDenial(instances);
      if (denial !== "") return denial;
      for (const change of changes) Object.assign(change, { duration: duration.value, keepsMinimum: remaining?.keepsMinimum });
      const { problem, failed } = await run(kind, changes, reason.value.trim(), isAsked);
      failures = failed;
      return problem;
    },
    onDone() {
      // The sheet would hide who still calls the instance.
      if (kind === "drain") byId("detail").close();
      onDone(failures);
    },
  });
}

const nameOf = ({ app, id }) => `${id} of ${app}`;

/** Undo restores a timed override with the time that it had left. */
const timeLeft = (expiresMs) => (expiresMs ? `${Math.max(1, Math.ceil((expiresMs - nowMs) / 1000))}s` : "");

/** Says why these instances cannot be changed, if that is so. */
function isRefused(instances) {
  const denial = writeDenial(instances);
  if (denial !== "" && !byId("confirm").open) new Progress().finish(denial);
  return denial !== "";
}

/** Asks before the lease of an instance is cancelled: one that is silent, and that self-preservation keeps. */
export function askToRemove(instance) {
  if (isRefused([instance])) return;
  question({
    title: "Deregister instance?",
    about: nameOf(instance),
    text: "Callers stop using it after their next registry fetch. If the process is still running, it registers again with its next heartbeat.",
    parts: [asCommand(new Copyable().show(`curl -X DELETE ${quoted(base() + pathOf(instance))}`))],
    action: "Deregister",
    act: async () => writeDenial([instance]) || send("DELETE", pathOf(instance)),
    onDone: onWrite,
  });
}

/** Starts the action. Returns the `problem` if the only instance could not be changed, else null, and those that `failed`. */
async function run(kind, changes, reason, isWanted) {
  if (kind === "drain") {
    const onBegin = (progress, reversals) => {
      onWrite();
      writes.offerUndo(progress, reversals, KINDS.out, { isDrain: true });
    };
    return { problem: await drain(changes, reason, { isWanted, onBegin, onEnd: onWrite }), failed: [] };
  }
  const { done, undone } = KINDS[kind];
  return writes.write(changes, { done, undone, reason, isWanted });
}

const base = () => new URL("./", document.baseURI).href;

/** The same for a shell. */
function commandsFor(kind, instances, reason, duration) {
  if (kind === "drain") {
    return `curl -N ${base()}api/drains -H 'Content-Type: application/json' -d ${quoted(bodyOf(instances, reason))}`;
  }
  const because = reason ? ` --reason ${quoted(reason)}` : "";
  const own = instances.map(({ app, id }) => `rs-registry put-status ${quoted(app)} ${quoted(id)} ${KINDS[kind].command}${duration && ` --for ${duration}`}${because} --urls ${base()}`);
  return [...curls(kind, instances, reason, duration), "# or", ...own].join("\n");
}

function curls(kind, instances, reason, duration = "") {
  const requests = instances.map((instance) => requestFor({ ...instance, duration }, KINDS[kind].to, reason));
  return requests.map(({ method, path }) => `curl -X ${method} ${quoted(base() + path)}`);
}

export const curlFor = (instances) => curls("out", instances, "").join("\n");
