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
  element = element("tr", {}, element("td", { data: { label: "Client" } }, this.#name), ...this.#cells);

  show(reader) {
    setText(this.#name, reader.name);
    const every = reader.interval_ms === null ? "fetched once" : span(reader.interval_ms);
    const has = reader.index >= newest ? "yes" : "no";
    const texts = [interests(reader), every, `${span(reader.read_ms_ago)} ago`, has, `${reader.node_id}`];
    this.#cells.forEach((cell, place) => setText(cell, texts[place]));
  }
}

function interests({ reads_everything: everything, applications, vips }) {
  return [...(everything ? ["full registry"] : []), ...applications, ...vips.map((vip) => `VIP ${vip}`)].join(", ");
}

function show({ readers, total, unanswered }) {
  const shown = readers.slice(0, MOST);
  rows.show(shown.map((reader) => [`${reader.node_id} ${reader.id}`, reader]));
  const more = total > shown.length ? [`${count(shown.length)} listed and ${count(total - shown.length)} more`] : [];
  const missing = unanswered.map((node) => `node ${node.node_id} did not report its clients`);
  setText(byId("readers-summary"), [plural(total, "client", "clients"), ...more, ...missing].join("; "));
}

function showFailure(failure) {
  if (failure !== null) setText(byId("readers-summary"), `Request failed: ${failure.text}`);
}
