// An alert leads with what is wrong, and folds its advice. Long IDs are shortened, and commands are copied in full.

import assert from "node:assert/strict";
import { alert, browse, given, hear, reviewLayouts, seen } from "./browse.js";

const LONG_ID = "orders-7d9f8b6c5d-x2k4p.shop.svc.cluster.local:8080";
const LONG_PATH = "/var/lib/rs-registry/certificates/node-1.shop.internal.pem";
const COMMAND = `rs-registry instance ORDERS '<b>${LONG_ID}' out-of-service`;

const orders = alert({
  key: "orders", summary: "ORDERS has 1 of 2 instances healthy", labels: { application: "ORDERS" },
  description: `Expired: ${LONG_ID}, \`quoted\`.`, next_step: `Check ${LONG_ID}. Then run \`${COMMAND}\` or \`rs-registry get holds\`.`,
});
const certificate = alert({ key: "certificate", summary: "Node 1 cannot use a file", labels: { node: "1" }, description: `Cannot read ${LONG_PATH}.`, next_step: "Correct the file." });
const outage = alert({ key: "cart", severity: "critical", summary: "CART has no instances", labels: { application: "CART" }, next_step: "Start it again." });

async function showAlerts(page, alerts) {
  const health = { alerts, counts: { critical: 0, warning: alerts.length, info: 0 }, headline: { severity: "warning", text: alerts[0].summary } };
  await hear(page, `(state) => Object.assign(state.health, ${JSON.stringify(health)})`);
  await seen(page, "#alerts li:first-child", alerts[0].summary);
}

const expanded = (page) => page.$$eval("#alerts .next-step", (steps) => steps.map((step) => step.checkVisibility()));
const texts = (page, selector) => page.$$eval(selector, (elements) => elements.map((element) => element.textContent));

await browse(async (page, browser) => {
  await browser.defaultBrowserContext().overridePermissions(new URL(given.url).origin, ["clipboard-read", "clipboard-sanitized-write"]);
  await showAlerts(page, [orders, certificate]);
  assert.deepEqual(await expanded(page), [true, false]);
  assert.deepEqual(await texts(page, "#alerts .description"), ["Expired: orders-7d9f8b6c5d-x2k4p…:8080, `quoted`.", `Cannot read ${LONG_PATH}.`]);
  assert.deepEqual(await page.$$eval("#alerts abbr", (ids) => ids.map((id) => id.title)), [LONG_ID, LONG_ID]);
  assert.deepEqual(await texts(page, "#alerts code"), [COMMAND, "rs-registry get holds"]);
  await reviewLayouts(page, "alert-command");

  await page.locator("#alerts .command button").click();
  await seen(page, "#alerts .command button", "Copied");
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), COMMAND);

  // A worse alert does not fold the advice that the user is working with.
  await showAlerts(page, [outage, orders, certificate]);
  assert.deepEqual(await expanded(page), [true, true, false]);
  await page.click("#alerts li:nth-child(3) .disclosure");
  await page.click("#alerts li:nth-child(2) .disclosure");
  await showAlerts(page, [orders, outage, certificate]);
  assert.deepEqual(await expanded(page), [false, false, true]);
});
