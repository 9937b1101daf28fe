// A user who may write only SHOP-* finds every other action disabled, with the reason.

import assert from "node:assert/strict";
import { browse, given, go, listed, openInstance, picture, seen } from "./browse.js";
import { alertButton, authenticateAs, confirm, pressOnAlert, request, start, startMany } from "./registry.js";

const ENABLED = [false, ""];
const DENIED = [true, "Requires write permission for BILLING."];

const stateOf = async (page, text, label) => (await alertButton(page, text, label)).evaluate(({ disabled, title }) => [disabled, title]);
const statesOf = (page, selector) => page.$$eval(selector, (buttons) => buttons.map(({ disabled, title }) => [disabled, title]));

authenticateAs("admin");
for (const app of ["BILLING", "SHOP-CART"]) {
  await startMany(app, [`${app}-1`, `${app}-2`], { metadata: { zone: "a" } });
  await startMany(app, [`${app}-3`, `${app}-4`], { status: "DOWN", metadata: { zone: "b" } });
}
await start("BILLING", "BILLING-5", { metadata: { zone: "a" } });
await start("BILLING", "BILLING-6", { status: "DOWN", metadata: { zone: "a" } });
await start("BILLING", "BILLING-7", { status: "DOWN", metadata: { zone: "a" } });

await browse(async (page) => {
  await seen(page, "#viewer", "team, limited access");
  for (const label of ["Acknowledge", "Silence"]) assert.deepEqual(await stateOf(page, "BILLING has", label), DENIED);
  for (const label of ["Acknowledge", "Silence", "Take zone out of service"]) {
    assert.deepEqual(await stateOf(page, "Zone b is down", label), [true, "Requires write permission for all applications."]);
  }

  // An application that appears after the page has loaded, and then loses its last instance.
  const search = await start("SHOP-SEARCH", "search-1", { metadata: { "min-instances": "1" } });
  await search.stop();
  assert.deepEqual(await stateOf(page, "SHOP-SEARCH has no instances", "Clear alert"), ENABLED);
  await pressOnAlert(page, "SHOP-SEARCH has no instances", "Acknowledge");
  await seen(page, "#alerts .acknowledgment", "Acknowledged by team");
  await picture(page, "limited");

  await go(page, "#q=-1");
  await listed(page, ["BILLING-1", "SHOP-CART-1"]);
  const writeButtons = "#selection button:nth-of-type(-n+3)";
  await page.click("#rows tr:nth-child(2) input");
  assert.deepEqual(await statesOf(page, writeButtons), [ENABLED, ENABLED, ENABLED]);
  await page.click("#rows tr:nth-child(1) input");
  assert.deepEqual(await statesOf(page, writeButtons), [DENIED, DENIED, DENIED]);
  await seen(page, "#selection-denial", DENIED[1]);
  await page.keyboard.press("o");
  await seen(page, "#progress", DENIED[1]);
  assert.equal(await page.$("#confirm[open]"), null);

  await openInstance(page, "BILLING-1");
  await seen(page, "#detail-denial", DENIED[1]);
  assert.deepEqual(await statesOf(page, "#detail .actions button"), [DENIED, DENIED, DENIED]);
  await page.keyboard.press("ArrowDown");
  await seen(page, "#detail dd", "SHOP-CART-1");
  await page.click("#detail .actions button");
  await confirm(page);
  await seen(page, "#detail .standing", "Out of service set by team");

  await page.keyboard.press("Escape");
  for (const app of ["BILLING", "SHOP-CART"]) await request("POST", "api/alerts/silence", { key: `all ${app}`, duration: "1h", reason: "test" });
  await go(page, "#alerts");
  await seen(page, "#silence-rows", "SHOP-CART");
  assert.deepEqual(await statesOf(page, "#silence-rows button"), [DENIED, ENABLED]);
  await page.click("#new-silence");
  await page.type("#confirm-application", "billing");
  await page.type("#confirm-reason", "not mine");
  await page.click("#confirm-yes");
  await seen(page, "#confirm [role=alert]", DENIED[1]);

  // Looking up permissions does not count as a denied write.
  assert.deepEqual((await request("GET", "api/alerts")).alerts.filter(({ kind }) => kind === "write_denied"), []);
}, { credentials: { username: "team", password: given.password } });
