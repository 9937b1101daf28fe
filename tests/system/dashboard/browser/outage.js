// Instances crash. The overview states each fact once, with the same numbers and colors everywhere, also on a phone.

import assert from "node:assert/strict";
import { PHONE, browse, go, hear, reviewLayouts, seen } from "./browse.js";
import { crashAll, pressOnAlert, request, start } from "./registry.js";

async function startSix(app) {
  const instances = [];
  for (const [index, zone] of [..."aabbcc"].entries()) {
    const id = `${app.toLowerCase()}-7d9f8b6c5d-x2k4${index}.shop.svc.cluster.local:8080`;
    instances.push(await start(app, id, { metadata: { zone: `eu-1${zone}`, version: "1.4.0" } }));
  }
  return instances;
}

const fleet = {};
for (const app of ["BILLING", "CART", "CATALOG", "ORDERS", "PAYMENTS", "SEARCH", "SHIPPING", "STOCK", "TAX", "USERS"]) fleet[app] = await startSix(app);

const text = (page, selector) => page.$eval(selector, (element) => element.textContent);
const alertCounts = (page) => page.$$eval("#badge, #tile-alerts .number", (elements) => elements.map((element) => element.textContent));

/** The number of elements that visibly have exactly this text. */
const countVisible = (page, wanted) => page.$$eval("main *", (elements, wanted) =>
  elements.filter((element) => element.childElementCount === 0 && element.textContent === wanted && element.checkVisibility() && !element.closest(".hidden")).length, wanted);

async function healthy(page) {
  await seen(page, "#headline", "All instances healthy");
  await seen(page, "#tile-instances", "60/60");
  assert.equal(await countVisible(page, "60"), 1);
  await seen(page, "#trend-note", "Steady for ");
  await reviewLayouts(page, "healthy");
}

async function partialLoss(page) {
  await crashAll([fleet.ORDERS[0], fleet.ORDERS[2]]);
  await seen(page, "#counts", "Expired (last hour) 2");
  await seen(page, "#applications-rows tr:first-child", "ORDERS4/61/21/22/2");
  await seen(page, "#tile-instances", "58/60");
  await seen(page, "#trend-note", "58 to 60 in the last ");
  const heights = (await page.$eval("#trend-line", (line) => line.getAttribute("d"))).match(/ [\d.]+/g).map(Number);
  assert.ok(heights.at(-1) > heights[0], `the line falls: ${heights}`);
  await go(page, "#app=ORDERS");
  await seen(page, "#application-alerts", "ORDERS has 4 of 6 instances healthy");
  assert.equal((await page.$$("#application-alerts li")).length, 1);
  await seen(page, "#matrix tr:last-child", "Expired0/10/1–");
  await reviewLayouts(page, "expired-application");
  await go(page, "#");
}

async function outage(page) {
  await crashAll(fleet.PAYMENTS);
  await seen(page, "#headline", "PAYMENTS has no healthy instances");
  assert.equal(await countVisible(page, "PAYMENTS has no healthy instances"), 1);
  await seen(page, "#tile-instances", "52/60");
  await seen(page, "#show-info", "1 info");
  assert.deepEqual(await alertCounts(page), ["1", "1"]);

  for (const instance of [...fleet.CART, ...fleet.TAX, ...fleet.SEARCH.slice(1, 5)]) await instance.report("DOWN");
  await request("PUT", "eureka/apps/USERS/users-7d9f8b6c5d-x2k40.shop.svc.cluster.local:8080/status?value=OUT_OF_SERVICE");
  await seen(page, "#tile-alerts", "3 critical, 1 warning");
  assert.deepEqual(await alertCounts(page), ["4", "4"]);
  const colors = await page.$$eval("#counts :is([data-status=DOWN], [data-status=GONE])", (marks) => marks.map((mark) => getComputedStyle(mark).color));
  assert.deepEqual(colors, [colors[0], colors[0]]);
  await reviewLayouts(page, "outage");

  await pressOnAlert(page, "TAX has no healthy instances", "×");
  assert.deepEqual(await alertCounts(page), ["3", "3"]);
  assert.equal(await text(page, "#tile-alerts .note"), "2 critical, 1 warning");
}

await browse(async (page) => {
  await seen(page, "#connection", "live");
  for (const step of [healthy, partialLoss, outage]) await step(page);
}, { expected: ["status of 404"] });

// A deployment must not displace the applications either.
await start("STOCK", "stock-new", { metadata: { zone: "eu-1a", version: "1.5.0" } });
await browse(async (page) => {
  await seen(page, "#deployments", "STOCK");
  await seen(page, "#tile-instances", "36/61");
  assert.equal(await countVisible(page, "/61"), 1);
  const bottom = await page.$eval("#applications-rows tr:nth-child(4)", (row) => row.getBoundingClientRect().bottom);
  assert.ok(bottom <= PHONE.height, `the four failing applications end at ${bottom} px`);
  assert.equal(await countVisible(page, "Acknowledge"), 0);
  await page.tap("#alerts .disclosure");
  assert.equal(await countVisible(page, "Acknowledge"), 1);

  await hear(page, "(state) => { state.health.instances.up = 1_000_000; }");
  await seen(page, "#tile-instances .number", "1,000,000");
  assert.deepEqual(await page.$$eval(".summary-tiles .tile", (tiles) => tiles.map((tile) => tile.scrollWidth - tile.clientWidth)), [0, 0, 0, 0]);
}, { viewport: PHONE });
