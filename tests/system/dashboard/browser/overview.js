// During an incident the applications stay on the first screen, and each view takes the focus when it opens.

import assert from "node:assert/strict";
import { PHONE, browse, go, seen, showInfo } from "./browse.js";
import { request, start } from "./registry.js";

for (let number = 0; number < 12; number += 1) await start(`FAILED-${number}`, `failed-${number}`, { status: "DOWN" });
for (let number = 0; number < 4; number += 1) {
  await start(`PAUSED-${number}`, `paused-${number}`);
  await request("PUT", `eureka/apps/PAUSED-${number}/paused-${number}/status?value=OUT_OF_SERVICE`);
}

const columns = (page) => page.$$eval("#applications-head th", (headers) => headers.filter(({ hidden }) => !hidden).map(({ textContent }) => textContent));
const expectFocus = (page, id) => page.waitForFunction((expected) => document.activeElement.id === expected, {}, id);

async function expectCompact(page, alerts) {
  await seen(page, "#more-alerts", `and ${12 - alerts} more`);
  await seen(page, "#show-info", " info");
  assert.deepEqual(await page.$$eval("#alerts li", (rows) => rows.map((row) => row.dataset.severity)), Array(alerts).fill("critical"));
  const third = await page.waitForSelector("#applications-rows tr:nth-child(3)");
  assert.ok(await third.evaluate((row) => row.getBoundingClientRect().bottom <= innerHeight), "three applications are on the first screen");
}

await browse((page) => expectCompact(page, 3), { viewport: PHONE });

await browse(async (page) => {
  await expectCompact(page, 5);
  assert.equal(await page.evaluate(() => document.activeElement.tagName), "BODY", "loading the page does not move the focus");
  await showInfo(page);
  await seen(page, "#alerts li[data-severity=info]", "PAUSED-0");

  assert.deepEqual(await columns(page), ["Application", "Healthy", "Status"]);
  await start("CART", "cart-1", { metadata: { version: "1.0", zone: "a" } });
  await seen(page, "#applications-head th:not([hidden])", "Versions");
  assert.deepEqual(await columns(page), ["Application", "Healthy", "Status", "a", "Other", "Versions"]);

  for (const [view, heading] of [["alerts", "firing-title"], ["instances", "instances-title"], ["changes", "changes-title"], ["cluster", "cluster-title"], ["now", "headline"]]) {
    await page.click(`#views [data-view=${view}]`);
    await expectFocus(page, heading);
  }
  await page.click("#applications-rows a");
  await expectFocus(page, "application-title");
  await page.click("#narrowed button");
  await expectFocus(page, "instances-title");
  await page.keyboard.type("ga");
  await expectFocus(page, "firing-title");

  // A search opens the list, but the user is still typing.
  await go(page, "#");
  await expectFocus(page, "headline");
  await page.type("#search", "cart");
  await seen(page, "#matched", "1 of 17");
  await expectFocus(page, "search");
});
