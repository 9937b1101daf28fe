// The instance table sorts naturally and never cuts off an ID or an address.

import assert from "node:assert/strict";
import { PHONE, accessible, browse, fits, given, go, listed, picture } from "./browse.js";
import { start } from "./registry.js";

const LONG_ID = "ip-10-120-33-207.eu-west-1.compute.internal:authorization-service-canary:18080";
const ADDRESSES = new Map([["auth-service-10", "10.0.0.9"], ["auth-service-2", "10.0.0.100"], ["auth-service-0", "10.0.0.20"], [LONG_ID, "2001:db8:85a3:8d3:1319:8a2e:370:7348"]]);
const NATURAL = ["auth-service-0", "auth-service-2", "auth-service-10", LONG_ID];
const BY_ADDRESS = ["auth-service-10", "auth-service-0", "auth-service-2", LONG_ID];

for (const [id, ipAddr] of ADDRESSES) await start("AUTH", id, { metadata: { zone: "eu-west-1a" }, fields: { ipAddr } });

const texts = (page, selector) => page.$$eval(selector, (found) => found.filter((one) => one.checkVisibility()).map((one) => one.textContent));
const sortedHeader = (page) => page.$eval("#instance-columns [aria-sort]", (header) => `${header.textContent} ${header.getAttribute("aria-sort")}`);

async function expectCompleteValues(page) {
  await listed(page, NATURAL);
  assert.deepEqual(await texts(page, "#rows [data-column=instance]"), NATURAL);
  assert.deepEqual(await texts(page, "#rows [data-column=address]"), ["10.0.0.20:8080", "10.0.0.100:8080", "10.0.0.9:8080", `[${ADDRESSES.get(LONG_ID)}]:8080`]);
  const isClipped = (cell) => cell.scrollWidth > cell.clientWidth + 1 || cell.getBoundingClientRect().right > innerWidth;
  for (const cell of await page.$$("#rows td")) assert.equal(await cell.evaluate(isClipped), false, await cell.evaluate(({ textContent }) => textContent));
  await fits(page);
  await accessible(page);
}

await browse(async (page) => {
  await expectCompleteValues(page);
  assert.deepEqual(await texts(page, "#instance-columns button"), ["Instance", "Status", "Application", "Address", "Zone", "Last heartbeat"]);
  await picture(page, "table");
  await page.click("th[data-column=address] button");
  await listed(page, BY_ADDRESS);
  assert.equal(await sortedHeader(page), "Address ascending");
  await page.keyboard.press("Enter");
  await listed(page, BY_ADDRESS.toReversed());
  await page.reload();
  await listed(page, BY_ADDRESS.toReversed());
  assert.equal(await sortedHeader(page), "Address descending");
  await go(page, "#app=AUTH");
  await expectCompleteValues(page);
  assert.ok(!(await texts(page, "#instance-columns button")).includes("Application"));
}, { url: `${given.url}#instances` });

await browse(async (page) => {
  await expectCompleteValues(page);
  await picture(page, "table-phone");
  await page.select("#sort", "address");
  await listed(page, BY_ADDRESS);
}, { url: `${given.url}#instances`, viewport: PHONE });
