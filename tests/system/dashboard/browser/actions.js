// A result offers the opposite action for what was changed, and nothing else. Cancel stops what was not sent yet.

import assert from "node:assert/strict";
import { alert, browse, given, go, hear, openInstance, picture, scrollAndClick, seen, showInfo } from "./browse.js";

const id = (app, number) => `${app}-${number}.shop.internal:8080`;
const MANY = 20;
const AT_ONCE = 8;

/** Takes an instance out of service as a colleague would, elsewhere. */
const colleagueTakesOut = (page, app, id) =>
  page.evaluate((path) => fetch(`${path}/status?value=OUT_OF_SERVICE&reason=mine`, { method: "PUT" }), `eureka/apps/${app}/${id}`);

/** The instances of an application that have an override. */
const overridden = (page, app) =>
  page.evaluate(async (app) => {
    const answer = await fetch(`eureka/apps/${app}`, { headers: { Accept: "application/json" } });
    const { instance: instances } = (await answer.json()).application;
    return instances.filter((one) => one.overriddenStatus !== "UNKNOWN").map((one) => one.instanceId).sort();
  }, app);

const click = (page, place, text) =>
  page.evaluate((place, text) => [...document.querySelectorAll(`${place} button`)].findLast((button) => button.textContent === text).click(), place, text);

/** Selects or unselects instances of the list. */
const toggle = (page, ids) =>
  page.evaluate((ids) => {
    for (const link of document.querySelectorAll("#rows a[data-instance]")) {
      if (ids.includes(JSON.parse(link.dataset.instance)[1])) link.closest("tr").querySelector("input").click();
    }
  }, ids);

const isClosed = (page, dialog) => page.waitForSelector(`${dialog}:not([open])`);

async function putBackChangesOnlyOverrides(page) {
  const held = id("billing", 2);
  await colleagueTakesOut(page, "BILLING", held);
  await go(page, "#app=BILLING");
  await seen(page, "#rows .status", "Out of service");
  await scrollAndClick(page, "#select-all");
  await seen(page, "#selection", "3 selected");
  await click(page, "#selection", "Return to service");
  await seen(page, "#confirm-text", `${held} of BILLING.`);
  await seen(page, "#confirm", "2 others have no override.");
  await click(page, "#confirm", "Return to service");
  await seen(page, "#progress", `${held} is back in service.`);
  assert.deepEqual(await overridden(page, "BILLING"), []);
  await isClosed(page, "#confirm");
  await reverse(page, "Take out of service", `${held} is out of service.`);
  assert.deepEqual(await overridden(page, "BILLING"), [held]);
}

/** Confirms the opposite action of the last bar. */
async function reverse(page, action, result) {
  await click(page, "#progress", `${action}…`);
  await page.waitForSelector("#confirm[open]");
  await click(page, "#confirm", action);
  await seen(page, "#progress", result);
  await isClosed(page, "#confirm");
}

async function cancelStopsTheRest(page, writes) {
  await go(page, "#app=MANY");
  await seen(page, "#matched", `${MANY} of`);
  await scrollAndClick(page, "#select-all");
  await seen(page, "#selection", `${MANY} selected`);
  await page.keyboard.press("o");
  await page.type("#confirm .remaining input", "many");
  writes.held = [];
  const before = writes.sent;
  await click(page, "#confirm", "Take out of service");
  while (writes.held.length < AT_ONCE) await new Promise((ready) => setTimeout(ready, 20));
  await click(page, "#confirm", "Cancel");
  await isClosed(page, "#confirm");
  // The next question stays open when the former action ends.
  await page.keyboard.press("b");
  await page.waitForSelector("#confirm[open]");
  const held = writes.held;
  writes.held = null;
  for (const request of held) request.continue();
  await seen(page, "#progress", `Canceled. ${AT_ONCE} of ${MANY} are out of service.`);
  assert.equal(writes.sent - before, AT_ONCE);
  assert.ok(await page.$("#confirm[open]"));
  assert.equal((await overridden(page, "MANY")).length, AT_ONCE);
  await page.keyboard.press("Escape");
  await isClosed(page, "#confirm");
  await reverse(page, "Return to service", `${AT_ONCE} are back in service.`);
  assert.deepEqual(await overridden(page, "MANY"), []);
  await click(page, "#selection", "×");
}

async function unconfirmedWritesStaySelected(page, writes) {
  const both = [3, 4].map((number) => id("orders", number));
  await go(page, "#app=ORDERS");
  await seen(page, "#rows a", "orders-6");
  writes.unconfirmed = true;
  await toggle(page, both);
  await click(page, "#selection", "Take out of service");
  await click(page, "#confirm", "Take out of service");
  await seen(page, "#progress", "2 failed: The write may have been applied");
  await seen(page, "#progress details li", `${both[1]} of ORDERS`);
  await isClosed(page, "#confirm");
  await seen(page, "#selection", "2 selected");
  assert.deepEqual(await overridden(page, "ORDERS"), both);
  writes.unconfirmed = false;
  await click(page, "#selection", "Return to service");
  await click(page, "#confirm", "Return to service");
  await seen(page, "#progress", "2 are back in service.");
  await isClosed(page, "#confirm");
}

async function aLateAnswerReplacesNoQuestion(page, reads) {
  const zone = "eu-west-1b";
  const lost = alert({ key: "zone", kind: "zone_outage", severity: "critical", summary: `Zone ${zone} is down`, labels: { zone }, affected: 7 });
  await hear(page, `(state) => state.health.alerts.unshift(${JSON.stringify(lost)})`);
  await go(page, "#");
  await seen(page, "#alerts li", "Zone eu-west-1b");
  reads.held = [];
  await click(page, "#alerts", "Take zone out of service");
  await seen(page, "#progress", "Loading instances…");
  await go(page, `#instance=${JSON.stringify(["ORDERS", id("orders", 1)])}`);
  await seen(page, "#detail .actions", "Drain");
  await click(page, "#detail", "Take out of service");
  await seen(page, "#confirm-text", `${id("orders", 1)} of ORDERS.`);
  for (const request of reads.held.splice(0)) request.continue();
  reads.held = null;
  await page.waitForFunction(() => !document.querySelector("#progress").textContent.includes("Loading"));
  await seen(page, "#confirm-text", `${id("orders", 1)} of ORDERS.`);
  await page.keyboard.press("Escape");
  await page.keyboard.press("Escape");
  await page.waitForFunction(() => !location.hash.includes("instance"));
  await click(page, "#alerts", "Take zone out of service");
  await seen(page, "#confirm-text", "7 instances.");
  await page.keyboard.press("Escape");
  await isClosed(page, "#confirm");
  await hear(page, "null");
}

async function aDrainStaysInSight(page) {
  await go(page, "#app=ORDERS");
  await seen(page, "#rows a", "orders-6");
  await toggle(page, [id("orders", 1)]);
  await openInstance(page, id("orders", 3));
  await seen(page, "#detail .actions", "Drain");
  await click(page, "#detail", "Drain");
  await click(page, "#confirm", "Drain");
  await isClosed(page, "#detail");
  await seen(page, "#progress", `${id("orders", 3)}: all callers are up to date`);
  await seen(page, "#selection", "1 selected");
  await click(page, "#selection", "Take out of service");
  await click(page, "#confirm", "Take out of service");
  await seen(page, "#progress", `${id("orders", 1)} is out of service.`);
  await seen(page, "#progress", `${id("orders", 3)}: all callers are up to date`);
  await page.waitForSelector("#selection[hidden]");
  await picture(page, "bars");
}

/** All tabs share the browser's connections to the node, and what was dismissed. */
async function tabsLeaveEachOtherRoom(page, browser) {
  await go(page, "#");
  await seen(page, "#alerts li", "INVENTORY");
  const other = await browser.newPage();
  await other.goto(given.url);
  await seen(other, "#alerts li", "INVENTORY");
  await showInfo(other);
  // The browser does not draw this tab now, so that nobody can click there.
  await page.$eval("#alerts [aria-label^='Dismiss: INVENTORY']", (button) => button.click());
  await other.waitForFunction(() => document.querySelector("#bring-back").textContent === "Show 1 dismissed");
  await click(other, "#alerts li", "×");
  assert.equal(await other.evaluate(() => JSON.parse(localStorage.getItem("dismissed-alerts")).length), 2);

  // The first tab still follows a drain.
  await go(other, "#app=PAYMENTS");
  for (const [number, place, text] of [[1, "#progress", "all callers are up to date"], [2, "#confirm [role=alert]", "A browser can watch at most 2 drains."]]) {
    await seen(other, "#rows a", `payments-${number}`);
    await openInstance(other, id("payments", number));
    await seen(other, "#detail .actions", "Drain");
    await click(other, "#detail", "Drain");
    await click(other, "#confirm", "Drain");
    await seen(other, place, text);
  }
}

/** Holds the requests for the instances of a zone. */
function read(request, { held }) {
  if (held !== null && new URL(request.url()).searchParams.has("zone")) held.push(request);
  else request.continue();
}

await browse(async (page, browser) => {
  const writes = { sent: 0, unconfirmed: false, held: null };
  const reads = { held: null };
  await page.setRequestInterception(true);
  page.on("request", (request) => {
    if (request.method() === "GET") return read(request, reads);
    writes.sent += 1;
    // As if the leader was lost right after the write.
    if (writes.unconfirmed) return fetch(request.url(), { method: request.method() }).then(() => request.respond({ status: 503 }));
    return writes.held ? writes.held.push(request) : request.continue();
  });
  await seen(page, "#connection", "live");
  await putBackChangesOnlyOverrides(page);
  await cancelStopsTheRest(page, writes);
  await unconfirmedWritesStaySelected(page, writes);
  await aLateAnswerReplacesNoQuestion(page, reads);
  // The last step needs this alert, which takes longer to appear than the next drain takes to end.
  await go(page, "#");
  await seen(page, "#alerts li", "INVENTORY");
  await aDrainStaysInSight(page);
  await tabsLeaveEachOtherRoom(page, browser);
}, { expected: ["status of 503"] });
