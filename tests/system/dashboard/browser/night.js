// Reads last night's story of ORDERS from each node, after all of them have restarted.

import assert from "node:assert/strict";
import { browse, given, go, seen } from "./browse.js";

const STORY = [
  /^registered with version 1\.0: Up; orders-110\.7\.0\.1:\d+$/,
  /^(2 )?registered with version 2\.0.*orders-2/,
  /^deregistered; orders-1$/,
  /^(2 )?registered with version 2\.0.*; orders-3/,
  /^expired \(last heartbeat \d\d:\d\d:\d\d\); orders-3$/,
  /^taken out of service “memory leak”; orders-2$/,
  /^all alerts silenced until \d\d:\d\d:\d\d “database upgrade”; $/,
  /^returned to service: Up; orders-2$/,
];

/** The time and text of each event other than an alert transition, oldest first. */
async function readEvents(page, list) {
  await seen(page, list, "returned to service");
  await (await page.$(`${list} ~ .load-older:not([hidden])`))?.click();
  await seen(page, list, "version 1.0");
  await page.click(`${list} .deployment button`);
  assert.doesNotMatch(await page.$eval(list, (table) => table.textContent), /may be missing/);
  const read = (rows) => rows.map(({ cells }) => [cells[0].firstChild.dateTime, `${cells[2].textContent}; ${cells[3].textContent}`]).reverse();
  return page.$$eval(`${list} tr[data-severity='']`, read);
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
  }, { url: `${url}#app=ORDERS&tab=events` });
}
for (const story of stories) assert.deepEqual(story, stories[0]);
