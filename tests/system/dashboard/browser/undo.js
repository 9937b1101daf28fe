// Undo takes back what an action has changed, and nothing else. Cancel stops what was not sent yet.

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

async function takeOut(page, one) {
  await toggle(page, [one]);
  await click(page, "#selection", "Take out of service");
  await click(page, "#confirm", "Take out of service");
  await seen(page, "#progress", `${one} is out of service.`);
  await isClosed(page, "#confirm");
}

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
  await click(page, "#progress", "Undo");
  await seen(page, "#progress", `${held} is out of service.`);
  assert.deepEqual(await overridden(page, "BILLING"), [held]);
}

async function undoLeavesAColleaguesOverride(page) {
  await go(page, "#app=ORDERS");
  await seen(page, "#rows a", "orders-6");
  await toggle(page, [1, 2, 3].map((number) => id("orders", number)));
  await click(page, "#selection", "Take out of service");
  await colleagueTakesOut(page, "ORDERS", id("orders", 2));
  await click(page, "#confirm", "Take out of service");
  await seen(page, "#progress", "2 are out of service.1 was already out of service");
  await isClosed(page, "#confirm");
  await page.keyboard.press("u");
  await seen(page, "#progress", "2 are back in service.");
  assert.deepEqual(await overridden(page, "ORDERS"), [id("orders", 2)]);
}

async function theKeyUndoesOnceAndOnlyWhatIsShown(page, writes) {
  await takeOut(page, id("orders", 4));
  await takeOut(page, id("orders", 5));
  await takeOut(page, id("orders", 6));
  // The bar of the last one is closed, which keeps it.
  await page.evaluate(() => document.querySelector("#progress > :last-child .close").click());
  for (let repeated = 0; repeated < 4; repeated += 1) await page.keyboard.down("u");
  await page.keyboard.up("u");
  await seen(page, "#progress", `${id("orders", 5)} is back in service.`);
  assert.deepEqual(await overridden(page, "ORDERS"), [2, 4, 6].map((number) => id("orders", number)));

  writes.refused = true;
  await page.keyboard.press("u");
  await seen(page, "#progress", `${id("orders", 4)} is not back in service: The write may have been applied`);
  writes.refused = false;
  await page.keyboard.press("u");
  await seen(page, "#progress", `${id("orders", 4)} is back in service.`);
  const before = writes.sent;
  await page.keyboard.press("u");
  assert.deepEqual(await overridden(page, "ORDERS"), [2, 6].map((number) => id("orders", number)));
  assert.equal(writes.sent, before);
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
  await page.keyboard.press("u");
  await seen(page, "#progress", `${AT_ONCE} are back in service.`);
  assert.deepEqual(await overridden(page, "MANY"), []);
  await click(page, "#selection", "×");
}

async function whatMayBeWrittenCanBeUndone(page, writes) {
  const [one, ...others] = [1, 3, 4].map((number) => id("orders", number));
  const before = await overridden(page, "ORDERS");
  await go(page, "#app=ORDERS");
  await seen(page, "#rows a", "orders-6");
  writes.unconfirmed = true;
  await toggle(page, [one]);
  await click(page, "#selection", "Take out of service");
  await click(page, "#confirm", "Take out of service");
  await seen(page, "#confirm [role=alert]", "The write may have been applied");
  await click(page, "#confirm", "Take out of service");
  await seen(page, "#progress", `${one} is out of service.`);
  await isClosed(page, "#confirm");
  writes.unconfirmed = false;
  await page.keyboard.press("u");
  await seen(page, "#progress", `${one} is back in service.`);

  writes.unconfirmed = true;
  await toggle(page, others);
  await click(page, "#selection", "Take out of service");
  await click(page, "#confirm", "Take out of service");
  await seen(page, "#progress", "2 may be out of service.2 failed: The write may have been applied");
  await seen(page, "#progress details li", `${others[1]} of ORDERS`);
  await isClosed(page, "#confirm");
  await seen(page, "#selection", "2 selected");
  assert.deepEqual(await overridden(page, "ORDERS"), [...before, ...others].sort());
  writes.unconfirmed = false;
  await page.keyboard.press("u");
  await seen(page, "#progress", "2 are back in service.");
  assert.deepEqual(await overridden(page, "ORDERS"), before);
  await click(page, "#selection", "×");
}

async function whatIsNotOnTheScreenIsReadAgain(page) {
  const both = [1, 2].map((number) => id("inventory", number));
  await colleagueTakesOut(page, "INVENTORY", both[0]);
  await go(page, "#app=INVENTORY");
  await seen(page, "#rows a", "inventory-2");
  await seen(page, "#rows .status", "Out of service");
  await toggle(page, both);
  await go(page, "#app=BILLING");
  await seen(page, "#rows a", "billing-3");
  await page.evaluate((path) => fetch(`${path}/status`, { method: "DELETE" }), `eureka/apps/INVENTORY/${both[0]}`);
  await click(page, "#selection", "Take out of service");
  await seen(page, "#confirm-text", "2 instances.");
  await seen(page, "#confirm .failed", "INVENTORY will have no healthy instances.");
  await page.keyboard.press("Escape");
  await isClosed(page, "#confirm");
  await click(page, "#selection", "×");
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
  const writes = { sent: 0, refused: false, unconfirmed: false, held: null };
  const reads = { held: null };
  await page.setRequestInterception(true);
  page.on("request", (request) => {
    if (request.method() === "GET") return read(request, reads);
    writes.sent += 1;
    if (writes.refused) return request.respond({ status: 503 });
    // As if the leader was lost right after the write.
    if (writes.unconfirmed) return fetch(request.url(), { method: request.method() }).then(() => request.respond({ status: 503 }));
    return writes.held ? writes.held.push(request) : request.continue();
  });
  await seen(page, "#connection", "live");
  await putBackChangesOnlyOverrides(page);
  await undoLeavesAColleaguesOverride(page);
  await theKeyUndoesOnceAndOnlyWhatIsShown(page, writes);
  await cancelStopsTheRest(page, writes);
  await whatMayBeWrittenCanBeUndone(page, writes);
  await whatIsNotOnTheScreenIsReadAgain(page);
  await aLateAnswerReplacesNoQuestion(page, reads);
  // The last step needs this alert, which takes longer to appear than the next drain takes to end.
  await go(page, "#");
  await seen(page, "#alerts li", "INVENTORY");
  await aDrainStaysInSight(page);
  await tabsLeaveEachOtherRoom(page, browser);
}, { expected: ["status of 503"] });
