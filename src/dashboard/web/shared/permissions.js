// Why the viewer cannot perform an action. The node decides; this module only looks up what it sent.

const READ_ONLY = "Requires the write role.";
const QUORUM_LOST = "Quorum lost: registry is read-only.";
const NO_LEADER = "This node has no leader. Use another node’s dashboard.";
const SHARED_ALERT = "Requires write permission for all applications.";
const MAX_NAMED = 3;

let viewer = { may_write: false, is_limited: false };
/** @type {Set<string>} */
let writable = new Set();
let mayChangeSharedAlerts = false;
let clusterBlocker = "";

/** @param {typeof viewer} current */
export function setViewer(current) {
  viewer = current;
}

/**
 * Takes the `permissions` event, which only limited users receive.
 * @param {{applications: string[], shared_alerts: boolean}} permissions
 */
export function setPermissions({ applications, shared_alerts: sharedAlerts }) {
  writable = new Set(applications);
  mayChangeSharedAlerts = sharedAlerts;
}

/** @param {{cluster: {leader_id: number | null}, cluster_summary: {quorum_lost: boolean}}} state */
export function setNodeState({ cluster, cluster_summary: summary }) {
  if (summary.quorum_lost) clusterBlocker = QUORUM_LOST;
  else clusterBlocker = cluster.leader_id === null ? NO_LEADER : "";
}

/** @param {string} reason Applies until the node sends its state again. */
export function block(reason) {
  clusterBlocker = reason;
}

/**
 * Why the viewer cannot change all of these, or an empty string.
 * @param {{app: string}[]} targets Instances or applications.
 */
export function writeDenial(targets) {
  if (!viewer.may_write) return READ_ONLY;
  if (clusterBlocker !== "" || !viewer.is_limited) return clusterBlocker;
  const denied = [...new Set(targets.map(({ app }) => app))].filter((app) => !writable.has(app));
  if (denied.length === 0) return "";
  const more = denied.length > MAX_NAMED ? ` and ${denied.length - MAX_NAMED} more` : "";
  return `Requires write permission for ${denied.slice(0, MAX_NAMED).join(", ")}${more}.`;
}

/**
 * Why the viewer cannot act on an alert, or an empty string.
 * @param {{labels: {application?: string}}} alert
 */
export function alertDenial({ labels: { application } }) {
  if (application !== undefined) return writeDenial([{ app: application }]);
  return writeDenial([]) || (viewer.is_limited && !mayChangeSharedAlerts ? SHARED_ALERT : "");
}
