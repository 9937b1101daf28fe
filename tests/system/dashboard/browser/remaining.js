// A question says what remains of an application as it is, however old the numbers on the page are.

import assert from "node:assert/strict";
import { browse, given, picture, seen } from "./browse.js";

const id = (number) => `billing-${number}.shop.internal:8080`;

/** Changes overrides elsewhere, just after somebody has made the node count the instances. */
async function colleague(method, query, numbers) {
  await fetch(`${given.url}api/applications`);
  for (const number of numbers) {
    const answer = await fetch(`${given.url}eureka/apps/BILLING/${id(number)}/status${query}`, { method });
    assert.equal(answer.status, 200);
  }
}
const takeOut = (...numbers) => colleague("PUT", "?value=OUT_OF_SERVICE", numbers);
const putBack = (...numbers) => colleague("DELETE", "", numbers);

await browse(async (page) => {
  let held = null;
  await page.setRequestInterception(true);
  page.on("request", (request) => (held !== null && /api\/(applications|instances)/.test(request.url()) ? held.push(request) : request.continue()));

  /** Confirms that the third instance is to be taken out, before the page has learned of `change`. */
  async function confirmAfter(change) {
    held = [];
    await change();
    await page.focus(`#rows a[data-instance*="${id(3)}"]`);
    await page.keyboard.press("o");
    await page.click("#confirm-yes");
    for (const request of held.splice(0)) request.continue();
    held = null;
  }

  async function nameIsWanted() {
    await seen(page, "#confirm [role=alert]", "Type BILLING to confirm.");
    await seen(page, "#confirm .failed", "This is the last healthy instance. BILLING will have no healthy instances.");
    await picture(page, "last-one");
    await page.click("#confirm-no");
    await page.waitForSelector("#confirm:not([open])");
  }

  await seen(page, "#connection", "live");
  await seen(page, "#matched", "3 of 18");
  await confirmAfter(() => takeOut(1, 2));
  await nameIsWanted();

  await confirmAfter(() => putBack(1, 2));
  await seen(page, "#progress", `${id(3)} is out of service.`);
  await page.waitForSelector("#confirm:not([open])");

  // The instance itself is not as its card says.
  await takeOut(1, 2);
  await page.waitForFunction(() => [...document.querySelectorAll("#rows .status")].every((status) => status.textContent === "Out of service"));
  await confirmAfter(() => putBack(3));
  await nameIsWanted();
}, { url: `${given.url}#app=BILLING` });
