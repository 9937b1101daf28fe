// The head of an application's page: what is wrong with it, version by zone, what clients get, what differs in the metadata, and
// who reads it.

import { linkTo, linkToInstance } from "./address.js";
import { AlertList } from "./alerts.js";
import { Question } from "./api.js";
import { KeyedChildren, byId, element, setText } from "./elements.js";
import { FailureLine } from "./failure.js";
import { count, momentNear } from "./format.js";
import { linksFor, toolLinks } from "./links.js";
import * as selection from "./selection.js";

const MOST_READERS = 6;
/** Readers are asked for at every node. */
const READERS_MS = 30_000;
const BY = { application: "by name", vip: "by VIP", secure_vip: "by secure VIP" };

const question = new Question(receive, (failure) => failureLine.show(failure, received !== null));
const failureLine = new FailureLine();
const served = new KeyedChildren(byId("served"), () => new Served());
const findings = new KeyedChildren(byId("findings"), () => new Finding());
const compared = new KeyedChildren(byId("compared"), () => new Compared());

const tools = toolLinks(byId("application-links"));
const alerts = new AlertList(byId("application-alerts"));
const alertsQuestion = new Question((answer) => {
  health = answer;
  showAlerts();
}, () => {});
const lanes = new KeyedChildren(byId("lanes"), () => new Lane());
const lanesQuestion = new Question(showLanes, () => {});
const readersQuestion = new Question(showReaders, () => {});

let app = "";
let received = null;
/** This application's alerts. They are requested separately, because the list in the node's state is limited. */
let health = null;
let askedIndex = null;
let readersAskedAt = 0;
let node = null;

export function begin() {
  byId("application").firstElementChild.after(failureLine.element);
}

/** Shows an application; an empty name hides it. */
export function open(name) {
  if (app === name) return;
  app = name;
  for (const asked of [question, alertsQuestion, lanesQuestion, readersQuestion]) asked.forget();
  byId("application").hidden = app === "";
  if (app === "") return;
  setText(byId("application-title"), app);
  setText(byId("application-summary"), "");
  empty();
  setText(byId("application-readers"), "");
  health = null;
  showAlerts();
  showLanes({ lanes: [] });
  refresh();
  askForReaders();
}

function empty() {
  received = null;
  byId("matrix").replaceChildren();
  for (const list of [served, findings, compared]) list.show([]);
  for (const id of ["more-served", "more-cells", "more-metadata"]) showMore(id, 0);
  byId("matrix-part").hidden = true;
  byId("compared-part").hidden = true;
}

/** Called every second with the node's state. */
export function tick(state) {
  node = state;
  if (app === "") return;
  tools.show(linksFor({ app }));
  showAlerts();
  if (question.isDue(askedIndex !== state.view_index)) refresh();
  if (performance.now() - readersAskedAt > READERS_MS) askForReaders();
}

const showMore = (id, more) => setText(byId(id), more > 0 ? `and ${count(more)} more` : "");

function showAlerts() {
  alerts.show(health?.alerts ?? [], node?.now_ms ?? health?.now_ms);
  showMore("more-application-alerts", health?.more ?? 0);
}

/** Lists this application's lanes. On the page of a lane, it links back to the baseline. */
function showLanes(answer) {
  const all = answer.lanes.flatMap(({ name: lane, applications }) => applications.map((one) => ({ ...one, lane })));
  const own = all.filter(({ name, registered_as: registeredAs }) => [name, registeredAs].includes(app.toUpperCase()));
  lanes.show(own.map((one) => [one.registered_as, one]));
  byId("lanes-part").hidden = own.length === 0;
}

class Lane {
  #lane = element("a", {});
  #baseline = element("a", {});
  #health = element("span", {});
  element = element("li", {}, this.#lane, " of ", this.#baseline, this.#health);

  show({ lane, name, registered_as: registeredAs, up, instances }) {
    setText(this.#lane, lane);
    this.#lane.href = linkTo({ app: registeredAs });
    setText(this.#baseline, name);
    this.#baseline.href = linkTo({ app: name });
    setText(this.#health, `: ${count(up)} of ${count(instances)} UP`);
  }
}

function refresh() {
  askedIndex = node?.view_index ?? null;
  question.ask(`api/applications/${encodeURIComponent(app)}`, { mayBeMissing: true });
  alertsQuestion.ask(`api/alerts?${new URLSearchParams({ app })}`);
  lanesQuestion.ask("api/lanes");
}

function askForReaders() {
  readersAskedAt = performance.now();
  readersQuestion.ask(`api/readers?${new URLSearchParams({ name: app })}`);
}

function showReaders({ readers, total }) {
  const names = [...new Set(readers.map(({ name }) => name))];
  const named = names.slice(0, MOST_READERS).join(", ");
  const more = total > MOST_READERS ? ` and ${count(total - MOST_READERS)} more` : "";
  setText(byId("application-readers"), total === 0 ? "No clients fetch it by name." : `Fetched by name: ${named}${more}`);
}

function receive(answer) {
  if (answer.error) {
    empty();
    setText(byId("application-summary"), "No instances registered");
    return;
  }
  received = answer;
  const { counts, total, gone, now_ms: now } = received;
  const lost = gone.length === 0 ? "" : `; expired in the last hour: ${gone.slice(0, 3).map(({ id, at_ms: at }) => `${id} at ${momentNear(now, at)}`).join(", ")}${counts.gone > 3 ? ` and ${count(counts.gone - 3)} more` : ""}`;
  setText(byId("application-summary"), `${count(counts.up)} of ${count(total)} healthy${lost}`);
  byId("matrix-part").hidden = received.cells.length === 0;
  drawMatrix(received.cells);
  served.show(received.served.map((one) => [`${one.by} ${one.name}`, one]));
  showMore("more-cells", received.more_cells);
  showMore("more-served", received.more_served);
  showMore("more-metadata", received.more_metadata);
  findings.show(received.findings.map((finding) => [finding.text, finding]));
  compared.show(received.metadata.map((one) => [one.name, one]));
  byId("compared-part").hidden = received.metadata.length === 0;
}

let matrix = "";

/** A button in each cell selects its instances. */
function drawMatrix(cells) {
  const signature = JSON.stringify([app, cells]);
  if (signature === matrix && byId("matrix").childElementCount > 0) return;
  matrix = signature;
  const distinct = (name) => [...new Set(cells.map((cell) => cell[name]))].sort((one, other) => (one ?? "").localeCompare(other ?? "", "en", { numeric: true }));
  const [zones, versions] = [distinct("zone"), distinct("version").reverse()];
  const head = element("tr", {}, element("th", { scope: "col" }, "Version"), ...zones.map((zone) => element("th", { scope: "col" }, zone ?? "no zone")));
  const rows = versions.map((version) =>
    element("tr", {}, element("th", { scope: "row" }, version ?? "none"), ...zones.map((zone) => {
      const cell = cells.find((one) => one.zone === zone && one.version === version);
      return element("td", {}, cell ? cellButton(cell) : "");
    })));
  byId("matrix").replaceChildren(element("thead", {}, head), element("tbody", {}, ...rows));
}

function cellButton({ version, zone, up, total }) {
  const label = `${count(up)}/${count(total)}`;
  const button = element("button", { type: "button", className: "cell", "aria-label": `Select version ${version ?? "none"} in ${zone ?? "no zone"}: ${label} healthy` }, label);
  button.dataset.share = up === 0 ? "none" : up < total ? "some" : "all";
  button.addEventListener("click", () => selection.selectMatching({ app, zone: zone ?? "", version: version ?? "" }));
  return button;
}

class Served {
  #name = element("b", {});
  #text = element("span", {});
  element = element("li", {}, this.#name, " ", this.#text);

  show({ by, name, called, others, has_more_others: hasMore }) {
    setText(this.#name, name);
    const shared = others.length === 0 ? "" : `, including instances of ${others.slice(0, 3).join(", ")}${others.length > 3 ? ` and ${hasMore ? "over " : ""}${others.length - 3} more` : ""}`;
    setText(this.#text, `${BY[by]}: ${called === 0 ? "none" : count(called)}${shared}`);
    this.element.dataset.share = called === 0 ? "some" : "all";
  }
}

class Finding {
  #text = element("span", {});
  #ids = element("span", { className: "note" });
  #shown = "";
  element = element("li", {}, this.#text, " ", this.#ids);

  show({ text, ids, more_ids: omitted }) {
    setText(this.#text, text);
    const signature = [...ids, omitted].join();
    if (signature === this.#shown) return;
    this.#shown = signature;
    const links = ids.slice(0, 3).flatMap((id, place) => [place > 0 ? ", " : "", element("a", { href: linkToInstance(app, id), data: { instance: JSON.stringify([app, id]) } }, id)]);
    this.#ids.replaceChildren(...links, ids.length > 3 ? ` and ${ids.length - 3 + omitted} more` : "");
  }
}

class Compared {
  #name = element("b", {});
  #values = element("span", {});
  #shown = "";
  element = element("li", {}, this.#name, " ", this.#values);

  show({ name, values, more_values: more }) {
    setText(this.#name, name);
    const signature = JSON.stringify([values, more]);
    if (signature === this.#shown) return;
    this.#shown = signature;
    const links = values.flatMap(([value, number], place) => {
      const filter = { app, [name === "version" || name === "zone" ? name : `meta.${name}`]: value ?? "" };
      const text = `${value ?? "none"} ×${count(number)}`;
      return [place > 0 ? ", " : "", value === null ? text : element("a", { href: linkTo(filter) }, text)];
    });
    this.#values.replaceChildren(...links, more > 0 ? ` and ${count(more)} more` : "");
  }
}
