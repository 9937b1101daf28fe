// Shows hostile registrations: none of their text may run, load anything, or become a link other than http and https.

import assert from "node:assert/strict";
import { browse, fits, go, openInstance, picture, seen, shown } from "./browse.js";
import { request, start } from "./registry.js";

/** A character that turns the text around it, or that a terminal obeys, is written as its bytes. */
async function theCommandShowsWhatItIs(page) {
  await page.click("#detail .actions button");
  await seen(page, "#confirm pre", "$'\\xe2\\x80\\xaetxet' out-of-service");
  await page.click("#confirm-no");
}

async function markupStaysTextInHistoryAndAlerts(page) {
  const markup = "<img src=x onerror=window.ran=8>";
  await start("<I>MARKUP", markup, { status: "DOWN", metadata: { version: markup } });
  await request("POST", "api/alerts/silence", { key: "all <I>MARKUP", duration: "1h", reason: markup });
  await go(page, `#${new URLSearchParams({ app: "<I>MARKUP" })}`);
  for (const part of ["#application-latest", "#rows [data-column=instance]", "#rows [data-column=version]"]) await seen(page, part, markup);
  await seen(page, ".version-label", "<img src");
  await start("<I>MARKUP", "next", { status: "DOWN", metadata: { version: "<img src=y>" } });
  for (const part of ["#application-deployments", "#application-latest .deployment"]) await seen(page, part, `${markup} → <img src=y>`);
  await page.waitForSelector(`.marker[title*="${markup}"]`);
  await go(page, "#alerts");
  await seen(page, "#firing-alerts", "<I>MARKUP");
  await seen(page, "#silence-rows", markup);
  await fits(page);
}

await browse(async (page) => {
  for (const app of ["<B>HOSTILE</B>&AMP;", "PLAIN", "OTHER", "WIDE"]) await seen(page, "#applications-rows", app);
  await fits(page);
  await go(page, "#changes");
  await seen(page, "#changes-lines", "<B>HOSTILE</B>&AMP;");
  await fits(page);
  await go(page, `#${new URLSearchParams({ app: "<B>HOSTILE</B>&AMP;" })}`);
  await seen(page, "#matched", "5 of 8 instances");
  await seen(page, "#application-title", "<B>HOSTILE</B>&AMP;");
  await fits(page);
  await seen(page, "#application-latest", "<B>HOSTILE</B>&AMP;5 registered");
  await picture(page, "hostile");
  await go(page, "#app=WIDE");
  await seen(page, "#matched", "1 of 8 instances");
  await fits(page);
  await page.goBack();
  await seen(page, "#matched", "5 of 8 instances");
  const ids = await shown(page);
  assert.equal(ids.length, 5);
  assert.ok(ids.some((id) => id.startsWith("<script>")), `${ids}`);
  for (const id of ids) {
    // Browsers resolve ".." in a path, so such an instance has no address.
    if (id === "..") continue;
    await openInstance(page, id);
    await seen(page, "#detail h3", "Metadata");
    await seen(page, "#detail dd", "file:///etc/passwd");
    assert.equal(await page.$eval("#detail-title", (title) => title.textContent), id);
    const links = await page.$$eval("#detail a", (links) => links.map((link) => [link.protocol, link.rel]));
    assert.ok(links.length >= 1 && links.length <= 2, `${links}`);
    for (const link of links) assert.match(link.join(" "), /^https?: noopener noreferrer$/);
    assert.ok(!(await page.$eval("#detail", (sheet) => sheet.textContent)).includes("[object"), id);
    await fits(page);
    if (id.startsWith("\u202e")) await theCommandShowsWhatItIs(page);
    await page.keyboard.press("Escape");
    await page.waitForSelector("#detail:not([open])");
  }
  await markupStaysTextInHistoryAndAlerts(page);
  const found = await page.evaluate(() => [window.ran ?? null, document.querySelectorAll("main script, img, iframe, dialog svg").length]);
  assert.deepEqual(found, [null, 0]);
});
