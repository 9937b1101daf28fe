// Describes events in words.

import { count, momentNear, plural, span, statusWord } from "./format.js";

/** @typedef {import("./history.js").EventRow} EventRow */

const ALERT_ACTIONS = new Map([
  ["started", "alert started"],
  ["escalated", "alert escalated"],
  ["downgraded", "alert downgraded"],
  ["resolved", "alert resolved"],
  ["dropped", "alert ended without a confirmed recovery"],
  ["acknowledged", "acknowledged"],
  ["unacknowledged", "unacknowledged"],
  ["silenced", "silenced"],
  ["unsilenced", "unsilenced"],
  ["silence_expired", "silence expired for"],
]);

const MEMBERSHIP_ACTIONS = new Map([
  ["add_learner", "Add learner"],
  ["promote", "Promote"],
  ["remove", "Remove"],
  ["set_address", "Change the address of"],
  ["transfer_leader", "Transfer leadership to"],
]);

/** @param {import("./history.js").FieldDiff[]} fields */
export const describeFields = (fields) => fields.map((field) => `${field.name}: ${field.former ?? "–"} → ${field.new ?? "–"}`).join(", ");

/** @param {string} key An alert’s kind and subject, for an alert whose summary is not known. */
export const describeKey = (key) => key.replace(/^(\S+) (.*)$/s, (_, kind, subject) => `${subject}: ${kind === "application" ? "availability" : kind.replaceAll("_", " ")}`);

/** @param {EventRow} event */
export const isAlertEnd = ({ kind, action }) => kind === "alert" && (action === "resolved" || action === "dropped");

/**
 * Whether a probe had found the instance dead when its lease expired.
 * @type {(kind: string, reason: string | null) => boolean}
 */
export const isCrash = (kind, reason) => kind === "expired" && (reason?.startsWith("probe:") ?? false);

/**
 * What happened, without the application, user and reason.
 * @param {EventRow} event
 */
export function describeEvent(event) {
  const { at_ms: at, until_ms: until, repeats } = event;
  const expiry = until ? ` until ${momentNear(at, until)}` : "";
  const since = momentNear(at, event.first_ms);
  const text = `${EVENT_KINDS[event.kind]?.describe(event) ?? event.kind}${expiry}`;
  if (repeats && repeats > 1) return `${text}, ${count(repeats)} times since ${since}`;
  if (event.instances <= 1) return text;
  return `${count(event.instances)} ${text}${since === momentNear(at, at) ? "" : `, since ${since}`}`;
}

/**
 * Every kind of event, in the order of the filter.
 * @type {Record<string, {label: string, describe: (event: EventRow) => string}>}
 */
export const EVENT_KINDS = {
  alert: { label: "Alerts", describe: describeAlertTransition },
  alert_action: { label: "Acknowledgments and silences", describe: describeAlertAction },
  overdue: { label: "Missing heartbeats", describe: (event) => `missing heartbeats${lastHeartbeat(event)}` },
  heartbeats_resumed: { label: "Heartbeats resumed", describe: ({ action }) => (action === "first" ? "sent a first heartbeat" : "resumed heartbeats") },
  expired: { label: "Expired or crashed", describe: (event) => `${isCrash(event.kind, event.reason) ? "crashed" : "expired"}${lastHeartbeat(event)}` },
  cancelled: { label: "Deregistered", describe: () => "deregistered" },
  registered: { label: "Registered", describe: describeRegistration },
  registered_again: { label: "Registered again", describe: () => "registered again" },
  taken_out: { label: "Taken out of service", describe: () => "taken out of service" },
  drained: { label: "Drained", describe: () => "drained" },
  put_back: { label: "Returned to service", describe: ({ status }) => `returned to service${status ? `: ${statusWord(status[1])}` : ""}` },
  status: { label: "Status", describe: ({ status: [before, after] = ["", ""] }) => (before === after ? `still ${statusWord(after)}` : `${statusWord(before)} → ${statusWord(after)}`) },
  metadata: { label: "Metadata", describe: ({ fields = [] }) => `metadata ${describeFields(fields)}` },
  document: { label: "Address or other fields", describe: ({ fields = [] }) => describeFields(fields) },
  overridden: { label: "Other overrides", describe: ({ overridden }) => `set to ${statusWord(overridden?.[1])}` },
  self_preservation: { label: "Self-preservation", describe: describeSelfPreservation },
  leader: { label: "Leader changes", describe: describeElection },
  node: { label: "Nodes", describe: (event) => `Node ${event.node_id} is ${event.answers ? "reachable again" : "unreachable"}` },
  quorum_restored: { label: "Quorum losses", describe: ({ at_ms: at, quorum_lost_ms: lost = at }) => `Quorum restored after ${span(at - lost)}` },
  membership: { label: "Membership", describe: describeMembership },
};

/** @param {EventRow} event */
const lastHeartbeat = ({ at_ms: at, last_heartbeat_ms: heartbeat }) => (heartbeat ? ` (last heartbeat ${momentNear(at, heartbeat)})` : "");

/** @param {EventRow} event */
function describeRegistration({ version, initial_status: status }) {
  return `registered${version ? ` with version ${version}` : ""}${status ? `: ${statusWord(status)}` : ""}`;
}

/** @param {EventRow} event */
function describeSelfPreservation({ begins, silent, leases }) {
  if (!begins) return "self-preservation ended";
  return `self-preservation started: ${count(silent)} of ${plural(leases, "lease", "leases")} missed heartbeats`;
}

/** @param {EventRow} event */
function describeElection({ node_id: node }) {
  if (node === undefined) return "A new leader was elected";
  return node === null ? "No leader" : `Node ${node} became leader`;
}

/** @param {EventRow} event */
function describeAlertTransition(event) {
  const { action = "", alert, at_ms: at } = event;
  const transition = ALERT_ACTIONS.get(action) ?? `alert ${action}`;
  const subject = alert?.summary ?? describeKey(alert?.key ?? "");
  if (isAlertEnd(event)) return `${transition}${alert?.since_ms ? ` after ${span(at - alert.since_ms)}` : ""}: ${subject}`;
  return `${transition}${alert?.severity ? ` (${alert.severity})` : ""}: ${subject}`;
}

/** @param {EventRow} event */
function describeAlertAction({ action = "", alert }) {
  if (!alert) return action === "cleared" ? "alerts and expired instances cleared" : action;
  const verb = ALERT_ACTIONS.get(action) ?? action;
  const isForAllAlerts = alert.key.startsWith("all ");
  const subject = isForAllAlerts ? "all alerts" : `alert “${alert.summary ?? describeKey(alert.key)}”`;
  return isForAllAlerts && action !== "silence_expired" ? `${subject} ${verb}` : `${verb} ${subject}`;
}

/** @param {EventRow} event */
function describeMembership({ action, members, node_id: node }) {
  if (action) return `${MEMBERSHIP_ACTIONS.get(action) ?? action} ${typeof node === "number" ? `node ${node}` : "another node"}, requested`;
  if (!members) return "Membership changed";
  return `Membership changed: voters ${members.voters.join(", ")}${members.learners.length > 0 ? `; learners ${members.learners.join(", ")}` : ""}`;
}
