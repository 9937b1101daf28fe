// Asks before something is done, and says why if it was not.

import { byId, element, setText } from "./elements.js";
import { Progress } from "./progress.js";

/** In characters, each of which can take three bytes. */
export const MAX_REASON_LENGTH = 100;
export const DURATIONS = [["15m", "15 minutes"], ["1h", "1 hour"], ["2h", "2 hours"], ["8h", "8 hours"], ["24h", "1 day"], ["7d", "7 days"], ["30d", "30 days"]];

/** A drop-down list from pairs of a value and a label. */
export function choice(id, options, selected) {
  const select = document.createElement("select");
  select.append(...options.map(([value, label]) => element("option", { value }, label)));
  return Object.assign(select, { id, value: selected });
}

/**
 * `text` begins with what the question is about, which is named again if it fails later. `act` gets a function that says whether
 * somebody still waits for it: whoever closes the question cancels what was not done yet. It returns the problem, or null if it was
 * done. Then the question is closed, and `onDone` called.
 */
export function question({ title, about, text, parts, action, act, onDone = () => {} }) {
  const dialog = byId("confirm");
  // Somebody may be answering another question.
  if (dialog.open) return;
  const failure = element("p", { className: "failed", role: "alert" });
  const no = element("button", { type: "button", id: "confirm-no" }, "Cancel");
  const yes = element("button", { type: "submit", id: "confirm-yes", className: "primary" }, action);
  no.addEventListener("click", () => dialog.close());
  const form = element("form", { method: "dialog" },
    element("h2", { id: "confirm-title" }, title),
    element("p", { id: "confirm-text" }, `${about}. ${text}`),
    ...parts,
    failure,
    element("div", { className: "buttons" }, no, yes));
  const isAsked = () => dialog.open && form.isConnected;
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    setText(failure, "");
    yes.disabled = true;
    const problem = await act(isAsked);
    yes.disabled = false;
    if (!isAsked()) {
      if (problem !== null) new Progress().finish(`${about}: ${problem}`);
    } else if (problem === null) {
      dialog.close();
      onDone();
    } else {
      setText(failure, problem);
    }
  });
  dialog.replaceChildren(form);
  dialog.showModal();
  (form.querySelector("[autofocus]") ?? no).focus();
}

/** The same as a command for a shell. */
export const asCommand = (commands) => element("details", {}, element("summary", {}, "Equivalent command"), commands.element);
