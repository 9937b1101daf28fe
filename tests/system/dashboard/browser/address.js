// Links, the Back button and the page's address work as on other websites.

import assert from "node:assert/strict";
import { browse, given, go, listed, openInstance, seen, headline } from "./browse.js";

const DOWN = "inventory-2.shop.internal:8080";
const BILLING = [1, 2, 3].map((number) => `billing-${number}.shop.internal:8080`);

const all = (page) => seen(page, "#matched", "18 instances");
const closed = (page) => page.waitForSelector("#detail:not([open])");
const told = (page, expected) => page.waitForFunction((expected) => decodeURIComponent(location.hash) === expected, {}, expected);

await browse(async (page) => {
  await seen(page, "#connection", "live");
  await go(page, "#status=DOWN");
  await listed(page, [DOWN]);
  await go(page, "#sort=name&colour=red&offset=-1&instance=nobody");
  // Parameters without effect are left out.
  await told(page, "#instances");
  await all(page);
  await go(page, "#status=down");
  await listed(page, [DOWN]);
  await told(page, "#status=DOWN");

  const links = await page.$$eval("#nodes a", (links) => links.map((link) => link.href));
  assert.deepEqual(links, given.nodes.map((node) => `${node.url}#status=DOWN`));

  // From an application to an instance, and back.
  await go(page, "#");
  await seen(page, "#applications-rows", "BILLING");
  await page.evaluate(() => [...document.querySelectorAll("#applications-rows a")].find((link) => link.textContent === "BILLING").click());
  await listed(page, BILLING);
  await openInstance(page, BILLING[0]);
  await seen(page, "#detail dd", "4.1.0");
  await page.goBack();
  await closed(page);
  await listed(page, BILLING);
  await page.goForward();
  await seen(page, "#detail[open] dd", "4.1.0");
  await page.keyboard.press("Escape");
  await told(page, "#app=BILLING");

  // A closed dialog does not come back, and the next one can be opened at once.
  await page.evaluate(() => {
    document.querySelector("#rows a[data-instance]").click();
    document.querySelector("#detail").close();
  });
  await closed(page);
  await openInstance(page, BILLING[1]);
  await told(page, `#app=BILLING&instance=["BILLING","${BILLING[1]}"]`);
  await page.goBack();
  await closed(page);
  await told(page, "#app=BILLING");

  // Who goes elsewhere at once after closing gets there, and Back leads to where the instance was opened.
  await openInstance(page, BILLING[2]);
  await told(page, `#app=BILLING&instance=["BILLING","${BILLING[2]}"]`);
  await page.$eval("#detail", (dialog) => {
    dialog.addEventListener("close", () => { location.hash = "#cluster"; }, { once: true });
    dialog.close();
  });
  // The browser is back from the instance once the address has a state.
  await page.waitForFunction(() => location.hash === "#cluster" && history.state !== null);
  await page.waitForSelector(".view[data-view='cluster']:not([hidden])");
  await page.goBack();
  await told(page, "#app=BILLING");
  await closed(page);
  await page.goBack();
  await told(page, "");
  await headline(page);

  // The script of an older version has opened an instance, above an entry without a state.
  await go(page, "#app=BILLING");
  await listed(page, BILLING);
  await page.evaluate((id) => {
    history.replaceState(null, "");
    history.pushState({ isStep: true }, "", `#${new URLSearchParams({ app: "BILLING", instance: JSON.stringify(["BILLING", id]) })}`);
  }, BILLING[0]);
  await page.reload();
  await seen(page, "#detail[open] dd", "4.1.0");
  await page.keyboard.press("Escape");
  await told(page, "#app=BILLING");
  await openInstance(page, BILLING[1]);
  await told(page, `#app=BILLING&instance=["BILLING","${BILLING[1]}"]`);
});
