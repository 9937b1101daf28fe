// The state of Eureka servers, one of which is down and later refuses everything: at the leader, at a follower, and on a
// phone in dark mode.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { accessible, browse, fits, given, go, openInstance, picture, seen } from "./browse.js";

const leader = given.nodes[given.leader];
const follower = given.nodes[given.follower];
const PHONE = { width: 360, height: 740, deviceScaleFactor: 2, isMobile: true, hasTouch: true };

const rows = (page) =>
  page.$$eval("#eureka-servers-rows tr", (rows) => rows.map((row) => [...row.cells].map((cell) => cell.textContent)));

/** Answers each item of a batch with a refusal. */
const refuser = createServer(async (request, answer) => {
  const pieces = [];
  for await (const piece of request) pieces.push(piece);
  const { replicationList: items } = JSON.parse(Buffer.concat(pieces));
  answer.setHeader("Content-Type", "application/json");
  answer.end(JSON.stringify({ responseList: items.map(() => ({ statusCode: 500 })) }));
});

async function keptBy(page, words) {
  await go(page, "#instances");
  await seen(page, "#rows a", "kept-1");
  await openInstance(page, "kept-1");
  await seen(page, "#detail dd", words);
  await page.keyboard.press("Escape");
  await go(page, "#cluster");
}

try {
  await browse(
    async (page) => {
      await seen(page, "#eureka-servers-rows tr[data-state='away']", "unreachable");
      await accessible(page);
      await seen(page, "#eureka-servers-rows tr", "reachable0");
      const [told, away] = await rows(page);
      assert.deepEqual(told, [given.server.url, "reachable", "0", "0 s", "none"]);
      assert.deepEqual([away[0], away[2]], [given.refuser.url, "2"]);
      assert.match(away[4], /^\d+ s ago: .*refused/);
      assert.equal(await page.$("#eureka-servers a"), null);
      await picture(page, "eureka-servers");
      await keptBy(page, "its client");

      await new Promise((ready) => refuser.listen(given.refuser.port, "127.0.0.1", ready));
      await seen(page, "#eureka-servers-rows td", "KEPT(<img src=http://127.0.0.1:1/x onerror=window.ran=1>) failed: 500");
      assert.equal(await page.$("#eureka-servers tr[data-state='away']"), null);
      assert.deepEqual(await page.evaluate(() => [window.ran ?? null, document.querySelectorAll("img").length]), [null, 0]);
    },
    { url: `${leader.url}#cluster` },
  );

  await browse(
    async (page) => {
      await go(page, "#");
      await seen(page, "#headline", "All instances healthy");
      await go(page, "#cluster");
      const words = `The leader, node ${leader.id}, replicates to these peers and shows their status: ${given.server.url}, ${given.refuser.url}`;
      await seen(page, "#eureka-servers-told", words);
      assert.deepEqual(await page.$$eval("#eureka-servers a", (links) => links.map((link) => link.href)), [`${leader.url}#cluster`]);
      assert.equal(await page.$eval("#eureka-servers-scroll", (table) => table.hidden), true);
      await fits(page);
    },
    { url: `${follower.url}#cluster` },
  );

  await browse(
    async (page) => {
      await seen(page, "#eureka-servers-rows td", "onerror");
      await fits(page);
      await page.$eval("#eureka-servers", (part) => part.scrollIntoView());
      await picture(page, "phone-eureka-servers");
    },
    { url: `${leader.url}#cluster`, viewport: PHONE, dark: true },
  );

  await browse(
    async (page) => {
      await keptBy(page, "a Eureka peer that receives its heartbeats");
      assert.equal(await page.$eval("#eureka-servers", (part) => part.hidden), true);
    },
    { url: given.server.page },
  );
} finally {
  refuser.close();
  refuser.closeAllConnections();
}
