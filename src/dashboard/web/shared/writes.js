// Changes instances. A bar says what became of them.

import { count } from "./format.js";
import { change, each } from "./override.js";
import { Progress } from "./progress.js";

/**
 * Makes the changes. Returns the `problem` if the only one could not be made, else null, the changes that `failed`, and the bar
 * with the result. `done` says how the instances are after it.
 */
export async function write(changes, { done, reason, isWanted }) {
  const isOne = changes.length === 1;
  let progress = isOne ? null : new Progress();
  /** The changes that failed, by their problems. */
  const failures = new Map();
  /** The instances whose clients do not report UP. */
  const notUp = [];
  const changed = [];
  await each(changes, isWanted, async (one) => {
    const { problem, status = "UP" } = await change(one, reason);
    if (problem !== undefined) failures.set(problem, [...(failures.get(problem) ?? []), one]);
    else if (status === "UP") changed.push(one);
    else notUp.push(`${one.id} has no override, but is ${status}`);
    progress?.show(`${count(changed.length)} of ${count(changes.length)} ${done}.`, reasons(failures));
  });
  const failed = [...failures.values()].flat();
  if (isOne && failed.length > 0) return { problem: [...failures.keys()][0], failed };

  const isCancelled = changed.length + notUp.length + failed.length < changes.length;
  const of = changed.length < changes.length ? ` of ${count(changes.length)}` : "";
  let result = `${isCancelled ? "Canceled. " : ""}${count(changed.length)}${of} ${changed.length === 1 ? "is" : "are"} ${done}.`;
  if (isOne && !isCancelled) result = `${notUp.pop() ?? `${changes[0].id} is ${done}`}.`;
  progress ??= new Progress();
  progress.finish(result, [...reasons(failures), ...notUp]);
  if (failed.length > 1) progress.list("Failed instances", failed.map(({ app, id }) => `${id} of ${app}`));
  return { problem: null, failed, changed, progress };
}

const reasons = (failures) =>
  [...failures].map(([problem, of]) => `${of.length === 1 ? of[0].id : `${count(of.length)} failed`}: ${problem}`);
