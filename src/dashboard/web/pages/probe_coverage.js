// How many instances this node's probes cover, and why they do not cover the rest.

import { byId, setText } from "../shared/elements.js";
import { count } from "../shared/format.js";

const REASONS = {
  unreachable: "Unreachable (check the firewall and the registered port)",
  not_attempted: "New, or renewed by a Eureka peer or an import",
  outside_networks: "Behind a proxy or NAT, and outside probe_networks",
  without_address: "Without an IP address or an enabled port",
  jobs: "Jobs",
};

/** @param {Record<string, number> | undefined} coverage */
export function showProbeCoverage(coverage) {
  const text = coverage ? describe(coverage) : "Probes are off. Remove none from probe_networks to detect crashes within seconds.";
  setText(byId("probe-coverage"), text);
}

/** @param {Record<string, number>} coverage */
function describe(coverage) {
  const uncovered = Object.entries(REASONS).filter(([field]) => coverage[field] > 0);
  const total = uncovered.reduce((sum, [field]) => sum + coverage[field], coverage.covered);
  const reasons = uncovered.map(([field, reason]) => ` ${reason}: ${count(coverage[field])}.`);
  return `Probes cover ${count(coverage.covered)} of ${count(total)} UP instances.${reasons.join("")}`;
}
