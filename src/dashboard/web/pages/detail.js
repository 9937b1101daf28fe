// The open instance: its details, and the actions on it.

import { Question } from "../shared/api.js";
import { byId } from "../shared/elements.js";
import { ask } from "../shared/actions.js";
import { isNameable } from "../shared/override.js";
import { writeDenial } from "../shared/permissions.js";
import { Sheet } from "./sheet.js";

const UNNAMEABLE = {
  text: "browsers cannot request an instance with this name. Use curl --path-as-is.",
  isPassing: false,
  isUnknown: false,
};

const question = new Question(show, (failure) => sheet?.showFailure(failure));
let key = null;
let sheet = null;
let received = null;
/** Why the open instance cannot be changed; empty if that is not so. */
let noWrite = "";
/** The log index of the registry at the last request. */
let askedIndex = null;
/** The node's last state. */
let node = null;
let onClose;
let onStep;

/** `closed` is called after the instance was closed, `step` to show the one before (-1) or after it (1). */
export function begin(closed, step) {
  onClose = closed;
  onStep = step;
  const dialog = byId("detail");
  dialog.addEventListener("close", () => {
    // The event comes a little later: another instance may be open by then.
    if (dialog.open) return;
    forget();
    onClose();
  });
  dialog.addEventListener("keydown", (event) => {
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    // In a long text the arrows scroll.
    if (step === undefined || event.target.closest("pre, summary, dd") || event.altKey) return;
    event.preventDefault();
    onStep(step);
  });
  // A click beside the sheet closes it, but not one that only ends there, as when somebody selects a text.
  let isPressedBeside = false;
  dialog.addEventListener("pointerdown", (event) => {
    isPressedBeside = isBeside(dialog, event);
  });
  dialog.addEventListener("click", (event) => isPressedBeside && isBeside(dialog, event) && dialog.close());
}

/** Whether a pointer is beside a dialog. An event there has the dialog as its target, as one on its margins has. */
function isBeside(dialog, { target, clientX: x, clientY: y }) {
  const { left, right, top, bottom } = dialog.getBoundingClientRect();
  return target === dialog && (x < left || x > right || y < top || y > bottom);
}

/** The application and the id of the open instance, or null. */
export const current = () => key;

/** What the sheet says of an instance, if that is the open one. */
export const standingOf = ({ app, id }) => (key?.[0] === app && key[1] === id ? received?.standing : undefined);

/** Opens the instance with this application and id. Null closes the open one. */
export function open(wanted) {
  const dialog = byId("detail");
  if (JSON.stringify(wanted) === JSON.stringify(key) && dialog.open === (key !== null)) return;
  byId("confirm").close();
  forget();
  if (wanted === null) {
    dialog.close();
    return;
  }
  key = wanted;
  sheet = new Sheet(...key, () => dialog.close());
  dialog.replaceChildren(...sheet.elements);
  if (!dialog.open) dialog.showModal();
  sheet.focus();
  load();
}

function forget() {
  key = null;
  sheet = null;
  received = null;
  question.forget();
}

/** Called every second with the node's state. */
export function tick(state) {
  node = state;
  if (key === null) return;
  if (received && noWrite !== writeDenial([{ app: key[0] }])) show(received);
  sheet.showLease(state.now_ms, node);
  if (question.isDue(askedIndex !== node.view_index)) load();
}

/** Called when the events stop. A request then finds the reason, if the node answers. */
export function connectionLost() {
  if (key !== null && question.isDue(true)) load();
}

/** Asks for the open instance again, after a change. */
export async function refresh() {
  if (key !== null) await load();
}

async function load() {
  if (!isNameable(...key)) {
    sheet.showFailure(UNNAMEABLE);
    return;
  }
  askedIndex = node?.view_index ?? null;
  await question.ask(`api/instances/${key.map(encodeURIComponent).join("/")}`, { mayBeMissing: true });
}

function show(answer) {
  received = answer;
  noWrite = writeDenial([{ app: key[0] }]);
  sheet.show(received, actions(), node);
}

/** The actions with the reason why each is not possible, which is empty as a rule. */
function actions() {
  if (!received.lease) return [];
  const [app, id] = key;
  const why = noWrite;
  const zone = received.facts.find(([name]) => name === "Zone")?.[1] ?? null;
  const instance = { app, id, zone, standing: received.standing, overridden: received.overridden };
  const offered = [["Take out of service", "out"], ["Drain", "drain"], ["Deregister", "remove"]];
  if (received.overridden !== null) offered.unshift(["Return to service", "back"]);
  return offered.map(([text, kind]) => [text, { why, act: () => ask(kind, [instance]) }]);
}
