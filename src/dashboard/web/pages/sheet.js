// The sheet with the details of one instance. Only changed parts are updated, so that it does not move under a reader.

import { valueIn } from "../shared/api.js";
import { KeyedChildren, element, setText, webLink } from "../shared/elements.js";
import { FailureLine } from "../shared/failure.js";
import { describeFields, isCrash } from "../shared/event_text.js";
import { describeGap, describeHistoryStart } from "../shared/history.js";
import { linksFor } from "../shared/links.js";
import { count, moment, momentNear, span, statusWord } from "../shared/format.js";
import { showStanding } from "../shared/marks.js";
import { shownState } from "../shared/pending.js";
import { LeaseMeter, leaseState } from "../shared/lease.js";

/** The owner of a lease: who renews it. */
const KEEPERS = {
  client: "its client",
  eureka_server: "a Eureka peer that receives its heartbeats",
  import: "an import, until its client connects",
};

export class Sheet {
  #title;
  #loading = element("p", { className: "quiet" }, "Loading…");
  #failure = new FailureLine();
  #gone = element("p", { className: "notice warn", hidden: true });
  #status = element("span", { className: "status" });
  #why = element("span", {});
  #standing = element("p", { className: "standing", hidden: true }, this.#status, " ", this.#why);
  #actionsElement = element("p", { className: "actions" });
  #actions = new KeyedChildren(this.#actionsElement, (text) => new Action(text));
  #denial = element("p", { className: "note", id: "detail-denial" });
  #sectionsElement = element("div", {});
  #sections = new KeyedChildren(this.#sectionsElement, (title) => this.#sectionOf(title));
  #leaseSection = new Pairs("Lease");
  #leasePairs = [];
  #meter = new LeaseMeter();
  #shown = null;
  #isGone = false;
  elements;

  constructor(app, id, onClose) {
    const close = element("button", { type: "button", className: "close", "aria-label": "Close" }, "×");
    close.addEventListener("click", onClose);
    this.#title = element("h2", { id: "detail-title", tabIndex: -1 }, id);
    const head = element("header", {}, element("div", {}, element("p", { className: "quiet" }, app), this.#title), close);
    this.elements = [head, this.#failure.element, this.#gone, this.#loading, this.#standing, this.#actionsElement, this.#denial, this.#sectionsElement];
  }

  /** Focuses the name, where reading begins, and not a button that changes something. */
  focus() {
    this.#title.focus({ preventScroll: true });
  }

  /**
   * Shows the node's answer: an instance with its `lease`, or only the `history` of one that is gone. `actions` are pairs
   * of a text and a function. `node` is the node's last state.
   */
  show(received, actions, node) {
    const isGone = received.lease === undefined;
    const focused = document.activeElement;
    this.#loading.remove();
    // The details of an instance that is gone stay, for whoever reads them.
    this.#shown = isGone ? { ...this.#shown, history: received.history } : received;
    this.#isGone = isGone;
    const before = this.#shown.lease ? " Its last known state is shown below." : "";
    const removal = received.history.events.find(({ what }) => ["expired", "cancelled"].includes(what));
    setText(this.#gone, `This instance is not registered${removal ? ` since ${moment(removal.at_ms)}: ${wordsOf(removal)}` : ", and this node has no record of its removal"}.${before}`);
    this.#gone.hidden = !isGone;
    this.#standing.hidden = false;
    if (isGone) {
      this.#status.dataset.status = "GONE";
      setText(this.#status, "Not registered");
      setText(this.#why, "");
    }
    this.#actions.show(actions);
    setText(this.#denial, actions[0]?.[1].why ?? "");
    this.showLease(received.now_ms, node);
    this.#showSections();
    if (!focused.isConnected) this.focus();
  }

  #showSections() {
    const { lease, facts = [], links = [], metadata = [], usual = {}, history, document } = this.#shown;
    const sections = [
      ["Recent events", historyLines(history, this.#isGone ? null : lease)],
      ["Instance", facts],
      ["Links", [...linksFor(valuesOf(this.#shown)), ...links]],
      ["Metadata", compared(metadata, usual)],
      ["Lease", this.#leasePairs],
      ["Document", document ? JSON.stringify(document, null, 2).split("\n") : []],
    ];
    this.#sections.show(sections.filter(([, content]) => content.length > 0));
  }

  #sectionOf(title) {
    return title === "Lease" ? this.#leaseSection : new (SECTIONS[title] ?? Pairs)(title);
  }

  /** Updates the lease, and what it says about the status, to `now`. */
  showLease(now, node) {
    if (this.#isGone || !this.#shown) return;
    const { app, updated_ms: updated, lease, probe, health_check: check } = this.#shown;
    const state = leaseState({ ...lease, app }, now, node);
    showStanding(this.#status, shownState({ ...lease, app, standing: this.#shown.standing }, node));
    setText(this.#why, reasonFor(this.#shown, now, state));
    this.#meter.show(state, state.sentence);
    const keeper = KEEPERS[lease.keeper] ?? "none";
    const { effective_duration_ms: duration, renewal_interval_ms: interval, registered_ms: registered, up_since_ms: up } = lease;
    const holder = lease.hold && lease.hold.cause !== "self_preservation" ? `a hold for the ${lease.hold.reason}` : "self-preservation";
    this.#leasePairs = [
      ["Last heartbeat", this.#meter.element],
      ...(lease.heartbeat?.node_id ? [["Received by", `node ${lease.heartbeat.node_id}`]] : []),
      ["Renewed by", state.keptUntil === null ? keeper : `${holder}, which releases it by ${state.keptUntil}`],
      ["Expires after", `${span(duration)} without a heartbeat; one is due every ${span(interval)}`],
      ...(lease.removal ? [["Removal", describeRemoval(lease.removal, now)]] : []),
      ...(probe ? [["Last probe", describeProbe(probe, now)]] : []),
      ...(check ? [["Health check", describeHealthCheck(check, now)]] : []),
      ["Registered", moment(registered)],
      ["First UP", up === null ? "never" : moment(up)],
      ["Updated", moment(updated)],
    ];
    this.#leaseSection.show(this.#leasePairs);
  }

  /** Shows the reason why the node does not answer; null hides it. */
  showFailure(failure) {
    if (failure !== null && this.#shown === null) this.#loading.remove();
    this.#failure.show(failure, this.#shown !== null);
  }
}

class Action {
  #act = null;
  element;

  constructor(text) {
    this.element = element("button", { type: "button" }, text);
    this.element.addEventListener("click", () => this.#act());
  }

  show({ why, act }) {
    this.#act = act;
    this.element.disabled = why !== "";
    this.element.title = why;
  }
}

/** A list of names with their values. */
class Pairs {
  #list = element("dl", {});
  #pairs = new KeyedChildren(this.#list, (name) => this.makePair(name));
  element;

  constructor(title) {
    this.element = element("section", {}, element("h3", {}, title), this.#list);
  }

  makePair(name) {
    const value = element("dd", {});
    return { element: element("div", {}, element("dt", {}, name), value), show: (shown) => this.showValue(value, shown) };
  }

  showValue(target, shown) {
    if (typeof shown === "string") setText(target, shown);
    else if (target.firstChild !== shown) target.replaceChildren(shown);
  }

  show(pairs) {
    this.#pairs.show(pairs);
  }
}

class Links extends Pairs {
  showValue(target, shown) {
    if (target.textContent !== shown) target.replaceChildren(webLink(shown));
  }
}

/** Metadata, with a note where most instances of the application have another value. */
class Metadata extends Pairs {
  showValue(target, { value, usual }) {
    if (target.childElementCount === 0) target.append(element("span", {}), element("span", { className: "note", hidden: true }));
    const [own, others] = target.children;
    setText(own, value);
    others.hidden = usual === undefined;
    setText(others, usual === undefined ? "" : ` (most instances: ${usual ?? "not set"})`);
  }
}

/** The events, newest first, and the time since which they are complete. */
class History {
  #list = element("ol", { className: "history" });
  #lines = new KeyedChildren(this.#list, () => new HistoryLine());
  #known = element("p", { className: "quiet" });
  element;

  constructor(title) {
    this.element = element("section", {}, element("h3", {}, title), this.#list, this.#known);
  }

  show([known, ...lines]) {
    this.#list.hidden = lines.length === 0;
    this.#lines.show(lines);
    setText(this.#known, known);
  }
}

class HistoryLine {
  #words = element("span", {});
  #time = element("time", {});
  element = element("li", {}, this.#time, " ", this.#words);

  show([at, words]) {
    this.#time.dateTime = new Date(at).toISOString();
    setText(this.#time, moment(at));
    setText(this.#words, words);
  }
}

/** A text of many lines. */
class Document {
  #text = element("pre", { tabIndex: 0 });
  element;

  constructor(title) {
    this.element = element("details", {}, element("summary", {}, title), this.#text);
  }

  show(lines) {
    while (this.#text.childElementCount > lines.length) this.#text.lastElementChild.remove();
    while (this.#text.childElementCount < lines.length) this.#text.append(element("span", {}));
    let line = this.#text.firstElementChild;
    for (const text of lines) {
      setText(line, `${text}\n`);
      line = line.nextElementSibling;
    }
  }
}

const SECTIONS = { Links, Metadata, "Recent events": History, Document };

/**
 * @param {{at_ms: number | null, reason: string}} removal
 * @param {number} now
 */
function describeRemoval({ at_ms: at, reason }, now) {
  return `${at === null ? "unknown" : momentNear(now, at)}: ${reason}`;
}

/**
 * @param {{node_id: number, address: string, has_baseline: boolean, result: string | null, at_ms: number | null}} probe
 * @param {number} now
 */
function describeProbe({ node_id: node, address, has_baseline: hasBaseline, result, at_ms: at }, now) {
  const last = result === null || at === null ? "none" : `${result.replace("_", " ")}, ${span(Math.max(0, now - at))} ago,`;
  return `${last} from node ${node} to ${address}${hasBaseline ? "" : "; until one is accepted, probes cannot hide it"}`;
}

/**
 * @param {{node_id: number, url: string | null, result: string | null, at_ms: number | null, note: string | null}} check
 * @param {number} now
 */
function describeHealthCheck({ node_id: node, url, result, at_ms: at, note }, now) {
  const last = at === null ? "none" : `${result}, ${span(Math.max(0, now - at))} ago, from node ${node} to ${url}`;
  return note === null ? last : `${last}; ${note}`;
}

/** What a link to another tool may need of an instance. */
function valuesOf({ app, id, facts = [], metadata = [] }) {
  const { Host: host, Address: ip, Zone: zone } = Object.fromEntries(facts);
  return { app, id, host, ip, zone, version: metadata.find(([name]) => name === "version")?.[1] };
}

/** The metadata of an instance, and what it lacks, beside the usual values. */
function compared(metadata, usual) {
  const own = metadata.map(([name, value]) => [name, { value, usual: valueIn(usual, name) }]);
  const lacking = Object.entries(usual).filter(([name]) => !metadata.some(([of]) => of === name));
  return [...own, ...lacking.map(([name, value]) => [name, { value: "–", usual: value }])];
}

/** Why an instance has its status, and since when. */
function reasonFor(instance, now, leaseState) {
  // The status before it names the mark.
  if (instance.mark) return `${instance.mark.replace(/^.*?; /, "")}, since ${momentNear(now, instance.updated_ms)}`;
  if (instance.standing !== "SILENT") return originOf(instance);
  const isOver = ["silent", "kept"].includes(leaseState.kind);
  // The status before it is the first word.
  return isOver ? leaseState.text.replace("no heartbeat ", "") : `for ${span(now - instance.lease.renewed_ms)}`;
}

function originOf(instance) {
  const { now_ms: now, status, overridden, overridden_since_ms: since, overridden_by: who, override_reason: reason, override_expires_ms: expires } = instance;
  const when = (at) => (at === null ? "" : `, since ${momentNear(now, at)}`);
  const set = `set by ${who ?? "an override"}${when(since)}, until ${expires ? momentNear(now, expires) : endOf(instance)}${reason === null ? "" : `: “${reason}”`}`;
  if (overridden === status) return set;
  const said = `${status === "UP" ? "" : "reported by the client"}${when(changedAt(instance))}`.replace(/^, /, "");
  // Nobody is sent to a process that says that it is down.
  return overridden === null ? said : `${said}; ${statusWord(overridden)} is ${set}`;
}

/** What ends an override that has no duration. */
function endOf({ override_ends_with: end, overridden_since_ms: since, history }) {
  const drain = history.events.find(({ what, at_ms: at }) => what.startsWith("drain") && at >= since);
  if (end === "removal") return "an operator removes it";
  if (end === "exit") return "its process exits (a drain in progress, or a shutdown hook)";
  return `it registers again${drain ? ` (${drain.reason && drain.what !== "drained" ? drain.reason : wordsOf(drain)})` : ""}`;
}

/** When an instance came into its status, or null if this node does not know. */
function changedAt({ status, lease, history }) {
  const change = history.events.find(({ status: [before, after] = [] }) => before !== after);
  if (change) return change.at_ms;
  if (status === "UP" && lease.up_since_ms !== null) return lease.up_since_ms;
  // It may have had the status before it registered again.
  const hasGap = history.gaps?.some((gap) => gap.to_ms >= lease.registered_ms);
  const isFirst = !hasGap && history.since_ms <= lease.registered_ms && !history.events.some(({ what }) => what === "registered_again");
  return isFirst ? lease.registered_ms : null;
}

/** The begin of the history, then the events, each with its own key. `lease` is null if the instance is gone. */
function historyLines({ events, more, since_ms: since, gaps = [] }, lease) {
  const lines = events.map((event) => [event.at_ms, words(event)]);
  if (more === 0 && lease !== null && lease.registered_ms >= since && !events.some((event) => event.what.startsWith("registered"))) {
    lines.push([lease.registered_ms, "registered"]);
  }
  const times = new Map();
  const keyed = lines.reverse().map((line) => {
    // Several events may have the same millisecond.
    const place = times.get(line[0]) ?? 0;
    times.set(line[0], place + 1);
    return [`${line[0]} ${place}`, line];
  });
  const known = [more > 0 ? `and ${count(more)} more.` : "", ...gaps.map(describeGap), describeHistoryStart(since)].join(" ").trim();
  return [known, ...keyed.reverse()];
}

function words(event) {
  const by = event.who === null ? "" : ` by ${event.who}`;
  return `${wordsOf(event)}${by}${event.reason === null ? "" : ` “${event.reason}”`}`;
}

function wordsOf(event) {
  if (event.what === "expired") return isCrash(event.what, event.reason) ? "crashed" : "lease expired";
  const fixed = { cancelled: "deregistered", registered: "registered", drained: "drain finished", drain_failed: "not confirmed" }[event.what];
  if (fixed) return fixed;
  const said = event.what === "registered_again" && event.fields.length === 0 ? ["registered again"] : [];
  const [before, after] = event.status;
  if (before !== after) said.push(`${statusWord(before)} → ${statusWord(after)}`);
  const [formerOverride, override] = event.overridden;
  if (formerOverride !== override) said.push(override === null ? "override removed" : `override ${statusWord(override)}`);
  if (event.fields.length > 0) said.push(describeFields(event.fields));
  else if (event.is_another_document) said.push("registration updated");
  return said.length > 0 ? said.join(", ") : `still ${statusWord(after)}`;
}
