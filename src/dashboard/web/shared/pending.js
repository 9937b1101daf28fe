// An instance that starts during a failure is not healthy until its first heartbeat. The API counts it as `silent`, but it has
// missed nothing, so the pages show it as `PENDING`.

/** @typedef {import("./history.js").NodeState | null} NodeState */

/** @type {(counts: Record<string, number>, node: NodeState, app?: string) => Record<string, number>} */
export function withPending(counts, node, app) {
  const byApp = node?.awaiting_heartbeat ?? {};
  const awaiting = app === undefined ? Object.values(byApp).reduce((sum, size) => sum + size, 0) : (byApp[app] ?? 0);
  const pending = Math.min(counts.silent, awaiting);
  return { ...counts, silent: counts.silent - pending, pending };
}

/** @type {(instance: {app: string, standing: string, renewed_ms: number, overdue_after_ms: number}, node: NodeState) => string} */
export function shownState({ app, standing, renewed_ms: renewed, overdue_after_ms: overdueAfter }, node) {
  return standing === "SILENT" && node?.awaiting_heartbeat?.[app] && node.now_ms - renewed <= overdueAfter ? "PENDING" : standing;
}
