// 20,000 instances: no pager, and nothing to do for the page when nothing happens.

import assert from "node:assert/strict";
import { browse, given, go, seen } from "./browse.js";
import { start } from "./registry.js";

const WATCHED_MS = 10_000;
const MOST_BUSY = 0.05;

/** The share of time in which the main thread is busy. */
async function busy(page) {
  const session = await page.createCDPSession();
  await session.send("Performance.enable");
  const read = async () => {
    const { metrics } = await session.send("Performance.getMetrics");
    const of = (name) => metrics.find((metric) => metric.name === name).value;
    return [of("TaskDuration"), of("Timestamp")];
  };
  const before = await read();
  await new Promise((ready) => setTimeout(ready, WATCHED_MS));
  const after = await read();
  return (after[0] - before[0]) / (after[1] - before[1]);
}

await browse(async (page) => {
  await seen(page, "#headline", "All instances healthy");
  await seen(page, "#tile-instances .number", given.instances.toLocaleString("en"));
  const now = await busy(page);
  assert.ok(now < MOST_BUSY, `Now: ${now}`);
  await go(page, "#instances");
  await seen(page, "#matched", `${given.instances.toLocaleString("en")} instances`);
  const list = await busy(page);
  assert.ok(list < MOST_BUSY, `Instances: ${list}`);
  // The last instance is a scroll away.
  await page.evaluate(() => scrollTo(0, document.documentElement.scrollHeight));
  await page.waitForFunction((last) => document.querySelector(`#rows tr[aria-rowindex="${last + 1}"]`), {}, given.instances);
  const drawn = await page.$$eval("#rows tr", (rows) => rows.length);
  assert.ok(drawn < 250, `${drawn}`);
  // A long ID near the end wraps, and the rows around it make room.
  const longId = `z-${"long-".repeat(40)}id`;
  await start("APP-399", longId);
  await seen(page, "#matched", `${(given.instances + 1).toLocaleString("en")} instances`);
  await page.waitForFunction((id) => {
    scrollTo(0, document.documentElement.scrollHeight);
    return document.querySelector("#rows tr:last-child a")?.textContent === id;
  }, { polling: 200 }, longId);
  const boxes = await page.evaluate(() => [...document.querySelectorAll("#rows tr")].map((row) => row.getBoundingClientRect().toJSON()));
  assert.ok(boxes.at(-1).height > 40 && boxes.slice(1).every(({ top }, index) => Math.abs(top - boxes[index].bottom) < 1), JSON.stringify(boxes));
  // More than the node answers with at once.
  await go(page, "#q=i-12");
  await seen(page, "#matched", "1,111 of");
  await page.click("#select-all");
  await seen(page, "#selection", "1,111 selected");
});
