// Takes instances out of service, drains them, puts them back and deregisters them, after a question that says what it means.

import { Copyable, quoted } from "./clipboard.js";
import { bodyOf, drain } from "./drains.js";
import { byId, element } from "./elements.js";
import { count, moment, plural } from "./format.js";
import { requestFor } from "./override.js";
import { writeDenial } from "./permissions.js";
import { Progress } from "./progress.js";
import { DURATIONS, MAX_REASON_LENGTH, asCommand, choice, question } from "./question.js";
import { Remaining } from "./remaining.js";
import { write } from "./writes.js";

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
    opposite: "back",
    text(isOne) {
      const restart = format >= FORMAT_WITH_KEPT_OVERRIDES ? "survives a restart" : "ends with a restart";
      return `Callers that honor the status stop using ${isOne ? "it" : "them"} after their next registry fetch. The override ${restart} of the instance, and replaces a drain or another override.`;
    },
    /** The override that the instances then have. */
    to: "OUT_OF_SERVICE",
    command: "out-of-service",
  },
  drain: {
    title: "Drain before shutdown?",
    action: "Drain",
    opposite: "back",
    text: (isOne) =>
      `Callers that honor the status stop using ${isOne ? "it" : "them"}. This page shows which callers still have a stale registry. ${isOne ? "It" : "Each"} returns to service when a new process registers.`,
  },
  back: {
    title: "Return to service?",
    action: "Return to service",
    done: "back in service",
    opposite: "out",
    text: (isOne) =>
      format >= FORMAT_WITH_OWN_STATUS
        ? `${isOne ? "It" : "Each"} reverts to the status that its client last registered with, which may not be UP.`
        : `${isOne ? "It" : "Each"} is UNKNOWN until its client registers again, which takes up to one heartbeat interval (30 s by default).`,
    to: null,
    command: "remove",
  },
  remove: {
    title: "Deregister?",
    action: "Deregister",
    done: "deregistered",
    text: (isOne) => `Callers stop using ${isOne ? "it" : "them"} after their next registry fetch. A client that is still running registers again with its next heartbeat.`,
    to: "GONE",
  },
};

let format = 0;
let onWrite;

/** `written` is called after each change. */
export function begin(written) {
  onWrite = written;
}

export function tick(state) {
  format = state.cluster.format;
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

/** Only instances with an override can return to service. If the page knows of none, all: somebody may just have changed them. */
function concerned(to, instances) {
  const found = to === null ? instances.filter(({ overridden }) => overridden !== null) : instances;
  return found.length > 0 ? found : instances;
}

/**
 * Asks before `kind` is done to the instances. `onDone` is called with those of which it failed, unless the question was closed
 * before.
 */
export function ask(kind, given, onDone = () => {}) {
  const { title, action, text, to } = KINDS[kind];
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
  const changes = instances.map((instance) => ({ ...instance, to }));
  let failures = [];
  question({
    title,
    about: instances.length === 1 ? nameOf(instances[0]) : plural(instances.length, "instance", "instances"),
    text: text(instances.length === 1),
    parts: [
      instances.length > 1 ? namesOf(kind, instances) : "",
      others === 0 ? "" : element("p", { className: "quiet" }, `${plural(others, "other has", "others have")} no override.`),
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

/** Says why these instances cannot be changed, if that is so. */
function isRefused(instances) {
  const denial = writeDenial(instances);
  if (denial !== "" && !byId("confirm").open) new Progress().finish(denial);
  return denial !== "";
}

/** Starts the action. Returns the `problem` if the only instance could not be changed, else null, and those that `failed`. */
async function run(kind, changes, reason, isWanted) {
  if (kind === "drain") {
    const onBegin = (progress) => {
      onWrite();
      offerOpposite(kind, progress, changes);
    };
    return { problem: await drain(changes, reason, { isWanted, onBegin, onEnd: onWrite }), failed: [] };
  }
  const result = await write(changes, { done: KINDS[kind].done, reason, isWanted });
  onWrite();
  if (result.problem === null) offerOpposite(kind, result.progress, result.changed);
  return result;
}

/** The opposite action has its usual question. An instance counts as healthy there until the page has read it again. */
function offerOpposite(kind, progress, changes) {
  const { opposite } = KINDS[kind];
  const instances = changes.map(({ app, id, zone, label }) => ({ app, id, zone, label, standing: "UP" }));
  if (opposite && instances.length > 0) progress.offer(`${KINDS[opposite].action}…`, () => ask(opposite, instances, () => progress.close()));
}

const base = () => new URL("./", document.baseURI).href;

/** The same for a shell. */
function commandsFor(kind, instances, reason, duration) {
  if (kind === "drain") {
    return `curl -N ${base()}api/drains -H 'Content-Type: application/json' -d ${quoted(bodyOf(instances, reason))}`;
  }
  const because = reason ? ` --reason ${quoted(reason)}` : "";
  const own = instances.map(({ app, id }) => `rs-registry ${kind === "remove" ? "delete" : "put-status"} ${quoted(app)} ${quoted(id)}${kind === "remove" ? "" : ` ${KINDS[kind].command}`}${duration && ` --for ${duration}`}${because} --urls ${base()}`);
  return [...curls(kind, instances, reason, duration), "# or", ...own].join("\n");
}

function curls(kind, instances, reason, duration = "") {
  const requests = instances.map((instance) => requestFor({ ...instance, duration }, KINDS[kind].to, reason));
  return requests.map(({ method, path }) => `curl -X ${method} ${quoted(base() + path)}`);
}

export const curlFor = (instances) => curls("out", instances, "").join("\n");
