// Silences an application in advance, and follows an alert from firing to resolved.

import assert from "node:assert/strict";
import { PHONE, accessible, browse, fits, given, seen } from "./browse.js";
import { confirm, request, start } from "./registry.js";

const RESOLVE_TIMEOUT_MS = 90_000;

const silences = async () => (await request("GET", "api/alerts")).silences.map(({ key, reason, since_ms: since, until_ms: until }) => [key, reason, until - since]);

const [orders, cart] = [await start("ORDERS", "orders-1"), await start("CART", "cart-1")];

await browse(async (page) => {
  await seen(page, "#firing-note", "No alerts are firing.");
  await seen(page, "#silences-note", "No active silences.");
  await seen(page, "#resolved .coverage", "No resolved alerts found in the last 24 hours");
  await orders.report("DOWN");
  await seen(page, "#firing-alerts", "ORDERS has no healthy instances");
  await seen(page, "#firing-summary", "1 critical");

  await (await page.waitForSelector("#new-silence:enabled")).click();
  await page.click("#confirm-yes");
  await seen(page, "#confirm [role=alert]", "Enter an application.");
  await page.type("#confirm-application", "car");
  await page.select("#confirm-duration", "8h");
  await page.type("#confirm-reason", "database upgrade");
  await page.click("#confirm-yes");
  await seen(page, "#confirm [role=alert]", "application CAR not found");
  await page.focus("#confirm-application");
  await page.keyboard.press("End");
  await page.keyboard.type("t");
  await seen(page, "#confirm pre", "alert silence 'all CART' --for 8h --reason 'database upgrade'");
  await accessible(page);
  await confirm(page);
  await seen(page, "#silence-rows", "CART: all alerts");
  assert.deepEqual(await silences(), [["all CART", "database upgrade", 8 * 3_600_000]]);

  await cart.report("DOWN");
  await seen(page, "#firing-alerts [data-silenced=true]", "CART has no healthy instances");
  await seen(page, "#firing-summary", "1 critical");
  await accessible(page);
  await page.click("#silence-rows button");
  await seen(page, "#firing-summary", "2 critical");
  assert.deepEqual(await silences(), []);
  assert.deepEqual(await page.$$eval("#firing-alerts .next-step", (steps) => steps.map((step) => step.checkVisibility())), [false, false]);
  await page.type("#alerts-search", "cart");
  await seen(page, "#firing-note", "The filters hide 1 of 2 alerts.");
  await page.select("#alerts-severity", "info");
  await seen(page, "#firing-note", "The filters hide 2 of 2 alerts.");
  await page.reload();

  // Only an alert that has been announced can resolve.
  await page.waitForFunction(async () => (await (await fetch("api/changes?app=ORDERS&kind=alert")).json()).changes.length > 0, { polling: 500 });
  await orders.report("UP");
  await page.waitForSelector("#resolved-alerts li[data-severity=ok]", { timeout: RESOLVE_TIMEOUT_MS });
  await seen(page, "#resolved-alerts", "ORDERS: alert resolved after ");
  assert.doesNotMatch(await page.$eval("#firing-alerts", (list) => list.textContent), /ORDERS/);
  await page.setViewport(PHONE);
  await seen(page, "#resolved-alerts", "ORDERS");
  await fits(page);
}, { url: `${given.url}#alerts`, expected: ["status of 404"] });
