// Instances that self-preservation keeps are shown as silent, and not as up.

import { accessible, browse, go, openInstance, picture, seen, showInfo } from "./browse.js";

await browse(async (page) => {
  await seen(page, "#counts", "Missing heartbeats 5");
  await showInfo(page);
  await seen(page, "#alerts li", "3 of 8 instances healthy 5 missing heartbeats.");
  await seen(page, "#alerts li", "QUIET is in self-preservation 5 instances stopped renewing together. They stay listed, so callers still use them.");
  await go(page, "#cluster");
  await seen(page, "#preservation", "Self-preservation is active: 5 leases retained in QUIET since");
  await seen(page, "#preservation", "A lease is retained for at most 10 min past its expiry.");

  await go(page, "#app=QUIET");
  await seen(page, "#rows a", "quiet-1");
  // As many as the filter finds.
  await seen(page, "#status option", "Missing heartbeats (5)");
  await seen(page, "#status option", "Up (3)");
  await openInstance(page, "quiet-1");
  await seen(page, "#detail .standing", "Missing heartbeats for ");
  await seen(page, "#detail .standing", "s, retained until ");
  await seen(page, "#detail dd", "node 1");
  await seen(page, "#detail dd", ": its lease is held until then because of self-preservation in application QUIET");
  await accessible(page);
  await picture(page, "silent");
  await page.evaluate(() => document.querySelector("#detail .actions button").click());
  await seen(page, "#confirm .rest", "QUIET keeps 3 of 8 healthy.");
  await page.click("#confirm-no");
  await page.waitForSelector("#confirm:not([open])");

  // Whoever knows that its process is dead need not wait.
  await page.evaluate(() => [...document.querySelectorAll("#detail .actions button")].find(({ textContent }) => textContent === "Deregister").click());
  await seen(page, "#confirm-text", "quiet-1 of QUIET. Callers stop using it");
  await page.click("#confirm-yes");
  await seen(page, "#detail .notice:not([hidden])", "This instance is not registered");
}, { expected: ["status of 404"] });
