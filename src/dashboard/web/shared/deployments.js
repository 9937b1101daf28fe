// Shows a deployment's progress, and finds the events that belong to it. The node derives the deployments.

import { linkTo } from "./address.js";
import { create } from "./dom.js";
import { KeyedChildren, setText } from "./elements.js";
import { count, shortened, span } from "./format.js";

/**
 * @typedef {import("./history.js").Deployment} Deployment
 * @typedef {import("./history.js").EventRow} EventRow
 */

/** Alerts, missed heartbeats and expiries keep their own rows, so that a deployment cannot hide them. */
const ROUTINE_KINDS = ["registered", "cancelled", "heartbeats_resumed"];
/** These are routine only for an instance that starts, or that has since been replaced. */
const STATUS_KINDS = ["status", "taken_out", "drained", "put_back"];
/** After a failure, each new instance's first heartbeat is an event, which can follow the end of the deployment. */
const FIRST_HEARTBEAT_MS = 60_000;
const STATE_LABELS = { in_progress: "deploying", complete: "deployed", incomplete: "partly deployed" };

/** @param {Deployment} deployment */
export const deploymentKey = ({ app, started_ms: started, to_version: version }) => `deployment ${app} ${started} ${version}`;

/** @param {Deployment} deployment */
export const isInProgress = ({ state }) => state === "in_progress";

/** @param {Deployment} deployment */
export function describeState({ state, ready, total }) {
  if (state === "incomplete" && ready === total) return "deployed beside the old version";
  return state === "incomplete" && ready === 0 ? "not deployed" : (STATE_LABELS[state] ?? state);
}

/** @type {(deployment: Deployment, now: number) => string} */
export function describeProgress(deployment, now) {
  const { from_version: from, to_version: to, ready, total } = deployment;
  const duration = (isInProgress(deployment) ? now : deployment.updated_ms) - deployment.started_ms;
  return `${shortened(from)} → ${shortened(to)}, ${count(ready)} of ${count(total)}, ${span(duration)}`;
}

/**
 * One deployment for each application of the row, or none unless they explain all of it.
 * Call it for the newest row first, because it collects the `replaced` instances.
 * @type {(event: EventRow, deployments: Deployment[], replaced: Set<string>) => Deployment[]}
 */
export function deploymentsOf(event, deployments, replaced) {
  const keys = event.ids.map((id) => `${event.app} ${id}`);
  const hasNewVersion = event.fields?.some(({ name }) => name === "version");
  const isExplained = (event.kind === "status" && event.status?.[0] === "STARTING" && event.status[1] === "UP") || keys.every((key) => replaced.has(key));
  const isRoutine = ROUTINE_KINDS.includes(event.kind) || hasNewVersion || (STATUS_KINDS.includes(event.kind) && isExplained);
  if (hasNewVersion || event.kind === "cancelled") for (const key of keys) replaced.add(key);
  if (!isRoutine || event.reason !== null || event.repeats) return [];
  const end = event.at_ms - (event.kind === "heartbeats_resumed" ? FIRST_HEARTBEAT_MS : 0);
  const covering = deployments.filter((deployment) => event.first_ms >= deployment.started_ms && (isInProgress(deployment) || end <= deployment.updated_ms));
  const found = (event.applications ?? [event.app]).flatMap((name) => covering.find(({ app }) => app === name) ?? []);
  return found.length === event.application_count ? found : [];
}

export class ProgressBar {
  #bar = create("span", { className: "bar" });
  element = create("span", { className: "meter", "aria-hidden": "true" }, this.#bar);

  /** @param {Deployment} deployment */
  show({ state, ready, total }) {
    this.element.dataset.state = state;
    this.#bar.style.inlineSize = `${(100 * ready) / total}%`;
  }
}

/** The deployments in progress, each with a link to its events. */
export class DeploymentList {
  #rows;

  /** @param {HTMLElement} parent */
  constructor(parent) {
    this.#rows = new KeyedChildren(parent, () => new DeploymentItem());
  }

  /** @type {(deployments: Deployment[], now: number) => void} */
  show(deployments, now) {
    this.#rows.show(deployments.filter(isInProgress).map((deployment) => [deploymentKey(deployment), { deployment, now }]));
  }
}

class DeploymentItem {
  #link = create("a");
  #text = create("span");
  #progress = new ProgressBar();
  element = create("li", {}, this.#link, " ", this.#text, this.#progress.element);

  /** @param {{deployment: Deployment, now: number}} item */
  show({ deployment, now }) {
    setText(this.#link, deployment.app);
    this.#link.href = linkTo({ app: deployment.app, tab: "events" });
    setText(this.#text, describeProgress(deployment, now));
    this.#progress.show(deployment);
  }
}
