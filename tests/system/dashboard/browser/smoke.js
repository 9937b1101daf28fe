// The merge gate's tour of every page. It waits for no alert timer, so that it stays short.

import assert from "node:assert/strict";
import { PHONE, accessible, alert, browse, fits, go, hear, listed, picture, seen } from "./browse.js";
import { confirm, pressOnAlert, start, startMany } from "./registry.js";

const old = await startMany("ORDERS", ["old-0", "old-1", "old-2"], { metadata: { version: "1.4.0" } });
await start("CART", "cart-1", { status: "DOWN" });
await start("REPORT", "report-1", { status: "DOWN", metadata: { "min-instances": "0" } });

async function replace(index) {
  const replacement = await start("ORDERS", `new-${index}`, { status: "STARTING", metadata: { version: "1.5.0" } });
  await replacement.report("UP");
  await old[index].report("DOWN");
  await old[index].stop();
}

const isVisible = (page, selector) => page.$eval(selector, (found) => found.checkVisibility());

async function overview(page) {
  await replace(0);
  await replace(1);
  await seen(page, "#deployments", "ORDERS 1.4.0 → 1.5.0, 2 of 3, ");
  await seen(page, "#latest", "ORDERS: deploying 1.4.0 → 1.5.0");
  await seen(page, "#tile-instances", "3/5");
  await seen(page, "#tile-alerts", "1 critical");
  await seen(page, "#applications-rows [data-severity=critical]", "CART");
  await seen(page, "#applications-rows [data-severity='']", "REPORT");
  await accessible(page);
}

async function application(page) {
  await page.type("#search", "orders");
  await page.keyboard.press("Enter");
  await seen(page, "#application-title", "ORDERS");
  await listed(page, ["new-0", "new-1", "old-2"]);
  await seen(page, "#application-deployments", "2 of 3");
  await seen(page, ".legend", "Healthy");
  assert.equal(await page.$(".plot .missing"), null, "the chart starts with the history");
  assert.ok(await page.$eval("#rows", (rows) => rows.getBoundingClientRect().bottom < innerHeight), "the instances are on the first screen");

  await page.focus("#tab-instances");
  await page.keyboard.press("ArrowRight");
  assert.equal(await page.evaluate(() => location.hash), "#app=ORDERS&tab=events");
  assert.equal(await isVisible(page, "#rows"), false);
  await replace(2);
  await seen(page, "#application-latest .deployment", "deployed 1.4.0 → 1.5.0, 3 of 3, ");
  assert.equal((await page.$$("#application-latest tbody tr")).length, 2, "the deployment and the first registrations");
  await page.click("#application-latest .deployment button");
  await seen(page, "#application-latest .nested", "Up → Down");
  await accessible(page);
  await picture(page, "deployment");
}

async function silence(page) {
  await go(page, "#alerts");
  await seen(page, ".alert-group h3", "CART 1 alert");
  await pressOnAlert(page, "CART has no healthy instances", "Silence");
  await page.type("#confirm-reason", "migration");
  await confirm(page);
  await go(page, "#");
  await seen(page, "#applications-rows [data-severity=silenced]", "CART");
}

async function cluster(page) {
  const alerts = [
    alert({ key: "Zone a is down", kind: "zone_outage", severity: "critical", labels: { zone: "a" } }),
    alert({ key: "Node 1 serves provisional changes", kind: "node_warning", severity: "info", labels: { node: "1" } }),
  ];
  await hear(page, `(state) => state.health.alerts.unshift(...${JSON.stringify(alerts)})`);
  await go(page, "#cluster");
  for (const { summary, severity } of alerts) await seen(page, `#cluster-alerts li[data-severity=${severity}]`, summary);
}

async function eventsOnAPhone(page) {
  await page.setViewport({ width: PHONE.width, height: PHONE.height });
  await go(page, "#changes&app=ORDERS");
  await seen(page, "#changes-lines .deployment", "3 of 3");
  await seen(page, "#changes-toggle", "Filters (1)");
  assert.equal(await isVisible(page, "#changes-app"), false);
  await page.click("#changes-toggle");
  assert.equal(await isVisible(page, "#changes-app"), true);
  await fits(page);
}

await browse(async (page) => {
  await seen(page, "#connection", "live");
  for (const step of [overview, application, silence, cluster, eventsOnAPhone]) await step(page);
});
