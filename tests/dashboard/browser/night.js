// Reads last night's story of ORDERS from each node, after all of them have restarted.

import assert from "node:assert/strict";
import { browse, given, go, seen } from "./browse.js";

const STORY = [
  /^ORDERS: registered with version 1\.0orders-1$/,
  /^ORDERS: (2 )?registered with version 2\.0.*orders-2/,
  /^ORDERS: deregisteredorders-1$/,
  /^ORDERS: (2 )?registered with version 2\.0orders-3/,
  /^ORDERS: expired \(last heartbeat \d\d:\d\d:\d\d\)orders-3$/,
  /^ORDERS: taken out of service “memory leak”orders-2$/,
  /^ORDERS: all alerts silenced until \d\d:\d\d:\d\d “database upgrade”$/,
  /^ORDERS: returned to service: Uporders-2$/,
];

/** The time and text of each event other than an alert transition, oldest first. */
async function readEvents(page, list) {
  await seen(page, list, "returned to service");
  assert.equal(await page.$(`${list} .gap`), null);
  return page.$$eval(`${list} li[data-severity='']`, (rows) => rows.map((row) => [row.firstChild.dateTime, row.lastChild.textContent]).reverse());
}

const stories = [];
for (const { url } of given.nodes) {
  await browse(async (page) => {
    const events = await readEvents(page, "#application-latest");
    for (const line of STORY) assert.ok(events.some(([, text]) => line.test(text)), `no ${line} in ${JSON.stringify(events)}`);
    assert.deepEqual(events.slice(-4).map(([, text], index) => STORY[4 + index].test(text)), Array(4).fill(true), JSON.stringify(events));
    await seen(page, ".version-label", "2.0");
    for (const reason of ["memory leak", "database upgrade"]) await page.waitForSelector(`.marker[title*="${reason}"]`);
    await go(page, "#changes&app=ORDERS");
    assert.deepEqual(await readEvents(page, "#changes-lines"), events);
    await go(page, "#alerts");
    await seen(page, "#silence-rows", "database upgrade");
    stories.push(events);
  }, { url: `${url}#app=ORDERS` });
}
for (const story of stories) assert.deepEqual(story, stories[0]);
