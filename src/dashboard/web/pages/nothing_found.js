// What a list of instances says if it has none: what was looked for, and whether somebody like that is gone.

import { linkTo, linkToInstance } from "../shared/address.js";
import { byId, element } from "../shared/elements.js";
import { shortMomentNear } from "../shared/format.js";

/** So many changes are searched for instances that are gone. */
const SEARCHED = 200;
/** With other filters, an instance may be missing from the list that is not gone. */
const OF_NAMES = ["q", "app", "zone", "lanes", "sort", "order"];

/** Shows it for the query of a list; null hides it. `clear` removes the filters. */
export function showNothing(query, clear) {
  const nothing = byId("nothing");
  const signature = JSON.stringify(query);
  nothing.hidden = query === null;
  if (nothing.dataset.for === signature) return;
  nothing.dataset.for = signature;
  if (query === null) return;
  const { q, app, zone } = query;
  const lookedFor = q === "" ? "No instances match these filters." : `No instances match “${q}”.`;
  const where = q === "" ? "" : " Search covers names, hosts, addresses, VIPs, zones and metadata.";
  const button = element("button", { type: "button" }, "Clear filters");
  button.addEventListener("click", clear);
  const of = Object.fromEntries(Object.entries({ app, zone }).filter(([, value]) => value !== ""));
  const gone = element("a", { href: linkTo({ changes: "", ...of, kind: "gone" }) }, "View expired and deregistered instances");
  const last = element("p", {});
  nothing.replaceChildren(element("p", {}, lookedFor + where), last, element("p", {}, button, " ", gone));
  const isByName = Object.entries(query).every(([name, value]) => value === "" || OF_NAMES.includes(name));
  if (isByName) showLastGone(last, q, of);
}

/** Names the last instance that was cancelled or lost and has the words of the search in its name, if there is one. */
async function showLastGone(line, q, of) {
  const words = q.toLowerCase().split(/\s+/);
  try {
    const answer = await fetch(`api/changes?${new URLSearchParams({ ...of, kind: "gone", limit: SEARCHED })}`);
    const { changes, now_ms: present } = await answer.json();
    const all = changes.flatMap(({ app, ids, at_ms: at }) => ids.map((id) => ({ app, id, at })));
    const found = all.find(({ app, id }) => words.every((word) => `${app} ${id}`.toLowerCase().includes(word)));
    if (found === undefined) return;
    const { app, id, at } = found;
    const link = element("a", { href: linkToInstance(app, id), data: { instance: JSON.stringify([app, id]) } }, id);
    line.replaceChildren(link, ` of ${app} left the registry at ${shortMomentNear(present, at)}.`);
  } catch {
    // The link to all of them is there.
  }
}
