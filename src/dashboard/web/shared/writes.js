// Changes the overrides of instances. A bar says what became of it, and undoes what was changed.

import { count, plural } from "./format.js";
import { change, each } from "./override.js";
import { Progress } from "./progress.js";

let onWrite;
/** The open bars whose actions can be undone, the latest last, each with its changes. */
let bars = [];

/** `written` is called after each action. */
export function begin(written) {
  onWrite = written;
}

/** Undoes the latest action whose bar is open. */
export function undo() {
  bars.findLast(({ isUndo }) => !isUndo)?.act();
}

/** What was changed again is not as an earlier bar says, and that bar undoes only the rest. */
function overtake(changes) {
  const keyOf = ({ app, id }) => JSON.stringify([app, id]);
  const keys = new Set(changes.map(keyOf));
  const isChanged = (one) => keys.has(keyOf(one));
  for (const bar of bars.filter((one) => one.changes.some(isChanged))) {
    bar.changes = bar.changes.filter((one) => !isChanged(one));
    if (bar.changes.length === 0) bar.progress.close();
    else if (!bar.isDrain) bar.progress.finish(resultOf(bar.changes, bar.done));
  }
}

const resultOf = (changes, done) => (changes.length === 1 ? `${changes[0].id} is ${done}.` : `${count(changes.length)} are ${done}.`);

/**
 * Makes the changes, and offers to undo those that were made or may have been. Returns the `problem` if the only one could not be
 * made, else null, and the changes that `failed`. `done` and `undone` say how the instances are after it and after its undoing.
 */
export async function write(changes, { done, undone, reason, isWanted = () => true, isUndo = false }) {
  const isOne = changes.length === 1;
  const progress = isOne ? null : new Progress();
  const reversals = [];
  /** The changes that failed, by their problems. */
  const failures = new Map();
  let [changed, already, kept] = [0, 0, 0];
  await each(changes, isWanted, async (one) => {
    const { problem, former, isSo } = await change(one, reason);
    if (former !== undefined) reversals.push({ app: one.app, id: one.id, to: former, from: one.to, duration: one.undoDuration, undoDuration: one.duration });
    if (problem !== undefined) {
      if (!failures.has(problem)) failures.set(problem, []);
      failures.get(problem).push(one);
    } else if (former !== undefined) changed += 1;
    else if (isSo) already += 1;
    else kept += 1;
    progress?.show(`${count(changed)} of ${count(changes.length)} ${done}.`, reasons(failures));
  });
  onWrite();
  const failed = [...failures.values()].flat();
  if (isOne && failed.length > 0) return { problem: [...failures.keys()][0], failed };
  if (isOne && kept > 0) return { problem: "Another user changed this instance in the meantime. Nothing was changed.", failed };

  const isCancelled = changed + already + kept + failed.length < changes.length;
  const of = isCancelled ? ` of ${count(changes.length)}` : "";
  let result = "Nothing was changed.";
  if (isOne && changed + already > 0) result = `${changes[0].id} is ${already > 0 ? "already " : ""}${done}.`;
  else if (changed > 0) result = `${count(changed)}${of} ${changed > 1 ? "are" : "is"} ${done}.`;
  else if (reversals.length > 0) result = `${count(reversals.length)}${of} may be ${done}.`;
  const others = [
    ...(already > 0 && !isOne ? [`${plural(already, "was", "were")} already ${done}`] : []),
    ...(kept > 0 ? [`${plural(kept, "was", "were")} changed by another user`] : []),
  ];
  overtake(reversals);
  const end = progress ?? new Progress();
  end.finish(`${isCancelled ? "Canceled. " : ""}${result}`, [...reasons(failures), ...others]);
  if (failed.length > 1) end.list("Failed instances", failed.map(({ app, id }) => `${id} of ${app}`));
  if (isUndo && failed.length > 0) offerUndo(end, failed, { done: undone, undone: done }, { text: "Undo the rest" });
  else offerUndo(end, reversals, { done, undone }, { isUndo });
  return { problem: null, failed };
}

const reasons = (failures) =>
  [...failures].map(([problem, of]) => `${of.length === 1 ? of[0].id : `${count(of.length)} failed`}: ${problem}`);

/** Offers to undo an action. What was undone comes back by its button only, and not if somebody presses the key twice. */
export function offerUndo(progress, changes, { done, undone }, { isUndo = false, isDrain = false, text = "Undo" } = {}) {
  if (changes.length === 0) return;
  const bar = { progress, changes, done, isUndo, isDrain };
  bar.act = async () => {
    progress.close();
    const { problem } = await write(bar.changes, { done: undone, undone: done, reason: "undo", isUndo: !isUndo });
    if (problem === null) return;
    const failed = new Progress();
    failed.finish(`${bar.changes[0].id} is not ${undone}: ${problem}`);
    offerUndo(failed, bar.changes, { done, undone }, { isUndo });
  };
  bars.push(bar);
  progress.onClose(() => {
    bars = bars.filter((other) => other !== bar);
  });
  progress.offer(text, bar.act);
}
