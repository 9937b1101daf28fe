// The filter, order and page of the overview's table, and their URL parameters.

import { valueIn } from "../shared/api.js";

/**
 * @typedef {import("./application_table.js").Application} Application
 * @typedef {{application: Application, severity: string}} Row
 * @typedef {{q: string, sort: string, order: string, page: number}} Query
 */

export const ZONE_SORT_PREFIX = "zone.";
const DEFAULT_QUERY = { q: "", sort: "status", order: "asc", page: 1 };
/** Worst first. The empty severity is that of unhealthy instances without an alert. */
const SEVERITY_ORDER = ["critical", "warning", "info", "silenced", "", "ok"];
const NATURAL_ORDER = new Intl.Collator("en", { numeric: true });

/** @type {Record<string, (row: Row) => number>} */
const SORT_KEYS = {
  status: ({ severity, application }) => 2 * SEVERITY_ORDER.indexOf(severity) + healthyShare(application),
  name: () => 0,
  healthy: ({ application }) => healthyShare(application),
  versions: ({ application }) => -application.versions.length - application.more_versions,
};

/** @param {Application} application */
const healthyShare = ({ counts, total }) => counts.up / total;

/**
 * @param {Record<string, string>} parameters From the URL, so possibly invalid.
 * @returns {Query}
 */
export function parseQuery({ q = "", sort = "", order, page = "" }) {
  const isKnownSort = Object.hasOwn(SORT_KEYS, sort) || sort.startsWith(ZONE_SORT_PREFIX);
  return {
    q,
    sort: isKnownSort ? sort : DEFAULT_QUERY.sort,
    order: order === "desc" ? order : DEFAULT_QUERY.order,
    page: /^[1-9]\d{0,5}$/.test(page) ? Number(page) : DEFAULT_QUERY.page,
  };
}

/**
 * Without `applications`, the same parameters would select the list of instances.
 * @param {Query} query
 */
export function urlParameters(query) {
  const changed = Object.entries(query).filter(([name, value]) => value !== valueIn(DEFAULT_QUERY, name));
  return changed.length === 0 ? {} : { applications: "", ...Object.fromEntries(changed) };
}

/** @param {Application[]} applications */
export const sortedByName = (applications) => applications.toSorted((left, right) => NATURAL_ORDER.compare(left.name, right.name));

/**
 * Returns the matching rows of all pages, in order. This runs every second, so `rows` must already be sorted by name.
 * @type {(rows: Row[], query: Query) => Row[]}
 */
export function selectRows(rows, { q, sort, order }) {
  const words = q.toUpperCase().split(/\s+/);
  const matching = rows.filter(({ application }) => words.every((word) => application.name.includes(word)));
  const keyOf = SORT_KEYS[sort] ?? ((row) => zoneShare(row.application, sort.slice(ZONE_SORT_PREFIX.length)));
  matching.sort((left, right) => keyOf(left) - keyOf(right));
  return order === "desc" ? matching.reverse() : matching;
}

/**
 * An application that does not run in the zone sorts after the healthy ones.
 * @type {(application: Application, zone: string) => number}
 */
function zoneShare({ zones }, zone) {
  const [up, total] = valueIn(zones, zone) ?? [0, 0];
  return total === 0 ? 2 : up / total;
}
