// The Eureka servers that this cluster replicates to: their state, or a link to the leader, which knows it.

import { nodeLink } from "../shared/cluster.js";
import { KeyedChildren, byId, element, setText } from "../shared/elements.js";
import { count, span } from "../shared/format.js";

const COLUMNS = ["State", "Queued", "Lag", "Last error"];

const rows = new KeyedChildren(byId("eureka-servers-rows"), (url) => new ServerRow(url));
let shown = "";

export function show({ cluster }) {
  const { eureka_peers: servers } = cluster;
  const isSender = servers.some((server) => server.told_from_here);
  byId("eureka-servers").hidden = servers.length === 0;
  byId("eureka-servers-scroll").hidden = !isSender;
  rows.show(isSender ? servers.map((server) => [server.url, server]) : []);
  explain(isSender ? [] : whoReplicates(servers, cluster));
}

class ServerRow {
  #cells = COLUMNS.map((label) => element("td", { data: { label } }));
  element;

  constructor(url) {
    this.element = element("tr", {}, element("td", { data: { label: "URL" } }, element("strong", {}, url)), ...this.#cells);
  }

  show(server) {
    this.element.dataset.state = server.reachable === false ? "away" : "";
    const texts = [state(server), count(server.queue), span(server.lag_ms), lastError(server)];
    this.#cells.forEach((cell, place) => setText(cell, texts[place]));
  }
}

function state(server) {
  if (!server.told_from_here) return "replicated by the leader";
  if (server.reachable === null) return "nothing sent yet";
  return server.reachable ? "reachable" : "unreachable";
}

function lastError(server) {
  if (server.last_error === null) return "none";
  return `${span(server.last_error_age_ms)} ago: ${server.last_error}`;
}

/** The parts of the sentence that a node shows instead of the table if it does not replicate. */
function whoReplicates(servers, cluster) {
  const names = servers.map((server) => server.url).join(", ");
  if (cluster.leader_id === null) return ["Replication is paused until a leader is elected: ", names];
  return ["The leader, ", nodeLink(cluster.leader_id), ", replicates to these peers and shows their status: ", names];
}

/** Shows the parts if they changed, so that a link keeps the focus. */
function explain(parts) {
  const signature = JSON.stringify(parts.map((part) => (part.host ? [part.host, part.textContent] : part)));
  if (signature === shown) return;
  shown = signature;
  byId("eureka-servers-told").replaceChildren(...parts);
}
