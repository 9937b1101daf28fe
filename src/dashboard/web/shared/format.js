// Formats numbers and times for people.

import { KeptTexts } from "./kept_texts.js";

const WHOLE = new Intl.NumberFormat("en");
const UTC = "UTC";
/** The time zone that somebody has chosen in this browser instead of its own. */
const chosen = new KeptTexts("time-zone");
const OWN = formatsFor();
const OF_UTC = formatsFor(UTC);
const HALF_A_DAY_MS = 12 * 3600 * 1000;

export const count = (number) => WHOLE.format(number);

export const plural = (number, one, many) => `${count(number)} ${number === 1 ? one : many}`;

export function rate(value) {
  if (value >= 100 || Number.isInteger(value)) return count(Math.round(value));
  return value.toFixed(1);
}

/** A span of time with one unit, or with two where one is too coarse. */
export function span(ms) {
  const seconds = Math.max(0, Math.round(ms / 1000));
  if (seconds < 120) return `${seconds} s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 120) return `${minutes} min`;
  const hours = Math.floor(minutes / 60);
  if (hours < 48) return `${hours} h${minutes % 60 > 0 ? ` ${minutes % 60} min` : ""}`;
  return `${Math.floor(hours / 24)} d${hours % 24 > 0 ? ` ${hours % 24} h` : ""}`;
}

function formatsFor(timeZone) {
  const format = (options) => new Intl.DateTimeFormat("en-GB", { ...options, timeZone });
  return {
    moment: format({ dateStyle: "medium", timeStyle: "medium" }),
    time: format({ timeStyle: "medium" }),
    shortTime: format({ timeStyle: "short" }),
    day: format({ day: "numeric", month: "short" }),
  };
}

const isUtc = () => chosen.all.includes(UTC);
const formats = () => (isUtc() ? OF_UTC : OWN);

/** The time zone of all times on the page, such as `Europe/Berlin`, and the other one that they may have: logs are in UTC. */
export function timeZones() {
  const zones = [OWN.time.resolvedOptions().timeZone, UTC];
  return isUtc() ? zones.reverse() : zones;
}

export function switchTimeZone() {
  chosen.all = isUtc() ? [] : [UTC];
}

/** Hours and minutes; the day is in the title. */
export const timeOfDay = (epochMs) => formats().shortTime.format(epochMs);

/** The same, after the day if that is not today. */
export function dayAndTime(epochMs) {
  const { day } = formats();
  const isToday = day.format(epochMs) === day.format(Date.now());
  return `${isToday ? "" : `${day.format(epochMs)} `}${timeOfDay(epochMs)}`;
}

/** The same with seconds. */
export function dayAndSeconds(epochMs) {
  const day = dayOfMonth(epochMs);
  return `${day === dayOfMonth(Date.now()) ? "" : `${day} `}${formats().time.format(epochMs)}`;
}

export const dayOfMonth = (epochMs) => formats().day.format(epochMs);

export const moment = (epochMs) => formats().moment.format(epochMs);

/** The time of day of a moment near `now`. */
export const momentNear = (now, epochMs) =>
  Math.abs(now - epochMs) < HALF_A_DAY_MS ? formats().time.format(epochMs) : moment(epochMs);

/** The same without seconds. */
export const shortMomentNear = (now, epochMs) =>
  Math.abs(now - epochMs) < HALF_A_DAY_MS ? timeOfDay(epochMs) : moment(epochMs);

/** A text without its middle if it is longer than `most` letters: names that begin alike often end differently. */
export function shortened(text, most = 40) {
  const letters = [...text];
  const half = Math.floor((most - 1) / 2);
  return letters.length > most ? `${letters.slice(0, half).join("")}…${letters.slice(-half).join("")}` : text;
}

const MAX_ID_LENGTH = 36;
const DNS_DOMAIN = /(\.[a-z][\w-]*){2,}/i;

/** Shortens a long instance ID. The DNS domain goes first, because the instances of an application share it. */
export const shortId = (id) => (id.length > MAX_ID_LENGTH ? shortened(id.replace(DNS_DOMAIN, "…"), MAX_ID_LENGTH + 1) : id);

/** The statuses of Eureka, in the order in which they are shown. */
export const STATUSES = ["UP", "OUT_OF_SERVICE", "DOWN", "STARTING", "UNKNOWN"];

const WORDS = {
  UP: "Up",
  OUT_OF_SERVICE: "Out of service",
  DOWN: "Down",
  STARTING: "Starting",
  UNKNOWN: "Unknown",
};

export const statusWord = (status) => WORDS[status] ?? status;
