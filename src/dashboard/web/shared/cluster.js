// The nodes, with the progress of each.

import { linkToSameView } from "./address.js";
import { KeyedChildren, byId, element, setText } from "./elements.js";
import { count, plural, shortMomentNear, span } from "./format.js";

const MOST_SCOPES = 5;
const COLUMNS = ["Role", "Log", "Last seen", "Peer address"];
const UNAVAILABLE = { node_unreachable: "Unreachable", node_not_ready: "Not ready" };

const nodes = new KeyedChildren(byId("nodes"), (id) => new NodeRow(id));
let scheme = "http";
let known = null;

/** Sets the URL scheme of the nodes' dashboards. */
export function setScheme(of) {
  scheme = of;
}

export function show(state) {
  const { cluster, now_ms: now } = state;
  known = cluster;
  setText(byId("cluster-summary"), summary(cluster));
  nodes.show(Object.entries(cluster.nodes).map(([id, node]) => [id, { node, state }]));
  setText(byId("preservation"), preservation(cluster.self_preservation, now));
  showHealth(state);
}

export const hasNoQuorum = (state) => state.cluster_summary.quorum_lost;

/**
 * The state of each node, and what the header and the overview's tile say about them. A node that is not ready cannot tell
 * which of its peers work. Without a quorum, the nodes that it reaches count as available.
 */
export function availability({ cluster, cluster_summary: { quorum_lost: isQuorumLost, unavailable, fault_tolerance: tolerance } }) {
  const isKnown = isQuorumLost || tolerance !== null;
  const states = Object.entries(cluster.nodes).map(([id, node]) => {
    if (id in unavailable || (isQuorumLost && isSilent(node))) return [id, "bad"];
    return [id, isKnown ? "good" : "unknown"];
  });
  const available = isKnown ? states.filter(([, state]) => state === "good").length : null;
  if (!isKnown) return { states, available, text: "This node is not ready" };
  return { states, available, text: isQuorumLost ? "Quorum lost" : `Fault tolerance: ${tolerance}` };
}

function showHealth(state) {
  const { states, available, text } = availability(state);
  setText(byId("health-text"), available === null ? text : `${available} of ${plural(states.length, "node", "nodes")} · ${text}`);
  dots.show(states);
}

/** Whether a peer last reported to this node that it is ready, so that its dashboard is worth a link. */
const reportsReady = (node) => !isSilent(node) && !node.standing?.not_ready;

const dots = new KeyedChildren(byId("dots"), () => {
  const dot = element("i", {});
  return { element: dot, show: (state) => { dot.dataset.state = state; } };
});

const dashboardOf = (node) => (node?.http_addr ? `${scheme}://${node.http_addr}/` : null);

/** A link to a node's own dashboard, or only its name if the address is not known. */
export function nodeLink(id) {
  const url = dashboardOf(known?.nodes[id]);
  return url === null ? `node ${id}` : linkToSameView(url, `node ${id}`);
}

/** The words that lead to the other nodes that work and whose dashboard has a known address; none without such nodes. */
export function lookElsewhere(state) {
  const { nodes, node_id: own } = state.cluster;
  const ids = Object.keys(nodes).filter((id) => Number(id) !== own && reportsReady(nodes[id]) && dashboardOf(nodes[id]) !== null);
  return ids.length === 0 ? [] : [...ids.flatMap((id, place) => [place > 0 ? ", " : " Try ", nodeLink(id)]), "."];
}

/** Whether a node is silent: at the leader, if it does not answer the leader; elsewhere, if it does not answer this node. */
export const isSilent = (node) => (node.answers === undefined ? node.reached === false : !node.answers);

function summary(cluster) {
  const voters = plural(cluster.voters.length, "voter", "voters");
  const learners = cluster.learners.length > 0 ? `, ${plural(cluster.learners.length, "learner", "learners")}` : "";
  const leader = cluster.leader_id === null ? "no leader" : `leader: node ${cluster.leader_id}`;
  return `${leader}, term ${cluster.term}, ${voters}${learners}, log index ${count(cluster.applied_index)}`;
}

class NodeRow {
  #id;
  #place = element("span", {});
  #url = null;
  #isHere = element("span", { className: "tag" }, "this node");
  #cells = COLUMNS.map((label) => element("td", { data: { label } }));
  element;

  constructor(id) {
    this.#id = id;
    const name = element("td", { data: { label: "Node" } }, element("strong", {}, id), " ", this.#place, " ", this.#isHere);
    this.element = element("tr", {}, name, ...this.#cells);
  }

  show({ node, state }) {
    const { cluster } = state;
    const id = Number(this.#id);
    const url = dashboardOf(node);
    if (this.#url !== url) {
      this.#url = url;
      this.#place.replaceChildren(url === null ? "" : linkToSameView(url, node.http_addr));
    }
    this.#isHere.hidden = id !== cluster.node_id;
    const unresponsive = hasNoQuorum(state) ? UNAVAILABLE.node_unreachable : "–";
    const problem = UNAVAILABLE[state.cluster_summary.unavailable[id]] ?? (isSilent(node) ? unresponsive : null);
    this.element.dataset.state = problem === null ? "" : "silent";
    const texts = [problem ?? role(id, cluster), log(id, node, cluster), answered(id, node, cluster), node.peer_addr];
    this.#cells.forEach((cell, place) => setText(cell, texts[place]));
  }
}

function role(id, cluster) {
  if (id === cluster.leader_id) return "Leader";
  if (cluster.learners.includes(id)) return "Learner";
  return id === cluster.node_id && cluster.role === "candidate" ? "Candidate" : "Follower";
}

function log(id, node, cluster) {
  // Without a leader a node does not know what the others have written.
  if (cluster.leader_id === null) return "unknown";
  if (id === cluster.node_id) return behind(cluster.committed_index - cluster.applied_index);
  if (node.matched_index === undefined) return reportedLog(node, cluster);
  if (node.matched_index === null) return "unknown";
  const entries = cluster.last_log_index - node.matched_index;
  return entries <= 0 && isSilent(node) ? "unknown" : behind(entries);
}

/** A follower polls all nodes at the same time, so it can compare a node's report with the leader's. */
function reportedLog(node, cluster) {
  const leader = cluster.nodes[cluster.leader_id];
  if (isSilent(node) || !node.standing || !leader?.standing) return "unknown";
  return behind(leader.standing.committed_index - node.standing.last_log_index);
}

const behind = (entries) => (entries > 0 ? `${plural(entries, "entry", "entries")} behind` : "up to date");

function answered(id, node, cluster) {
  if (id === cluster.node_id) return cluster.leader_id === id ? "" : `leader contact ${ago(cluster.last_contact_ms)}`;
  if (node.answered_ms_ago === undefined) {
    if (node.reached === undefined) return "";
    if (!node.reached) return "unreachable from this node";
    const reachedByLeader = cluster.nodes[cluster.leader_id]?.standing?.reached;
    return id === cluster.leader_id || (reachedByLeader?.includes(id) ?? true) ? "responding" : "unreachable from the leader";
  }
  if (node.answered_ms_ago === null) return "not since the election";
  return isSilent(node) ? `no response for ${span(node.answered_ms_ago)}` : ago(node.answered_ms_ago);
}

const ago = (ms) => (ms < 1000 ? "just now" : `${span(ms)} ago`);

function preservation({ enabled, in_force: inForce, threshold_percent: percent, longest_hold_ms: longest }, now) {
  if (!enabled) return "Self-preservation is disabled: leases always expire on time.";
  if (inForce.length > 0) {
    const scopes = inForce.slice(0, MOST_SCOPES).map(({ application, site, since_ms: since, held }) =>
      `${plural(held, "lease", "leases")} retained in ${application ?? (site ? `site ${site}` : "the registry")} since ${shortMomentNear(now, since)}`);
    const more = inForce.length > MOST_SCOPES ? [`and ${count(inForce.length - MOST_SCOPES)} more`] : [];
    return `Self-preservation is active: ${[...scopes, ...more].join("; ")}. A lease is retained for at most ${span(longest)} past its expiry.`;
  }
  return `Self-preservation is enabled and inactive. It starts when more than ${percent}% of leases miss heartbeats at the same time.`;
}
