// What became different, by whom: the lines, and the page with all of them.

import { linkTo, linkToInstance } from "./address.js";
import { Question } from "./api.js";
import { KeyedChildren, byId, element, setText } from "./elements.js";
import { FailureLine } from "./failure.js";
import { count, dayAndTime, moment, plural, shortId, statusWord } from "./format.js";

const LIMIT = 100;
const TYPING_MS = 250;
const MOST_OFFERED = 1000;
/** If more are shown, the last ones go; they can be loaded again. */
const MOST_OLDER = 2000;

const KINDS = [
  ["", "All"],
  ["expired", "Expired"],
  ["cancelled", "Deregistered"],
  ["gone", "Expired or deregistered"],
  ["registered", "Registered"],
  ["taken_out", "Taken out of service"],
  ["put_back", "Returned to service"],
  ["status", "Status"],
  ["metadata", "Metadata"],
  ["document", "Address or other fields"],
  ["overridden", "Other overrides"],
  ["self_preservation", "Self-preservation"],
  ["leader", "Leader changes"],
  ["node", "Nodes"],
];
const FILTERS = ["app", "zone", "who", "kind", "until"];

/** A list of changes. */
export class ChangeLines {
  #lines;

  constructor(parent) {
    this.#lines = new KeyedChildren(parent, () => new ChangeLine(), { isOneStop: true });
  }

  show(changes) {
    this.#lines.show(changes.map((change) => [`${change.seq}`, change]));
  }
}

class ChangeLine {
  #time = element("time", {});
  #app = element("a", { data: { stop: "" } });
  #words = element("span", {});
  #by = element("b", {});
  #reason = element("span", { className: "quiet" });
  #ids = element("span", { className: "note" });
  #shownIds = "";
  element = element("li", {}, this.#time, element("p", {}, this.#app, this.#words, this.#by, this.#reason, this.#ids));

  show(change) {
    const { at_ms: at, app, who, reason, ids, instances, application_count: applications } = change;
    const isShared = applications > 1;
    this.#time.dateTime = new Date(at).toISOString();
    this.#time.title = moment(at);
    setText(this.#time, dayAndTime(at));
    this.#app.hidden = app === null && !isShared;
    this.#app.href = linkTo(isShared ? whatIsIn(change) : { app });
    setText(this.#app, isShared ? `${count(applications)} applications` : (app ?? ""));
    setText(this.#words, `${this.#app.hidden ? "" : ": "}${wordsFor(change)}${isShared && change.zone ? `, all in ${change.zone}` : ""}${who === null ? "" : " by "}`);
    setText(this.#by, who ?? "");
    setText(this.#reason, reason === null ? "" : ` “${reason}”`);
    if (isShared) this.#name(change.applications, applications, (name) => element("a", { href: linkTo({ app: name }) }, name));
    else this.#name(ids, instances, (id) => element("a", { href: linkToInstance(app, id), data: { instance: JSON.stringify([app, id]) }, title: id }, shortId(id)));
  }

  /** Names some of the instances or applications, of which there are `number`. */
  #name(names, number, link) {
    const signature = JSON.stringify([names, number]);
    if (this.#shownIds === signature) return;
    this.#shownIds = signature;
    const named = names.slice(0, 3).flatMap((name, place) => (place > 0 ? [", ", link(name)] : [link(name)]));
    const more = number - Math.min(names.length, 3);
    this.#ids.replaceChildren(...named, more > 0 ? ` and ${count(more)} more` : "");
  }
}

/** The parameters of the page with the changes of each application that share a line. */
const whatIsIn = ({ kind, zone, at_ms: at }) => ({ changes: "", ...(zone ? { zone } : {}), kind, until: at });

function wordsFor(change) {
  const { kind, instances, status = [], overridden = [], fields = [] } = change;
  const many = instances > 1 ? `${count(instances)} ` : "";
  switch (kind) {
    case "registered": return `${many}registered`;
    case "cancelled": return `${many}deregistered`;
    case "expired": return `${many}expired`;
    case "taken_out": return `${many}taken out of service`;
    case "put_back": return `${many}returned to service: ${statusWord(status[1])}`;
    case "overridden": return `${many}set to ${statusWord(overridden[1])}`;
    case "status": return `${many}${statusWord(status[0])} → ${statusWord(status[1])}`;
    case "metadata": return `${many}metadata ${fieldWords(fields)}`;
    case "document": return `${many}${fieldWords(fields)}`;
    case "self_preservation": {
      if (!change.begins) return "self-preservation ended";
      return `self-preservation started: ${count(change.silent)} of ${plural(change.leases, "lease", "leases")} missed heartbeats`;
    }
    case "leader": return change.node_id === null ? "No leader" : `Node ${change.node_id} became leader`;
    case "node": return change.answers ? `Node ${change.node_id} is reachable again` : `Node ${change.node_id} is unreachable`;
    default: return kind;
  }
}

export const historyExtent = (sinceMs) => (sinceMs > 0 ? `This node’s history starts at ${moment(sinceMs)}.` : "This node has the full history.");

/** Fields with their former and their new values. */
export const fieldWords = (fields) =>
  fields.map(({ name, former, new: now }) => `${name}: ${former ?? "–"} → ${now ?? "–"}`).join(", ");

const question = new Question(receive, showFailure);
const failureLine = new FailureLine();
const lines = new ChangeLines(byId("changes-lines"));

let query = {};
let newest = [];
let older = [];
/** Changes before this number are not shown yet; null if there are none. */
let next = null;
/** The number from which older changes are being loaded, or null. */
let loadingFrom = null;
let askedIndex = null;
let node = null;
let isShown = false;
let typing = 0;
let findOverview;

/** `onQuery` is called when the filters change; `overview` returns the applications and zones to choose from, or null. */
export function begin(onQuery, overview) {
  findOverview = overview;
  byId("changes-filters").after(failureLine.element);
  byId("changes-kind").replaceChildren(...KINDS.map(([value, text]) => element("option", { value }, text)));
  byId("changes-filters").addEventListener("submit", (event) => event.preventDefault());
  byId("changes-filters").addEventListener("input", () => {
    clearTimeout(typing);
    typing = setTimeout(() => {
      const given = FILTERS.map((name) => [name, byId(`changes-${name}`).value.trim()]);
      open(Object.fromEntries(given));
      onQuery({ isStep: false });
    }, TYPING_MS);
  });
  byId("older-changes").addEventListener("click", loadOlder);
  byId("changes-until").addEventListener("click", () => {
    const { until, ...others } = query;
    open(others);
    onQuery({ isStep: false });
  });
}

/** The parameters that describe the page. */
export const described = () => ({ changes: "", ...query });

/** Shows the changes for an address's parameters. */
export function open(given) {
  const known = FILTERS.filter((name) => given[name]).map((name) => [name, given[name]]);
  const wanted = Object.fromEntries(known);
  if (!KINDS.some(([kind]) => kind === wanted.kind)) delete wanted.kind;
  if (!/^\d{1,15}$/.test(wanted.until)) delete wanted.until;
  if (JSON.stringify(wanted) === JSON.stringify(query) && newest.length > 0) return;
  query = wanted;
  older = [];
  loadingFrom = null;
  // The number below is of the former filters.
  byId("older-changes").hidden = true;
  for (const name of FILTERS) {
    const field = byId(`changes-${name}`);
    if (document.activeElement !== field) field.value = query[name] ?? "";
  }
  const until = byId("changes-until");
  until.hidden = !query.until;
  setText(until, `until ${moment(Number(query.until ?? 0))} ×`);
  if (isShown) refresh();
}

export function setShown(is) {
  const isNew = is && !isShown;
  isShown = is;
  if (!isNew) return;
  refresh();
  const { applications = [], zones = [] } = findOverview() ?? {};
  const offer = (id, names) => byId(id).replaceChildren(...names.map((value) => element("option", { value })));
  offer("known-applications", applications.slice(0, MOST_OFFERED).map(({ name }) => name).sort());
  offer("known-zones", zones);
}

/** Called every second with the node's state. */
export function tick(state) {
  node = state;
  if (isShown && question.isDue(askedIndex !== state.view_index)) refresh();
}

function refresh() {
  askedIndex = node?.view_index ?? null;
  question.ask(`api/changes?${new URLSearchParams({ ...query, limit: LIMIT })}`);
}

function showFailure(failure) {
  byId("changes").dataset.answer = failure === null ? "" : "old";
  failureLine.show(failure, newest.length > 0);
}

function receive({ changes, next: more, since_ms: since }) {
  const [former, present] = [newest, changes].map((lines) => lines[0]?.seq ?? 0);
  // There is a gap if more became different than an answer has. A node that was restarted counts anew.
  const isContinued = more !== null && more <= former + 1 && former <= present;
  if (isContinued && (older.length > 0 || loadingFrom !== null)) {
    keepFormer(more);
  } else {
    older = [];
    loadingFrom = null;
    next = more;
  }
  newest = changes;
  draw();
  setText(byId("changes-since"), historyExtent(since));
}

/** Keeps the lines that new ones push out of the newest, which now end at the number `end`. */
function keepFormer(end) {
  older = [...newest.filter(({ seq }) => seq < end), ...older];
  if (older.length <= MOST_OLDER || loadingFrom !== null) return;
  next = older[MOST_OLDER].seq + 1;
  older = older.slice(0, MOST_OLDER);
}

async function loadOlder() {
  const button = byId("older-changes");
  const from = next;
  loadingFrom = from;
  button.disabled = true;
  try {
    const answer = await fetch(`api/changes?${new URLSearchParams({ ...query, limit: LIMIT, before: from })}`);
    if (answer.ok) {
      const page = await answer.json();
      // Meanwhile somebody may have chosen others.
      if (loadingFrom !== from) return;
      older = [...older, ...page.changes];
      next = page.next;
      draw();
    }
  } finally {
    if (loadingFrom === from) loadingFrom = null;
    button.disabled = false;
  }
}

function draw() {
  const all = [...newest, ...older];
  lines.show(all);
  byId("no-changes").hidden = all.length > 0;
  setText(byId("no-changes"), Object.keys(query).length > 0 ? "No events match these filters. Names must match exactly." : "No events yet.");
  byId("older-changes").hidden = next === null;
}
