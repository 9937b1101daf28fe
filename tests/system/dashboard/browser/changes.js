// Older changes continue the newest ones without a gap, also while there are new ones, and belong to the chosen filters.

import assert from "node:assert/strict";
import { browse, go, seen } from "./browse.js";

const AT_FIRST = 130;
const LATER = 5;

/** Gives a metadata field these values, one after the other. Each is a line. */
const count = (page, from, to) =>
  page.evaluate(async (from, to) => {
    for (let number = from; number <= to; number += 1) {
      await fetch(`eureka/apps/ORDERS/orders-1.shop.internal:8080/metadata?n=${number}`, { method: "PUT" });
    }
  }, from, to);

const lines = (page) => page.$$eval("#changes-lines tbody tr", (all) => all.map((line) => line.textContent));
const numbers = async (page) => (await lines(page)).map((line) => Number(line.match(/n: \S+ → (\d+)/)?.[1]));

await browse(async (page) => {
  let held = null;
  await page.setRequestInterception(true);
  page.on("request", (request) => (held !== null && request.url().includes("before=") ? held.push(request) : request.continue()));
  await count(page, 1, AT_FIRST);
  // Nobody is gone without a cancellation.
  await go(page, "#changes&kind=expired");
  await seen(page, "#changes .coverage", "No events match these filters");
  await go(page, "#changes&app=ORDERS&kind=metadata");
  await seen(page, "#changes-lines tbody tr", `→ ${AT_FIRST}`);

  held = [];
  await page.click("#changes .load-older");
  while (held.length === 0) await new Promise((ready) => setTimeout(ready, 20));
  await go(page, "#changes&app=ORDERS&kind=registered");
  await seen(page, "#changes-lines tbody tr", "registered");
  const [answer] = await Promise.all([page.waitForResponse((answer) => answer.url().includes("before=")), held[0].continue()]);
  await answer.text();
  held = null;
  await page.evaluate(() => new Promise((ready) => setTimeout(ready, 100)));
  assert.deepEqual((await lines(page)).filter((line) => line.includes("metadata")), []);

  await go(page, "#changes&app=ORDERS&kind=metadata");
  await seen(page, "#changes-lines tbody tr", `→ ${AT_FIRST}`);
  await page.click("#changes .load-older");
  await seen(page, "#changes-lines tbody tr", "n: – → 1");
  await count(page, AT_FIRST + 1, AT_FIRST + LATER);
  await seen(page, "#changes-lines tbody tr", `→ ${AT_FIRST + LATER}`);
  const all = AT_FIRST + LATER;
  assert.deepEqual(await numbers(page), Array.from({ length: all }, (_, place) => all - place));
});
