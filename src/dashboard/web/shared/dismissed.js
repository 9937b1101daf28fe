// The alerts that somebody has dismissed in this browser. Each comes back when it gets worse or begins again.

import { KeptTexts } from "./kept_texts.js";

const dismissed = new KeptTexts("dismissed-alerts");

/** The severities, the worst first. */
const SEVERITIES = ["critical", "warning", "info"];

/** What stays the same until an alert gets worse or begins again. */
const signatureOf = ({ key, severity, since_ms: since }) => JSON.stringify([key, severity, since]);

/** Whoever dismissed the worse alert has dismissed what is left of it too. */
export const isDismissed = (alert) =>
  SEVERITIES.slice(0, SEVERITIES.indexOf(alert.severity) + 1).some((severity) => dismissed.all.includes(signatureOf({ ...alert, severity })));

/** Dismisses an alert. Of the others, only those that are still `present` are remembered. */
export function dismiss(alert, present) {
  dismissed.all = [...present.filter(isDismissed), alert].map(signatureOf);
}

export function bringBack() {
  dismissed.all = [];
}
