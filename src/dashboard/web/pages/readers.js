// The clients that read the registry from any node. They are asked for only while their list is shown.

import { Question } from "../shared/api.js";
import { KeyedChildren, byId, element, setText } from "../shared/elements.js";
import { count, plural, span } from "../shared/format.js";

const COLUMNS = ["Fetches", "Interval", "Last fetch", "Up to date", "Node"];
const MOST = 200;

const rows = new KeyedChildren(byId("readers-rows"), () => new ReaderRow());
const question = new Question(show, showFailure);
let newest = 0;

/** Called every second with the node's state while the list is shown. */
export function tick(state) {
  newest = state.view_index;
  if (question.isDue(false)) question.ask("api/readers");
}

class ReaderRow {
  #name = element("strong", {});
  #cells = COLUMNS.map((label) => element("td", { data: { label } }));
  element = element("tr", {}, element("td", { data: { label: "Caller" } }, this.#name), ...this.#cells);

  /** `group` has the callers that differ only in their timing and node. */
  show(group) {
    const [reader] = group;
    setText(this.#name, group.length > 1 ? `${reader.name} × ${count(group.length)}` : reader.name);
    const intervals = group.map((each) => each.interval_ms).filter((ms) => ms !== null);
    const every = intervals.length === 0 ? "not known yet" : span(Math.max(...intervals));
    const current = group.filter((each) => each.index >= newest).length;
    const has = { 0: "no", [group.length]: "yes" }[current] ?? `${count(current)} of ${count(group.length)}`;
    const latest = Math.min(...group.map((each) => each.read_ms_ago));
    const nodes = [...new Set(group.map((each) => each.node_id))].sort((one, other) => one - other);
    const texts = [interests(reader), every, `${span(latest)} ago`, has, nodes.join(", ")];
    this.#cells.forEach((cell, place) => setText(cell, texts[place]));
  }
}

function interests({ reads_everything: everything, applications, vips }) {
  return [...(everything ? ["full registry"] : []), ...applications, ...vips.map((vip) => `VIP ${vip}`)].join(", ");
}

function show({ readers, total, unanswered }) {
  const groups = [...Map.groupBy(readers, (reader) => `${reader.name} ${interests(reader)}`)].slice(0, MOST);
  rows.show(groups);
  const shown = groups.flatMap(([, group]) => group);
  const more = total > shown.length ? [`${count(shown.length)} listed and ${count(total - shown.length)} more`] : [];
  const missing = unanswered.map((node) => `node ${node.node_id} did not report its callers`);
  setText(byId("readers-summary"), [plural(total, "caller", "callers"), ...more, ...missing].join("; "));
}

function showFailure(failure) {
  if (failure !== null) setText(byId("readers-summary"), `Request failed: ${failure.text}`);
}
