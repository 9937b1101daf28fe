// With more alerts, zones and events than the page lists, it says how many are left out.

import assert from "node:assert/strict";
import { browse, go, openInstance, seen } from "./browse.js";
import { expectHeadline, request, start } from "./registry.js";

const APPLICATIONS = 103;
const COUNTS = { Down: APPLICATIONS, Up: 0 };

for (let number = 0; number < APPLICATIONS; number += 1) {
  await start(`APP-${number}`, `i-${number}`, { status: "DOWN", metadata: { zone: `zone-${number}` } });
}
for (let number = 0; number < 20; number += 1) await request("PUT", `eureka/apps/APP-0/i-0/metadata?n=${number}`);

await browse(async (page) => {
  await seen(page, "#connection", "live");
  await expectHeadline(page, "critical", "103 applications down", COUNTS);
  await seen(page, "#more-alerts", "and 98 more");
  assert.equal(await page.$eval("#badge", (badge) => badge.textContent), "103");
  await page.click("#more-alerts");
  await seen(page, "#unlisted-alerts", "and 3 more");

  // Dismissing every listed alert does not hide the outages beyond the list.
  await page.$$eval("#alerts .close", (buttons) => buttons.forEach((button) => button.click()));
  await seen(page, "#bring-back", "Show 100 dismissed");
  await expectHeadline(page, "critical", "103 applications down", COUNTS);
  assert.equal(await page.$eval("#badge", (badge) => badge.textContent), "3");

  // The oldest outage is beyond the limit.
  assert.ok(!(await request("GET", "api/alerts")).alerts.some(({ subject }) => subject === "APP-0"));
  await go(page, "#instances");
  await seen(page, "#zone option:disabled", "and 3 more");
  await go(page, "#app=APP-0");
  await seen(page, "#application-alerts", "APP-0 has no healthy instances");
  await page.waitForFunction(() => document.querySelectorAll("#zone option").length === 2);
  await openInstance(page, "i-0");
  await seen(page, "#detail section", "and 4 more.");
});
