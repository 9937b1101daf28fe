// The overview's recent events during concurrent deployments: one row for each, and no row is cut off.

import assert from "node:assert/strict";
import { browse, reviewLayouts, seen } from "./browse.js";
import { request, start, startMany } from "./registry.js";

const DEPLOYED = ["CHECKOUT", "NOTIFICATION-SERVICE", "RECOMMENDATIONS"];
const podName = (app, index) => `${app.toLowerCase()}-7d9f8b6c5d-x2k4${index}.shop.svc.cluster.local:8080`;

const old = new Map();
for (const app of [...DEPLOYED, "PAYMENTS"]) {
  old.set(app, await startMany(app, [0, 1, 2, 3].map((index) => podName(app, index)), { metadata: { version: "1.4.0" } }));
}
for (const index of [0, 1]) {
  for (const app of DEPLOYED) {
    const replacement = await start(app, podName(app, index + 4), { status: "STARTING", metadata: { version: "1.5.0" } });
    await replacement.report("UP");
    await old.get(app)[index].report("DOWN");
    await old.get(app)[index].stop();
  }
}
await old.get("PAYMENTS")[0].stop();
await request("PUT", `eureka/apps/PAYMENTS/${podName("PAYMENTS", 1)}/status?value=OUT_OF_SERVICE&until=2h&reason=kernel+patch`);

await browse(async (page) => {
  await seen(page, "#latest", "PAYMENTS: taken out of service until ");
  const rows = await page.$$eval("#latest p", (sentences) => sentences.map((sentence) => sentence.textContent));
  for (const app of DEPLOYED) assert.equal(rows.filter((row) => row.startsWith(`${app}: deploying 1.4.0 → 1.5.0, 2 of 4`)).length, 1, `${rows}`);
  assert.deepEqual(rows.filter((row) => /deregistered|Up → Down|Starting/.test(row)), ["PAYMENTS: deregistered · payments-7d9f8b6c5d-x2k40…:8080"]);
  const cutOff = await page.$$eval("#latest p", (sentences) =>
    sentences.filter((sentence) => sentence.scrollWidth > sentence.clientWidth || sentence.scrollHeight > sentence.clientHeight).map((sentence) => sentence.textContent));
  assert.deepEqual(cutOff, []);
  await reviewLayouts(page, "deploying");
});
