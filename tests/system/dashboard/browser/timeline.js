// Selects ranges of an application's timeline with the mouse, the keyboard and the URL.

import assert from "node:assert/strict";
import { PHONE, accessible, browse, fits, given, go, seen } from "./browse.js";
import { LONG_LEASE, setMinutesAgo } from "./clock.js";
import { request, start } from "./registry.js";

const MINUTE_MS = 60_000;
const [OLD, DEPLOYED, STOPPED, OVERRIDDEN] = ["2 registered with version 1.0", "registered with version 2.0", "deregistered", "taken out of service"];

const deploy = (id, version) => start("ORDERS", id, { metadata: { version }, fields: LONG_LEASE });
setMinutesAgo(300);
const first = await deploy("orders-1", "1.0");
await deploy("orders-2", "1.0");
setMinutesAgo(45);
await deploy("orders-3", "2.0");
setMinutesAgo(30);
await first.stop();
await (await start("RETIRED", "retired-1")).stop();
setMinutesAgo(15);
await request("PUT", "eureka/apps/ORDERS/orders-2/status?value=OUT_OF_SERVICE&until=removed&reason=heap+dump");
setMinutesAgo(0);
await start("OTHER", "other-1");

const urlParameters = (page) => page.evaluate(() => Object.fromEntries(new URLSearchParams(location.hash.slice(1))));

/** Waits until the list has exactly these instance events, newest first. */
async function expectEvents(page, expected) {
  const matches = (texts) => {
    for (const button of document.querySelectorAll("#application-latest [aria-expanded=false]")) button.click();
    const rows = [...document.querySelectorAll("#application-latest tbody tr[data-severity='']")];
    return rows.length === texts.length && rows.every((row, index) => row.textContent.includes(texts[index]));
  };
  await page.waitForFunction(matches, {}, expected).catch(async () => assert.fail(`expected ${expected}: ${await page.$eval("#timeline-events", (panel) => panel.innerText)}`));
}

async function pointAt(page, minutesAgo) {
  const { x, y, width, height } = await (await page.$(".plot")).boundingBox();
  await page.mouse.move(x + width * (1 - minutesAgo / 60), y + height / 2);
}

async function mouse(page) {
  for (const [minutesAgo, text] of [[52, "2 of 2 healthy"], [37, "3 of 3 healthy"], [7, "1 of 2 healthy"]]) {
    await pointAt(page, minutesAgo);
    await seen(page, ".readout", text);
  }
  await pointAt(page, 25);
  await page.mouse.down();
  await pointAt(page, 50);
  await page.mouse.up();
  await expectEvents(page, [STOPPED, DEPLOYED]);
  const { since, until } = await urlParameters(page);
  assert.ok(Math.abs(Date.now() - 50 * MINUTE_MS - since) < 2 * MINUTE_MS && Math.abs(until - since - 25 * MINUTE_MS) < MINUTE_MS, `${since} to ${until}`);
  await page.reload();
  await expectEvents(page, [STOPPED, DEPLOYED]);
  // The chart now spans from 50 to 25 minutes ago, so its right end is before the override.
  await page.waitForSelector(".plot .healthy");
  await pointAt(page, 3);
  await seen(page, ".readout", "2 of 2 healthy");
  await accessible(page);
  await page.goBack();
  await expectEvents(page, [OVERRIDDEN, STOPPED, DEPLOYED]);
}

async function keyboard(page) {
  await page.focus(".plot");
  await page.keyboard.press("End");
  await page.keyboard.down("Shift");
  // Ten buckets of 20 s each.
  for (let presses = 0; presses < 6; presses += 1) await page.keyboard.press("PageDown");
  await page.keyboard.up("Shift");
  await expectEvents(page, [OVERRIDDEN]);
  assert.match(await page.$eval(".plot", (plot) => plot.getAttribute("aria-valuetext")), /2 of 2 healthy/);
  await page.keyboard.press("Home");
  await page.keyboard.press("Enter");
  await seen(page, "#timeline-events .coverage", "No events in the selected range.");
  await page.keyboard.press("Escape");
  await expectEvents(page, [OVERRIDDEN, STOPPED, DEPLOYED]);
  assert.deepEqual(await urlParameters(page), { app: "ORDERS", tab: "events" });
}

async function ranges(page) {
  await page.click("#timeline-ranges [value='24h']");
  await expectEvents(page, [OVERRIDDEN, STOPPED, DEPLOYED, OLD]);
  await seen(page, ".version-label", "2.0");
  assert.deepEqual(await urlParameters(page), { app: "ORDERS", tab: "events", range: "24h" });
  await page.click("#timeline-ranges [value='7d']");
  // The history covers 26 hours of that week.
  await page.waitForFunction(() => [...document.querySelectorAll(".axis span")].some((tick) => /^\d+ [A-Z]/.test(tick.textContent)));
  assert.equal(await page.$(".plot .missing"), null);

  // A link to a selection that is older than the range.
  await go(page, `#app=ORDERS&since=${Date.now() - 310 * MINUTE_MS}&until=${Date.now() - 290 * MINUTE_MS}`);
  await expectEvents(page, [OLD]);
  await seen(page, ".version-label", "1.0");
  await page.click("#timeline-selection");
  await expectEvents(page, [OVERRIDDEN, STOPPED, DEPLOYED]);
  await go(page, "#app=ORDERS&range=never&since=9&until=1");
  await page.waitForFunction(() => location.hash === "#app=ORDERS");
}

async function quietApplicationIsNotRescanned(page) {
  await go(page, "#app=RETIRED");
  await expectEvents(page, [STOPPED, "registered"]);
  await page.waitForSelector(".plot .healthy");
  const scans = [];
  page.on("request", (sent) => sent.url().includes("api/changes") && !sent.url().endsWith("limit=1") && scans.push(sent.url()));
  for (let number = 0; number < 3; number += 1) {
    await request("PUT", `eureka/apps/OTHER/other-1/metadata?n=${number}`);
    await page.waitForResponse((response) => response.url().includes("api/changes"));
  }
  assert.deepEqual(scans, []);
  await start("RETIRED", "retired-2");
  await expectEvents(page, ["retired-2", STOPPED, "registered"]);
}

async function eventsPageFiltersByTime(page) {
  await go(page, `#changes&app=ORDERS&since=${Date.now() - 35 * MINUTE_MS}`);
  await seen(page, "#changes-lines", OVERRIDDEN);
  await page.$eval("#changes-until", (field, value) => {
    field.value = value;
    field.dispatchEvent(new Event("input", { bubbles: true }));
  }, new Date(Date.now() - 20 * MINUTE_MS + 9 * 60 * MINUTE_MS).toISOString().slice(0, 19));
  await page.waitForFunction(() => /^[^:]*:\d\d:\d\dORDERSderegisteredorders-1$/.test(document.querySelector("#changes-lines tbody").textContent));
  await page.click("#changes-ranges [value='1h']");
  await seen(page, "#changes-lines", "partly deployed 1.0 → 2.0, 1 of 2");
  assert.deepEqual(await urlParameters(page), { changes: "", app: "ORDERS", range: "1h" });
  assert.ok(!(await page.$eval("#changes-lines", (table) => table.textContent)).includes(OLD));
}

await browse(async (page) => {
  await page.emulateTimezone("Asia/Tokyo");
  await page.reload();
  await expectEvents(page, [OVERRIDDEN, STOPPED, DEPLOYED]);
  await seen(page, ".version-label", "2.0");
  await page.waitForSelector(".marker[data-marker=action][title*='heap dump']");
  assert.match(await page.$eval("#application-latest time", (time) => time.textContent), /\d\d:\d\d:\d\d$/);
  await page.waitForFunction(() => document.title.startsWith("ORDERS – "));
  for (const step of [mouse, keyboard, ranges, quietApplicationIsNotRescanned, eventsPageFiltersByTime]) await step(page);
}, { url: `${given.url}#app=ORDERS`, expected: ["status of 404"] });

await browse(async (page) => {
  await page.waitForSelector(".plot .healthy");
  await page.tap(".plot");
  await page.waitForSelector("#timeline-selection:not([hidden])");
  await fits(page);
}, { url: `${given.url}#app=ORDERS`, viewport: PHONE });
