// How to replace a lost node, with a command for this cluster.

import { Copyable } from "../shared/clipboard.js";
import { isSilent } from "../shared/cluster.js";
import { byId } from "../shared/elements.js";

const command = new Copyable();
byId("replacement").append(command.element);

const portOf = (address, usual) => address?.match(/:(\d+)$/)?.[1] ?? usual;

/** Shows the command that replaces a silent voter, or as an example the last one. */
export function show({ nodes, voters }) {
  const ids = Object.keys(nodes).map(Number);
  byId("replacement").hidden = voters.length < 2;
  const lost = voters.find((id) => isSilent(nodes[id] ?? {})) ?? voters.at(-1);
  const added = Math.max(...ids) + 1;
  const peer = `NEW_HOST:${portOf(nodes[lost]?.peer_addr, 9761)}`;
  const members = [...ids.filter((id) => id !== lost).map((id) => `${id}=${nodes[id].peer_addr}`), `${added}=${peer}`];
  command.show([
    `rs-registry serve --node-id ${added} --replaces ${lost} --data-dir data/${added}`,
    `--http-addr NEW_HOST:${portOf(nodes[lost]?.http_addr, 8761)} --peer-addr ${peer}`,
    `--initial-cluster ${members.join(",")}`,
  ].join(" \\\n  "));
}
