// The state of a lease, from the time since its last renewal.

import { hasNoQuorum } from "./cluster.js";
import { element, setText } from "./elements.js";
import { momentNear, span } from "./format.js";

/**
 * The texts and the state for a lease at `now`. `node` is the node's last state, or null before the first.
 *
 * Only the leader knows when a lease ends. Its time stands still without a quorum, and a new leader gives each lease
 * its full duration again: an old renewal alone does not mean that anything is due.
 */
export function leaseState({ app, hold, renewed_ms: renewed, effective_duration_ms: duration, overdue_after_ms: overdueAfter }, now, node) {
  const age = Math.max(0, now - renewed);
  const share = Math.min(1, age / Math.max(1, duration));
  const state = { kind: "", share, text: `${span(age)} of ${span(duration)}`, sentence: `${span(age)} ago`, keptUntil: null };
  if (node === null) return state;
  const runSince = node.leases_run_since_ms;
  if (node.cluster.leader_id === null || runSince === null) {
    // Elsewhere the leases may run, of which a node without a leader hears nothing.
    const reason = hasNoQuorum(node) ? "expiry paused: no quorum" : "unknown on this node";
    return { ...state, kind: "paused", text: reason, sentence: `${state.sentence}, ${reason}` };
  }
  const runsFrom = Math.max(renewed, runSince);
  if (age <= duration) {
    const isLate = now - runsFrom > overdueAfter;
    return isLate ? { ...state, kind: "late" } : state;
  }
  const silence = `no heartbeat for ${span(age)}`;
  if (hold && hold.cause !== "self_preservation") {
    const keptUntil = momentNear(now, hold.until_ms);
    return { ...state, kind: "kept", text: `${silence}, retained until ${keptUntil}: ${hold.reason}`, sentence: silence, keptUntil };
  }
  const { in_force: inForce, longest_hold_ms: longestHold } = node.cluster.self_preservation;
  const isOfSite = (site) => app.endsWith(`-LANE-${site.toUpperCase()}`);
  if (inForce.some(({ application, site }) => (site ? isOfSite(site) : application === null || application === app))) {
    const keptUntil = momentNear(now, runsFrom + duration + longestHold);
    return { ...state, kind: "kept", text: `${silence}, retained until ${keptUntil}`, sentence: silence, keptUntil };
  }
  if (now <= runsFrom + duration) {
    const reason = `cluster unavailable until ${momentNear(now, runSince)}`;
    return { ...state, kind: "paused", text: reason, sentence: `${state.sentence}, ${reason}` };
  }
  return { ...state, kind: "silent", text: silence, sentence: silence };
}

/** A text, and a bar that fills until the lease ends. */
export class LeaseMeter {
  #text = element("span", {});
  #bar = element("span", { className: "bar" });
  element = element("div", { className: "lease" }, this.#text, element("span", { className: "meter", "aria-hidden": "true" }, this.#bar));

  show({ kind, share }, text) {
    setText(this.#text, text);
    this.#bar.style.inlineSize = `${share * 100}%`;
    this.element.dataset.lease = kind;
  }
}
