// Dismisses, acknowledges, silences and clears real alerts, and sets an override that expires.

import assert from "node:assert/strict";
import { accessible, browse, go, openInstance, picture, seen, showInfo } from "./browse.js";
import { EXPIRED, alertButton, confirm, expectHeadline, pressOnAlert, request, start, startMany } from "./registry.js";

const HOUR_MS = 3_600_000;
const OUTAGE = "ORDERS has no healthy instances";
const DEGRADED = "CART has 1 of 2 instances healthy";
const COUNTS = { Down: 2, Up: 1 };

const ordersAlert = async () => (await request("GET", "api/alerts?app=ORDERS")).alerts[0];

const [cart] = await startMany("CART", ["cart-1"]);
const otherCart = await start("CART", "cart-2", { status: "DOWN" });
const orders = await start("ORDERS", "orders-1", { status: "DOWN" });

async function dismissal(page) {
  await pressOnAlert(page, OUTAGE, "×");
  await expectHeadline(page, "warning", DEGRADED, COUNTS);
  await pressOnAlert(page, DEGRADED, "×");
  await expectHeadline(page, "info", "1 of 3 instances healthy", COUNTS);
  assert.deepEqual([await page.title(), await page.$eval("#badge", (badge) => badge.hidden)], ["rs-registry", true]);
  await page.reload();
  await expectHeadline(page, "info", "1 of 3 instances healthy", COUNTS);
  await cart.report("DOWN");
  await expectHeadline(page, "critical", "CART has no healthy instances", { Down: 3, Up: 0 });
  await cart.report("UP");
  await page.click("#bring-back");
  await expectHeadline(page, "critical", "1 application down, 1 degraded", COUNTS);
}

async function acknowledgment(page) {
  await pressOnAlert(page, OUTAGE, "Acknowledge");
  await page.type("#confirm input", "<b>Ann</b>");
  await confirm(page);
  await seen(page, "#alerts .acknowledgment", "Acknowledged by <b>Ann</b> at ");
  assert.equal((await ordersAlert()).acknowledgment.who, "<b>Ann</b>");
  await expectHeadline(page, "critical", "1 application down, 1 degraded", COUNTS);
  await pressOnAlert(page, OUTAGE, "Unacknowledge");
  await alertButton(page, OUTAGE, "Acknowledge");
  assert.equal((await ordersAlert()).acknowledgment, null);
  // The browser remembers the name.
  await pressOnAlert(page, DEGRADED, "Acknowledge");
  await alertButton(page, DEGRADED, "Unacknowledge");
}

async function silence(page) {
  await pressOnAlert(page, OUTAGE, "Silence");
  await page.click("#confirm-yes");
  await seen(page, "#confirm [role=alert]", "Enter a reason.");
  await page.select("#confirm-duration", "8h");
  await page.type("#confirm-reason", "<i>migration</i>");
  await seen(page, "#confirm pre", "alert silence 'application ORDERS' --for 8h --reason '<i>migration</i>'");
  await accessible(page);
  await picture(page, "silence");
  await confirm(page);
  await expectHeadline(page, "warning", DEGRADED, COUNTS);
  await showInfo(page);
  await seen(page, "#alerts .silence", ": “<i>migration</i>”");
  const { since_ms: since, until_ms: until } = (await ordersAlert()).silence;
  assert.equal(until - since, 8 * HOUR_MS);
  await accessible(page);
  await picture(page, "silenced");
  await go(page, "#app=ORDERS");
  await pressOnAlert(page, "Silenced until", "Unsilence");
  await alertButton(page, OUTAGE, "Silence");
  await go(page, "#");
  await expectHeadline(page, "critical", "1 application down, 1 degraded", COUNTS);

  // The alert resolves while the dialog is open. The silence applies if it fires again.
  await pressOnAlert(page, OUTAGE, "Silence");
  await page.type("#confirm-reason", "too late");
  await orders.report("UP");
  await expectHeadline(page, "warning", DEGRADED, { Down: 1, Up: 2 });
  await confirm(page);
  assert.deepEqual((await request("GET", "api/alerts")).silences.map(({ reason }) => reason), ["too late"]);
}

async function clearing(page) {
  await otherCart.report("UP");
  // Losing half of the instances would look like scaling in.
  const thirdCart = await start("CART", "cart-extra");
  await expectHeadline(page, "ok", "All instances healthy", { Up: 4 });
  await Promise.all([otherCart.crash(), thirdCart.crash()]);
  await expectHeadline(page, "warning", "CART has 1 of 3 instances healthy", { [EXPIRED]: 2, Up: 2 });
  await startMany("CART", ["cart-replacement-1", "cart-replacement-2"]);
  await expectHeadline(page, "ok", "All instances healthy", { [EXPIRED]: 2, Up: 4 });
  await pressOnAlert(page, "CART lost 2 instances", "Clear expired instances");
  await confirm(page);
  await expectHeadline(page, "ok", "All instances healthy", { Up: 4 });
}

async function timedOverride(page) {
  const hoursLeft = async () => {
    const { now_ms: now, override_expires_ms: expires } = await request("GET", "api/instances/CART/cart-3");
    return Math.round((expires - now) / HOUR_MS);
  };
  await start("CART", "cart-3");
  await go(page, "#app=CART");
  await seen(page, "#rows a", "cart-3");
  await openInstance(page, "cart-3");
  await seen(page, "#detail .actions", "Take out of service");
  await page.click("#detail .actions button");
  await page.select("#confirm-duration", "2h");
  for (const text of ["until=2h", "out-of-service --for 2h"]) await seen(page, "#confirm pre", text);
  await confirm(page);
  await seen(page, "#detail .standing", ", until ");
  assert.equal(await hoursLeft(), 2);

  await page.keyboard.press("Escape");
  await pressOnAlert(page, "CART has 1 status override", "Return to service");
  await seen(page, "#confirm[open] #confirm-text", "cart-3 of CART.");
  await confirm(page);
  await seen(page, "#progress", "cart-3 is back in service.");
}

await browse(async (page) => {
  await seen(page, "#connection", "live");
  await expectHeadline(page, "critical", "1 application down, 1 degraded", COUNTS);
  for (const step of [dismissal, acknowledgment, silence, clearing, timedOverride]) await step(page);
}, { expected: ["status of 404"] });
