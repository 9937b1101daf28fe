// If the node refuses a search or is too busy, the page must not show the old rows as its result.

import assert from "node:assert/strict";
import { browse, go, listed, openInstance, picture, seen, shown } from "./browse.js";

const inventory = [1, 2].map((number) => `inventory-${number}.shop.internal:8080`);
const isOld = (page) => page.$eval("#instances", (part) => part.dataset.answer === "old");

/** Makes the page connect to the node again, as it does after some minutes. */
const reconnect = (page) => page.evaluate(() => window.dispatchEvent(new PageTransitionEvent("pageshow", { persisted: true })));

/** Enter opens the first instance that is found, but not later, when somebody is elsewhere. */
async function enterOpensTheFirstOrNothing(page, refuse) {
  refuse({ status: 503 });
  await page.type("#search", "inventory-1");
  await page.keyboard.press("Enter");
  await seen(page, "#instances .unanswered", "503");
  refuse(null);
  const answered = page.waitForResponse((answer) => answer.url().includes("/api/instances") && answer.ok());
  await go(page, "#");
  await answered;
  await page.evaluate(() => new Promise((ready) => setTimeout(ready, 100)));
  assert.equal(await page.$("#detail[open]"), null);

  await page.type("#search", "inventory-1");
  await page.keyboard.press("Enter");
  await seen(page, "#detail[open] h2", inventory[0]);
  await page.keyboard.press("Escape");
  await page.waitForSelector("#detail:not([open])");
}

/** A proxy that is restarted answers 404 for a moment. */
async function nowComesBackAfterARefusal(page, refuse) {
  await go(page, "#");
  for (const tryAgain of [() => page.click("#now .unanswered button"), () => reconnect(page)]) {
    refuse({ status: 404, of: "applications" });
    await page.evaluate(() => fetch(`eureka/apps/ORDERS/orders-1.shop.internal:8080/metadata?at=${Date.now()}`, { method: "PUT" }));
    await seen(page, "#now .unanswered", "404, not found. Showing data as of ");
    refuse(null);
    await tryAgain();
    await page.waitForSelector("#now .unanswered[hidden]");
  }
}

await browse(
  async (page) => {
    await go(page, "#instances");
    await seen(page, "#matched", "18 instances");
    let refusal = null;
    let refused = 0;
    await page.setRequestInterception(true);
    page.on("request", (request) => {
      const { of = "instances" } = refusal ?? {};
      if (refusal === null || !request.url().includes(`/api/${of}`)) return request.continue();
      refused += 1;
      return request.respond(refusal);
    });

    refusal = { status: 503 };
    await page.type("#search", "inventory");
    await seen(page, "#instances .unanswered", "Request failed: 503, the node is busy; retrying.");
    assert.ok(await isOld(page));
    assert.equal((await shown(page)).length, 18);
    await picture(page, "unanswered");
    refusal = null;
    await listed(page, inventory);
    await page.waitForSelector("#instances .unanswered[hidden]");
    assert.ok(!(await isOld(page)));

    refusal = { status: 503 };
    await openInstance(page, inventory[0]);
    await seen(page, "#detail .unanswered", "503");
    refusal = null;
    await seen(page, "#detail dd", "4.1.0");
    await page.keyboard.press("Escape");
    await page.waitForSelector("#detail:not([open])");

    refusal = { status: 400, contentType: "application/json", body: '{"error": "zone has to be somewhere"}' };
    await page.select("#status", "DOWN");
    await seen(page, "#instances .unanswered", "400, zone has to be somewhere.");
    refusal = { status: 401 };
    await page.select("#status", "UP");
    await seen(page, "#instances .unanswered", "401, authentication failed.");
    await page.waitForSelector("#instances .unanswered button:not([hidden])");
    // The page must not repeat this request, as the answer would be the same.
    const before = refused;
    await new Promise((ready) => setTimeout(ready, 2500));
    assert.equal(refused, before);

    const refuse = (answer) => { refusal = answer; };
    refuse(null);
    await go(page, "#");
    await enterOpensTheFirstOrNothing(page, refuse);
    await nowComesBackAfterARefusal(page, refuse);
  },
  { expected: ["status of 503", "status of 400", "status of 401", "status of 404"] },
);
