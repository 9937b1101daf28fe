// Each fault of `rs-registry dev --demo` shows in the dashboard. The screenshots are for review.

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { browse, given, go, picture, seen } from "./browse.js";

const PAGES = {
  overview: "#", alerts: "#alerts", instances: "#instances", events: "#changes", cluster: "#cluster",
};

async function pictureEveryPage(page, fault, app) {
  for (const [name, hash] of Object.entries({ ...PAGES, application: `#app=${app}` })) {
    await go(page, hash);
    await sleep(700);
    await picture(page, `demo-${fault}-${name}`);
  }
  await go(page, "#");
}

await browse(async (page) => {
  await seen(page, "#headline", "All instances healthy");
  execSync(given.crash);
  await seen(page, "#latest", "crashed");
  await pictureEveryPage(page, "crash", "DEMO-SEARCH");
  await go(page, "#app=DEMO-SEARCH");
  await seen(page, "#timeline-chart [data-marker=crash]", "Crash");
  assert.equal(await page.$("#timeline-chart [data-marker=action]"), null, "a probe is drawn as an operator");
  assert.doesNotMatch(await page.$eval("#application-latest", (table) => table.textContent), /Unknown → Unknown/);

  await go(page, "#cluster");
  await seen(page, "#readers-rows", "demo-gateway");
  execSync(given.kill_leader);
  await seen(page, "#health", "2 of 3 nodes");
  await pictureEveryPage(page, "leader", "DEMO-ORDERS");
  await seen(page, "#health", "3 of 3 nodes");

  await page.waitForFunction(() => document.querySelector("#now-heading").textContent.includes("Warning"), { timeout: 150_000 });
  const clusterAlerts = await page.evaluate(async () => {
    const changed = new Promise((resolve) => addEventListener("hashchange", resolve, { once: true }));
    location.hash = "#cluster";
    await changed;
    return document.querySelector("#cluster-alerts").textContent;
  });
  assert.doesNotMatch(clusterAlerts, /unreachable/, "the page opens with the alerts of its last visit");
  await pictureEveryPage(page, "alert", "DEMO-PAYMENTS");
  await page.waitForFunction(() => document.querySelector("#latest").textContent.includes("alert resolved"), { timeout: 150_000 });
  await pictureEveryPage(page, "resolved", "DEMO-PAYMENTS");
}, { viewport: { width: 1280, height: 900 } });
