// The overview with 300 applications: order by severity, and a filter, sort and page that the URL keeps.

import assert from "node:assert/strict";
import { browse, go, reviewLayouts, seen } from "./browse.js";
import { start } from "./registry.js";

const APPLICATIONS = 300;
const PAGE_SIZE = 25;
const MAX_PAGE_HEIGHT_PX = 1500;

const services = (first, last) => Array.from({ length: last - first + 1 }, (_, index) => `SERVICE-${first + index}`);

/** SERVICE-300 is healthy but has a warning about its port, and SERVICE-100 is a job without healthy instances or an alert. */
function startInstance(number, zone) {
  const isJob = number === 100;
  const isDown = isJob || number === 200;
  const isStarting = number === 150 && zone === "b";
  const version = number === 42 && zone === "b" ? "2.0.0" : "1.0.0";
  return start(`SERVICE-${number}`, `service-${number}-${zone}`, {
    status: isDown ? "DOWN" : isStarting ? "STARTING" : "UP",
    metadata: { zone: `eu-west-1${zone}`, version, ...(isJob && { "min-instances": "0" }) },
    fields: { port: { $: 8080, "@enabled": `${number !== 300}` } },
  });
}

for (let number = 1; number <= APPLICATIONS; number += 1) await Promise.all([..."abc"].map((zone) => startInstance(number, zone)));

const names = (page) => page.$$eval("#applications-rows th", (cells) => cells.map((cell) => cell.textContent));
const hash = (page) => page.evaluate(() => location.hash);
const sortBy = (page, column) => page.click(`#applications-head [data-sort="${column}"] button`);

async function orderBySeverity(page) {
  await seen(page, "#applications-rows [data-severity=warning]", "SERVICE-300");
  await seen(page, "#applications-rows [data-severity=critical]", "SERVICE-200");
  assert.deepEqual(await names(page), ["SERVICE-200", "SERVICE-300", "SERVICE-100", "SERVICE-150", ...services(1, PAGE_SIZE - 4)]);
  assert.equal(await hash(page), "");
  await seen(page, "#applications-summary", "1–25 of 300");
  await seen(page, "#latest", "registered");
  const height = await page.evaluate(() => document.documentElement.scrollHeight);
  assert.ok(height < MAX_PAGE_HEIGHT_PX, `${height} px`);
  await reviewLayouts(page, "300-applications");
}

async function sorting(page) {
  for (const [column, first] of [["healthy", ["SERVICE-100", "SERVICE-200", "SERVICE-150"]], ["versions", ["SERVICE-42"]], ["zone.eu-west-1a", ["SERVICE-100", "SERVICE-200", "SERVICE-1"]]]) {
    await sortBy(page, column);
    assert.deepEqual((await names(page)).slice(0, first.length), first, column);
  }
  await sortBy(page, "name");
  assert.deepEqual(await names(page), services(1, 25));
  await sortBy(page, "name");
  assert.deepEqual(await names(page), services(276, 300).reverse());
  assert.equal(await hash(page), "#applications&sort=name&order=desc");
  assert.deepEqual(await page.$$eval("#applications-head [aria-sort]", (headers) => headers.map((header) => [header.textContent, header.ariaSort])), [["Application", "descending"]]);
}

async function pagingAndFiltering(page) {
  await page.click("#next-page");
  assert.deepEqual(await names(page), services(251, 275).reverse());
  await page.type("#applications-filter", "ice-1");
  await seen(page, "#applications-summary", "1–25 of 111");
  await page.click("#next-page");
  assert.equal(await hash(page), "#applications&q=ice-1&sort=name&order=desc&page=2");
  const secondPage = services(150, 174).reverse();

  await page.reload();
  await seen(page, "#page-number", "Page 2 of 5");
  assert.deepEqual(await names(page), secondPage);
  assert.equal(await page.$eval("#applications-filter", (input) => input.value), "ice-1");
  await seen(page, "#tile-applications .number", "300");

  await page.click("#applications-rows a");
  await seen(page, "#application-title", "SERVICE-174");
  await page.goBack();
  await page.waitForSelector("#applications-rows a", { visible: true });
  assert.deepEqual(await names(page), secondPage);
  await page.goBack();
  await seen(page, "#page-number", "Page 1 of 5");
  assert.ok(await page.$("#previous-page:disabled"));
}

async function invalidParameters(page) {
  await go(page, "#applications&sort=constructor&order=up&page=99");
  await seen(page, "#applications-summary", "276–300 of 300");
  assert.equal(await hash(page), "#applications&page=99");
  assert.ok(await page.$("#next-page:disabled"));
  await page.click("#previous-page");
  await seen(page, "#page-number", "Page 11 of 12");
  await go(page, "#applications&q=unknown&page=-1");
  await seen(page, "#applications-summary", "0 matches");
  assert.deepEqual(await names(page), []);
  // Without `applications`, the parameter is still an instance search.
  await go(page, "#q=service-299-");
  await seen(page, "#matched", "3 of 900");
}

await browse(async (page) => {
  await seen(page, "#connection", "live");
  for (const step of [orderBySeverity, sorting, pagingAndFiltering, invalidParameters]) await step(page);
});
