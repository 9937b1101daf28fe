// The events of one log entry are all listed, across pages, although JavaScript's numbers cannot tell them apart.

import assert from "node:assert/strict";
import { browse, go, seen } from "./browse.js";

const APPLICATIONS = Array.from({ length: 130 }, (_, index) => `APP-${String(index).padStart(3, "0")}`);

/** @param {string} app */
function registration(app) {
  const instanceInfo = { instanceId: "i-1", app, hostName: "host", ipAddr: "192.0.2.1", status: "UP", dataCenterInfo: { name: "MyOwn" } };
  return { appName: app, id: "i-1", action: "Register", status: "UP", instanceInfo };
}

await browse(async (page) => {
  const batch = JSON.stringify({ replicationList: APPLICATIONS.map(registration) });
  const status = await page.evaluate(async (body) => {
    const headers = { "Content-Type": "application/json", Accept: "application/json" };
    return (await fetch("eureka/peerreplication/batch/", { method: "POST", headers, body })).status;
  }, batch);
  assert.equal(status, 200);

  await go(page, "#changes&kind=registered");
  await seen(page, "#changes-lines tbody tr", "APP-129");
  await page.click("#changes .load-older");
  await seen(page, "#changes-lines tbody tr", "APP-000");
  const rows = await page.$$eval("#changes-lines tbody tr", (all) => all.map((row) => row.textContent));
  assert.deepEqual(rows.flatMap((row) => row.match(/APP-\d{3}/) ?? []).sort(), APPLICATIONS);
});
