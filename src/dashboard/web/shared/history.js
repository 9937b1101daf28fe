// The types of the history API, and the texts that state what this node's history does not cover.

import { moment } from "./format.js";

/**
 * @typedef {{from_ms: number, to_ms: number, cause: string}} HistoryGap
 * @typedef {{name: string, former: string | null, new: string | null}} FieldDiff
 *
 * @typedef {object} EventRow
 * @property {number} seq Rounded after a restore: use `seqOf`.
 * @property {string} exact_seq
 * @property {number} at_ms
 * @property {number} first_ms
 * @property {string} kind
 * @property {string | null} app
 * @property {string | null} zone
 * @property {number} instances
 * @property {string[]} ids
 * @property {number} application_count
 * @property {string[]} [applications]
 * @property {string | null} who
 * @property {string | null} reason
 * @property {number} [repeats]
 * @property {number} [last_heartbeat_ms]
 * @property {number} [until_ms]
 * @property {[string, string]} [status]
 * @property {[string | null, string | null]} [overridden]
 * @property {FieldDiff[]} [fields]
 * @property {boolean} [begins]
 * @property {number} [silent]
 * @property {number} [leases]
 * @property {number | null} [node_id]
 * @property {boolean} [answers]
 * @property {string} [version]
 * @property {string} [initial_status]
 * @property {string} [address]
 * @property {number} [quorum_lost_ms]
 * @property {string} [action]
 * @property {{key: string, severity: string | null, summary: string | null, since_ms: number | null}} [alert]
 * @property {{voters: number[], learners: number[]}} [members]
 *
 * @typedef {object} Deployment
 * @property {string} app
 * @property {string} from_version
 * @property {string} to_version
 * @property {"in_progress" | "complete" | "incomplete"} state
 * @property {number} started_ms
 * @property {number} updated_ms
 * @property {number} ready
 * @property {number} total
 *
 * @typedef {object} EventPage The response of `GET /api/changes`.
 * @property {number} now_ms
 * @property {number} since_ms
 * @property {number | null} next Rounded after a restore: use `nextOf`.
 * @property {string | null} exact_next
 * @property {EventRow[]} changes
 * @property {HistoryGap[]} [gaps]
 * @property {boolean} [is_disabled]
 * @property {Deployment[]} [deployments]
 *
 * @typedef {{min_healthy: number, max_healthy: number, max_registered: number}} Bucket
 *
 * @typedef {object} Timeline The response of `GET /api/applications/{app}/timeline`.
 * @property {number} now_ms
 * @property {number} since_ms
 * @property {number} from_ms
 * @property {number} bucket_ms
 * @property {(Bucket | null)[]} buckets
 * @property {{at_ms: number, version: string}[]} versions
 * @property {EventRow[]} marks
 * @property {boolean} has_more_marks
 * @property {HistoryGap[]} gaps
 * @property {boolean} is_disabled
 *
 * @typedef {{since: number, until: number}} TimeRange Epoch milliseconds, inclusive.
 *
 * @typedef {object} NodeState
 * @property {number} now_ms
 * @property {number} view_index
 * @property {import("./alerts.js").Health} health
 * @property {Record<string, number>} [awaiting_heartbeat]
 * @property {(number | null)[]} [healthy_trend]
 * @property {string | null} not_ready
 * @property {{nodes: object, last_contact_ms: number}} cluster
 * @property {{quorum_lost: boolean, unavailable: object, fault_tolerance: number | null}} cluster_summary
 */

/** @param {EventRow} row */
export const seqOf = (row) => BigInt(row.exact_seq);

/** @param {EventPage} page */
export const nextOf = (page) => (page.exact_next === null ? null : BigInt(page.exact_next));

export const HISTORY_DISABLED = "Event history is disabled on this node.";

const HOUR_MS = 3_600_000;
/** The moving time ranges that pages offer. */
export const RANGES = [
  { name: "1h", label: "Hour", period: "the last hour", ms: HOUR_MS },
  { name: "24h", label: "Day", period: "the last 24 hours", ms: 24 * HOUR_MS },
  { name: "7d", label: "Week", period: "the last 7 days", ms: 168 * HOUR_MS },
];

const GAP_CAUSES = new Map([
  ["snapshot", "this node caught up from a snapshot"],
  ["not_recorded", "this node was not recording history"],
  ["disk", "this node’s disk was slow or full"],
  ["corrupt", "a history file on this node was corrupt"],
]);

/** @param {HistoryGap} gap */
export function describeGap({ from_ms: from, to_ms: to, cause }) {
  const period = from > 0 ? `from ${moment(from)} to ${moment(to)}` : `before ${moment(to)}`;
  if (cause === "no_quorum") return `Nothing was recorded ${period}: the cluster had no quorum or was stopped.`;
  return `Events ${period} may be missing: ${GAP_CAUSES.get(cause) ?? cause}. Another node may have them.`;
}

/** @param {number} sinceMs */
export const describeHistoryStart = (sinceMs) => (sinceMs > 0 ? `This node’s history starts at ${moment(sinceMs)}.` : "");

/**
 * Parses a URL parameter in epoch milliseconds.
 * @param {string | undefined} text
 */
export const parseEpochMs = (text) => (/^\d{1,14}$/.test(text ?? "") ? Number(text) : null);
