// The metadata of some instances side by side, as far as it differs.

import { byId, element } from "../shared/elements.js";

/** More columns fit on no screen. */
const MOST = 6;

export async function compare(instances) {
  const dialog = byId("compare");
  const close = element("button", { type: "button" }, "Close");
  close.addEventListener("click", () => dialog.close());
  const title = element("h2", { id: "compare-title" }, "Metadata differences");
  const content = element("div", { className: "scroll", tabIndex: 0, role: "group", "aria-labelledby": "compare-title" }, "Loading…");
  dialog.replaceChildren(title, content, element("div", { className: "buttons" }, close));
  dialog.showModal();
  const chosen = instances.slice(0, MOST);
  const answers = await Promise.all(chosen.map(fetchOne));
  const found = answers.filter((answer) => answer !== null);
  const missing = chosen.filter((_, place) => answers[place] === null).map(({ id }) => id);
  const names = [...new Set(found.flatMap(({ metadata }) => metadata.map(([name]) => name)))];
  const rows = names.map((name) => [name, found.map(({ metadata }) => metadata.find(([of]) => of === name)?.[1] ?? "–")]);
  const differing = rows.filter(([, values]) => new Set(values).size > 1);
  const cells = (name, texts) => texts.map((text) => element(name, name === "th" ? { scope: "col" } : {}, text));
  const table = element("table", { className: "compared" },
    element("thead", {}, element("tr", {}, element("td", {}), ...cells("th", found.map(({ id }) => id)))),
    element("tbody", {}, ...differing.map(([name, values]) => element("tr", {}, element("th", { scope: "row" }, name), ...cells("td", values)))));
  const same = found.length > 1 ? "The metadata is identical." : "Select at least two instances to compare.";
  const unknown = missing.length > 0 ? [element("p", { className: "failed" }, `Could not load, or no longer registered: ${missing.join(", ")}.`)] : [];
  const left = instances.length > MOST ? [element("p", { className: "quiet" }, `and ${instances.length - MOST} more: only ${MOST} instances can be compared at a time.`)] : [];
  content.replaceChildren(differing.length > 0 ? table : same, ...unknown, ...left);
}

async function fetchOne({ app, id }) {
  try {
    const answer = await fetch(`api/instances/${encodeURIComponent(app)}/${encodeURIComponent(id)}`);
    return answer.ok ? await answer.json() : null;
  } catch {
    return null;
  }
}
