// Missing history is explicit in every view. The script adds it to the node's responses.

import assert from "node:assert/strict";
import { accessible, browse, go, openInstance, picture, seen } from "./browse.js";

const GAP = { from_ms: Date.now() - 600_000, to_ms: Date.now() - 300_000, cause: "snapshot" };
const GAP_TEXT = "may be missing: this node caught up from a snapshot";
const INCOMPLETE = "but this node’s history does not cover the whole period";

await browse(async (page) => {
  let overrides = { gaps: [GAP], since_ms: 0 };
  await page.setRequestInterception(true);
  page.on("request", async (request) => {
    if (!/api\/changes|\/timeline\?|api\/instances\//.test(request.url())) return request.continue();
    const body = await (await fetch(request.url())).json();
    // The overview shows only twelve rows, and the gap is older than all events.
    if (request.url().includes("causes=yes")) body.changes.splice(5);
    Object.assign(body.history ?? body, overrides);
    return request.respond({ contentType: "application/json", body: JSON.stringify(body) });
  });
  await page.reload();
  await seen(page, "#latest .gap", GAP_TEXT);
  await go(page, "#app=ORDERS");
  await seen(page, "#rows", "orders-1");
  await page.click("#tab-events");
  await seen(page, "#application-latest .gap", GAP_TEXT);
  await page.waitForSelector(".plot .missing");
  assert.equal((await page.$eval("main", (main) => main.innerText)).split(GAP_TEXT).length, 2, "the gap is described once");
  await accessible(page);
  await picture(page, "gap");
  await openInstance(page, "orders-1.shop.internal:8080");
  await seen(page, "#detail section", GAP_TEXT);
  await go(page, "#alerts");
  await seen(page, "#resolved .gap", GAP_TEXT);
  await seen(page, "#resolved .coverage", INCOMPLETE);
  await go(page, "#changes&kind=expired");
  await seen(page, "#changes .gap", GAP_TEXT);
  await seen(page, "#changes .coverage", INCOMPLETE);

  overrides = { gaps: [], since_ms: GAP.to_ms };
  await go(page, `#changes&kind=expired&since=${GAP.from_ms}`);
  await seen(page, "#changes .coverage", `${INCOMPLETE}. This node’s history starts at`);
  await go(page, `#changes&kind=expired&since=${GAP.to_ms}`);
  await seen(page, "#changes .coverage", "No events match these filters.");

  const row = { at_ms: GAP.to_ms, first_ms: GAP.from_ms, app: null, who: null, reason: null, ids: [], instances: 0, application_count: 0 };
  overrides = { changes: [{ ...row, exact_seq: "2", kind: "leader" }, { ...row, exact_seq: "1", kind: "expired", app: "LOOP", repeats: 40 }] };
  await go(page, "#changes");
  for (const text of ["A new leader was elected", "LOOPexpired, 40 times since "]) await seen(page, "#changes-lines", text);

  overrides = { changes: [], buckets: Array(181).fill(null), is_disabled: true, since_ms: 0 };
  await go(page, "#app=BILLING");
  for (const part of ["#timeline-events .coverage", "#timeline-notes"]) await seen(page, part, "Event history is disabled on this node.");
  await seen(page, ".legend", "No history");
  assert.doesNotMatch(await page.$eval("#timeline-events", (panel) => panel.innerText), /No events/);
});
