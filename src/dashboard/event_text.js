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

/** @param {EventRow} event */
export const isAlertEnd = ({ kind, action }) => kind === "alert" && (action === "resolved" || action === "dropped");

/**
 * What happened, without the application, user and reason.
 * @param {EventRow} event
 */
export function describeEvent(event) {
  const { at_ms: at, until_ms: until, repeats } = event;
  const expiry = until ? ` until ${momentNear(at, until)}` : "";
  const repetition = repeats && repeats > 1 ? `, ${count(repeats)} times since ${momentNear(at, event.first_ms)}` : "";
  return `${describeKind(event)}${expiry}${repetition}`;
}

/** @param {EventRow} event */
function describeKind(event) {
  const { kind, instances, status, overridden, fields = [], node_id: node, last_heartbeat_ms: heartbeat } = event;
  const many = instances > 1 ? `${count(instances)} ` : "";
  switch (kind) {
    case "registered": return `${many}registered${event.version ? ` with version ${event.version}` : ""}`;
    case "registered_again": return `${many}registered again`;
    case "cancelled": return `${many}deregistered`;
    case "expired": return `${many}expired${heartbeat ? ` (last heartbeat ${momentNear(event.at_ms, heartbeat)})` : ""}`;
    case "taken_out": return `${many}taken out of service`;
    case "drained": return `${many}drained`;
    case "put_back": return `${many}returned to service${status ? `: ${statusWord(status[1])}` : ""}`;
    case "overridden": return `${many}set to ${statusWord(overridden?.[1])}`;
    case "status": return `${many}${statusWord(status?.[0])} → ${statusWord(status?.[1])}`;
    case "metadata": return `${many}metadata ${describeFields(fields)}`;
    case "document": return `${many}${describeFields(fields)}`;
    case "self_preservation":
      if (!event.begins) return "self-preservation ended";
      return `self-preservation started: ${count(event.silent)} of ${plural(event.leases, "lease", "leases")} missed heartbeats`;
    case "alert": return describeAlertTransition(event);
    case "alert_action": return describeAlertAction(event);
    case "leader":
      if (node === undefined) return "A new leader was elected";
      return node === null ? "No leader" : `Node ${node} became leader`;
    case "node": return `Node ${node} is ${event.answers ? "reachable again" : "unreachable"}`;
    case "membership": return describeMembership(event);
    default: return kind;
  }
}

/** @param {EventRow} event */
function describeAlertTransition(event) {
  const { action = "", alert, at_ms: at } = event;
  const transition = ALERT_ACTIONS.get(action) ?? `alert ${action}`;
  const subject = alert?.summary ?? alert?.key ?? "";
  if (isAlertEnd(event)) return `${transition}${alert?.since_ms ? ` after ${span(at - alert.since_ms)}` : ""}: ${subject}`;
  return `${transition}${alert?.severity ? ` (${alert.severity})` : ""}: ${subject}`;
}

/** @param {EventRow} event */
function describeAlertAction({ action = "", alert }) {
  if (!alert) return action === "cleared" ? "alerts and expired instances cleared" : action;
  const subject = alert.key.startsWith("all ") ? "all alerts" : `alert “${alert.summary ?? alert.key}”`;
  return action === "silence_expired" ? `${ALERT_ACTIONS.get(action)} ${subject}` : `${subject} ${ALERT_ACTIONS.get(action) ?? action}`;
}

/** @param {EventRow} event */
function describeMembership({ action, members, node_id: node }) {
  if (action) return `${MEMBERSHIP_ACTIONS.get(action) ?? action} ${typeof node === "number" ? `node ${node}` : "another node"}, requested`;
  if (!members) return "Membership changed";
  return `Membership changed: voters ${members.voters.join(", ")}${members.learners.length > 0 ? `; learners ${members.learners.join(", ")}` : ""}`;
}
