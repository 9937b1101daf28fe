// The trend line of the "Healthy instances" tile.

import { required } from "../shared/dom.js";
import { setText } from "../shared/elements.js";
import { count, span } from "../shared/format.js";

const SAMPLE_INTERVAL_MS = 30_000;
/** The vertical axis covers at least this share of the maximum, so that one restart does not look like an outage. */
const MIN_RANGE_SHARE = 0.1;

/**
 * @param {(number | null)[]} samples Oldest first. A null is drawn as a gap.
 * @param {number | null} current
 */
export function showTrend(samples, current) {
  const values = [...samples, current];
  const known = values.filter((value) => value !== null);
  required("trend").hidden = known.length < 2;
  if (known.length < 2) return;
  const max = Math.max(...known);
  const min = Math.min(...known);
  const range = Math.max(max - min, max * MIN_RANGE_SHARE, 1);
  const top = (max + min + range) / 2;
  const segments = values.map((value, index) => {
    if (value === null) return "";
    const command = typeof values[index - 1] === "number" ? "L" : "M";
    return `${command}${(index / samples.length).toFixed(3)} ${((top - value) / range).toFixed(3)}`;
  });
  const line = required("trend-line");
  const path = segments.join("");
  if (line.getAttribute("d") !== path) line.setAttribute("d", path);
  const period = span(samples.length * SAMPLE_INTERVAL_MS);
  setText(required("trend-note"), min === max ? `Steady for ${period}` : `${count(min)} to ${count(max)} in the last ${period}`);
}
