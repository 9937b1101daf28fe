// Looks around, lists, searches, filters and sorts instances and opens one: on a desktop, in dark mode and on a phone.

import assert from "node:assert/strict";
import { PHONE, accessible, browse, fits, go, listed, openInstance, picture, scrollAndClick, seen, shown, headline } from "./browse.js";

const id = (app, number) => `${app}-${number}.shop.internal:8080`;
const orders = [1, 2, 3, 4, 5, 6].map((number) => id("orders", number));
const billing = [1, 2, 3].map((number) => id("billing", number));

async function search(page, text) {
  await page.click("#search", { count: 3 });
  await page.keyboard.press("Backspace");
  await page.type("#search", text);
}

/** The number of lines of each long list at which the tabulator stops. */
const stops = (page) =>
  page.evaluate(() => ["#applications-rows", "#latest"].map((list) =>
    [...document.querySelector(list).children].filter((line) => [...line.querySelectorAll("a")].some((link) => link.tabIndex === 0)).length));

await browse(async (page) => {
  await seen(page, "#connection", "live");
  await seen(page, "#headline", "INVENTORY");
  // A node that has just started may take no part yet, which is a line more for the keys.
  await page.waitForFunction(() => document.querySelectorAll("#alerts li").length === 1);
  const told = await headline(page);
  await seen(page, "#alerts li", "INVENTORY has 1 of 2 instances healthy 1 DOWN.");
  await seen(page, "#applications-rows tr:first-child", "INVENTORY");
  await seen(page, "#latest li", "registered");
  assert.equal(await page.title(), `⚠ ${told} – rs-registry`);
  await accessible(page);
  assert.deepEqual(await stops(page), [1, 1]);
  await page.keyboard.press("j");
  await page.keyboard.press("j");
  await page.keyboard.press("j");
  assert.equal(await page.evaluate(() => document.activeElement.closest("tr").rowIndex), 2);
  assert.deepEqual(await stops(page), [1, 1]);

  // An alert is dismissed, also after a reload, until somebody wants it back.
  while (await page.$("#alerts .close")) await page.click("#alerts .close");
  await seen(page, "#headline", "16 of 18 instances healthy");
  await page.reload();
  await seen(page, "#headline", "16 of 18 instances healthy");
  await page.click("#bring-back");
  assert.equal(await headline(page), told);

  // A search looks everywhere, whatever was chosen before, and Back leads to where somebody was.
  await page.click("#counts a[href='#status=DOWN']");
  await listed(page, [id("inventory", 2)]);
  await search(page, "ORDERS 10.20");
  await listed(page, orders);
  assert.equal(await page.$eval("#find kbd", (key) => getComputedStyle(key).display), "none", "the browser has a button there");
  await page.goBack();
  await listed(page, [id("inventory", 2)]);
  await search(page, "nobody 10.20");
  await seen(page, "#nothing", "No instances match “nobody 10.20”.");
  await page.click("#nothing button");
  await seen(page, "#matched", "18 instances");
  await search(page, "down");
  await seen(page, "#offer", "Status Down (1)");
  await page.click("#offer");
  await listed(page, [id("inventory", 2)]);
  await search(page, "status=starting host=catalog-4");
  await listed(page, [id("catalog", 4)]);
  await search(page, "ORDERS 10.20");
  await listed(page, orders);
  await page.select("#sort", "instance desc");
  await listed(page, orders.toReversed());
  await search(page, "version=4.3 zone=eu-west-1a");
  await listed(page, ["billing", "catalog", "orders", "payments"].map((app) => id(app, 3)).toReversed());
  await page.reload();
  await seen(page, "#matched", "4 of 18");
  await accessible(page);

  await go(page, "#app=BILLING");
  await listed(page, billing);
  await seen(page, "#application-summary", "3 of 3 healthy");
  await seen(page, "#served li", "billing by VIP: 3");
  await seen(page, "#application-latest tbody tr", "registered with version 4.1.0");
  await page.click("#tab-clients");
  await seen(page, "#application-readers", "No callers fetch this application.");
  await accessible(page);
  await page.click("#matrix button");
  await seen(page, "#selection", "1 selected");
  await accessible(page);
  await scrollAndClick(page, "#filters [data-pin]");
  await seen(page, "#pinned a[aria-current]", "BILLING");

  await openInstance(page, billing[0]);
  await seen(page, "#detail dd", "4.1.0");
  await seen(page, "#detail dd", "10 min without a heartbeat");
  await seen(page, "#detail .history", "registered");
  const link = await page.$eval("#detail a", (link) => [link.href, link.rel]);
  assert.deepEqual(link, [`http://${id("billing", 1)}/`, "noopener noreferrer"]);
  await accessible(page);
  await picture(page, "detail");
  await page.keyboard.press("ArrowDown");
  await seen(page, "#detail-title", billing[1]);
  await page.keyboard.press("Escape");
  await page.waitForSelector("#detail:not([open])");
  for (const [view, text] of [["changes", "registered"], ["cluster", "Leader"]]) {
    await go(page, `#${view}`);
    await seen(page, `.view[data-view=${view}]`, text);
    await accessible(page);
    await picture(page, view);
  }
  await seen(page, "#replacement pre", "--node-id 4 --replaces 3 ");
  await page.click("#replacement summary");
  await picture(page, "replacement");
  await page.click("#pinned a");
  await listed(page, billing);
  await page.click("#pinned button");
  await page.waitForSelector("#pinned:empty");
});

await browse(
  async (page) => {
    await seen(page, "#alerts li", "INVENTORY");
    await seen(page, "#connection", "live");
    await fits(page);
    const ground = await page.evaluate(() => getComputedStyle(document.body).backgroundColor);
    assert.equal(ground, "rgb(18, 23, 21)");
    await accessible(page);
    await go(page, "#instances");
    await seen(page, "#matched", "18 instances");
    await fits(page);
    const whole = await page.$$eval("#rows tr", (rows) => rows.filter((row) => row.getBoundingClientRect().bottom <= innerHeight).length);
    assert.ok(whole >= 8, `${whole} instances on a screen`);
    await page.tap("#rows tr a");
    await seen(page, "#detail dd", "4.1.0");
    await fits(page);
    await accessible(page);
    await picture(page, "phone-detail");
    await page.goBack();
    await page.waitForSelector("#detail:not([open])");
    assert.equal((await shown(page)).length > 8, true);
  },
  { viewport: PHONE, dark: true },
);

// Twice the size of letters, and colours of the system's own.
await browse(
  async (page) => {
    await page.emulateMediaFeatures([{ name: "prefers-reduced-motion", value: "reduce" }]);
    const session = await page.createCDPSession();
    await session.send("Emulation.setEmulatedMedia", { features: [{ name: "forced-colors", value: "active" }] });
    await seen(page, "#alerts li", "INVENTORY");
    await fits(page);
    const marks = await page.$$eval("#counts .status", (all) => all.map((mark) => getComputedStyle(mark, "::before").content));
    assert.equal(new Set(marks).size, marks.length, `each state has a shape of its own: ${marks}`);
    await picture(page, "forced-colours");
  },
  { viewport: { width: 720, height: 450, deviceScaleFactor: 2 } },
);
