// Acknowledges, silences and clears alerts.

import { Copyable, quoted } from "./clipboard.js";
import { element } from "./elements.js";
import { plural } from "./format.js";
import { KeptTexts } from "./kept_texts.js";
import { send } from "./override.js";
import { alertDenial, writeDenial } from "./permissions.js";
import { Progress } from "./progress.js";
import { DURATIONS, MAX_REASON_LENGTH, asCommand, choice, question } from "./question.js";

/** @typedef {import("./alerts.js").Alert} Alert */

const MAX_NAME_LENGTH = 60;
const REPEAT_MS = 1500;
const DEFAULT_SILENCE = "2h";

/** The name that an unauthenticated viewer entered in this browser. */
const savedName = new KeptTexts("own-name");
let userName = "";
/** The alert keeps its button until the node’s next event, so a double click would acknowledge it twice. */
let lastAcknowledged = { key: "", at: 0 };

/** @param {string} name Empty if the viewer is not signed in. */
export function setUserName(name) {
  userName = name;
}

/** @param {object} properties */
const input = (properties) => /** @type {HTMLInputElement} */ (element("input", { autofocus: true, ...properties }));

/** @param {string[]} words */
const command = (...words) => `rs-registry alert ${words.map(quoted).join(" ")} --urls ${new URL("./", document.baseURI).href}`;

/**
 * @param {Alert} alert
 * @param {string} action
 * @returns {Promise<string | null>} The error, if any.
 */
const post = async (alert, action, fields = {}) => alertDenial(alert) || send("POST", `api/alerts/${action}`, { key: alert.key, ...fields });

/**
 * Sends an action that has no dialog in which to show an error.
 * @param {Alert} alert
 * @param {string} action
 */
async function postAndReport(alert, action, fields = {}) {
  const error = await post(alert, action, fields);
  if (error !== null) new Progress().finish(`${alert.summary}: ${error}`);
}

/** @param {Alert} alert */
export function toggleAcknowledgment(alert) {
  if (alert.acknowledgment !== null) return postAndReport(alert, "unacknowledge");
  const knownName = userName || savedName.all[0];
  if (lastAcknowledged.key === alert.key && performance.now() - lastAcknowledged.at < REPEAT_MS) return undefined;
  if (knownName) lastAcknowledged = { key: alert.key, at: performance.now() };
  if (knownName) return postAndReport(alert, "acknowledge", { who: knownName });
  const name = input({ maxLength: MAX_NAME_LENGTH, autocomplete: "name" });
  return question({
    title: "Acknowledge alert",
    about: alert.summary,
    text: "Your name is shown on the alert until it ends. This browser remembers the name.",
    parts: [element("label", {}, "Your name", name)],
    action: "Acknowledge",
    async act() {
      const who = name.value.trim();
      if (who === "") return "Enter your name.";
      const error = await post(alert, "acknowledge", { who });
      if (error === null) savedName.all = [who];
      return error;
    },
  });
}

/** @param {Alert} alert */
export function toggleSilence(alert) {
  if (alert.silence !== null) return postAndReport(alert, "unsilence", { silence_id: alert.silence.id });
  const duration = choice("confirm-duration", DURATIONS, DEFAULT_SILENCE);
  const reason = input({ id: "confirm-reason", maxLength: MAX_REASON_LENGTH, autocomplete: "off" });
  const equivalent = new Copyable();
  const showCommand = () => equivalent.show(command("silence", alert.key, "--for", duration.value, "--reason", reason.value.trim()));
  showCommand();
  for (const field of [duration, reason]) field.addEventListener("input", showCommand);
  return question({
    title: "Silence alert",
    about: alert.summary,
    text: "A silenced alert is left out of webhooks, metrics and the headline for all users, even if it ends and fires again. A higher severity is not silenced.",
    parts: [element("label", {}, "Duration", duration), element("label", {}, "Reason", reason), asCommand(equivalent)],
    action: "Silence",
    async act() {
      if (reason.value.trim() === "") return "Enter a reason.";
      return post(alert, "silence", { max_severity: alert.severity, duration: duration.value, reason: reason.value.trim() });
    },
  });
}

/**
 * Silences all alerts of an application, including those that are not firing yet.
 * @param {string[]} applications The names to suggest.
 * @param {() => void} onDone
 */
export function createSilence(applications, onDone) {
  const application = input({ id: "confirm-application", autocomplete: "off", spellcheck: false });
  const suggestions = element("datalist", { id: "confirm-applications" }, ...applications.toSorted().map((value) => element("option", { value })));
  application.setAttribute("list", suggestions.id);
  const duration = choice("confirm-duration", DURATIONS, DEFAULT_SILENCE);
  const reason = input({ id: "confirm-reason", maxLength: MAX_REASON_LENGTH, autocomplete: "off", autofocus: false });
  const app = () => application.value.trim().toUpperCase();
  const equivalent = new Copyable();
  const showCommand = () => equivalent.show(command("silence", `all ${app()}`, "--for", duration.value, "--reason", reason.value.trim()));
  showCommand();
  for (const field of [application, duration, reason]) field.addEventListener("input", showCommand);
  question({
    title: "New silence",
    about: "Silence all alerts of an application, starting now",
    text: "They are left out of webhooks, metrics and the headline for all users, including alerts that fire later.",
    parts: [element("label", {}, "Application", application), suggestions, element("label", {}, "Duration", duration), element("label", {}, "Reason", reason), asCommand(equivalent)],
    action: "Silence",
    async act() {
      if (app() === "") return "Enter an application.";
      if (reason.value.trim() === "") return "Enter a reason.";
      return writeDenial([{ app: app() }]) || send("POST", "api/alerts/silence", { key: `all ${app()}`, duration: duration.value, reason: reason.value.trim() });
    },
    onDone,
  });
}

/** @param {{key: string, id: number}} silence */
export async function removeSilence({ key, id }) {
  const error = await send("POST", "api/alerts/unsilence", { key, silence_id: id });
  if (error !== null) new Progress().finish(`Could not remove the silence “${key}”: ${error}`);
}

/**
 * @param {Alert} alert An alert about one application.
 * @param {string} action The label of the button that opened the dialog.
 */
export function confirmClear(alert, action) {
  const app = alert.labels.application ?? "";
  const expired = alert.expired > 0 ? `its ${plural(alert.expired, "expired instance", "expired instances")}, ` : "";
  question({
    title: `${action}?`,
    about: app,
    text: `The cluster forgets ${expired}its last outage, and its min-instances until the next registration. Registered instances are not affected.`,
    parts: [asCommand(new Copyable().show(command("clear", app)))],
    action,
    act: async () => alertDenial(alert) || send("DELETE", `api/applications/${encodeURIComponent(app)}/gone`),
  });
}
