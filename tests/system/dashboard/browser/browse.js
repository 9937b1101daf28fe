// Opens a page in Chromium and checks that it sends no request to another host, violates no policy and has no error.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import puppeteer from "puppeteer-core";

export const given = JSON.parse(process.env.GIVEN);

const DESKTOP = { width: 1440, height: 900 };
export const PHONE = { width: 390, height: 844, deviceScaleFactor: 2, isMobile: true, hasTouch: true };
const AXE = readFileSync(new URL("../node_modules/axe-core/axe.min.js", import.meta.url), "utf8");
/** Covers the 45 s before instances that report DOWN raise a warning. */
const PATIENCE_MS = 70_000;

/** Opens a page and passes it to `work`. Afterwards there must be no unexpected errors. */
export async function browse(work, { url = given.url, viewport = DESKTOP, dark = false, credentials, expected = [] } = {}) {
  const browser = await puppeteer.launch({
    executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
    args: ["--no-sandbox", "--disable-dev-shm-usage", "--disable-gpu"],
  });
  try {
    const page = await browser.newPage();
    page.setDefaultTimeout(PATIENCE_MS);
    const wrong = await watched(page, new URL(url).origin);
    await page.setViewport(viewport);
    await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: dark ? "dark" : "light" }]);
    if (credentials) await page.authenticate(credentials);
    await page.goto(url, { waitUntil: "domcontentloaded" });
    await work(page, browser);
    assert.deepEqual(wrong.filter((what) => !expected.some((part) => what.includes(part))), []);
  } finally {
    await browser.close();
  }
}

async function watched(page, origin) {
  const wrong = [];
  await page.evaluateOnNewDocument(() => {
    window.EventSource = class extends EventSource {
      addEventListener(name, listener) {
        if (!["hello", "tick"].includes(name)) return super.addEventListener(name, listener);
        return super.addEventListener(name, ({ data }) => {
          const event = JSON.parse(data);
          window.changeState?.(event.state);
          listener({ data: JSON.stringify(event) });
        });
      }
    };
  });
  await page.exposeFunction("tellViolation", (what) => wrong.push(`policy: ${what}`));
  await page.evaluateOnNewDocument(() => {
    const tell = ({ violatedDirective, blockedURI }) => window.tellViolation(`${violatedDirective} ${blockedURI}`);
    document.addEventListener("securitypolicyviolation", tell);
  });
  page.on("pageerror", (error) => wrong.push(`error: ${error}`));
  page.on("console", (message) => message.type() === "error" && wrong.push(`console: ${message.text()}`));
  page.on("dialog", (dialog) => wrong.push(`dialog: ${dialog.message()}`));
  // Chromium loads its own date picker icon from a data URL. One from the page would violate the policy.
  page.on("request", (request) => !request.url().startsWith("data:") && new URL(request.url()).origin !== origin && wrong.push(`request: ${request.url()}`));
  return wrong;
}

/** Waits until an element contains a text. */
export async function seen(page, selector, text) {
  const has = (selector, text) => [...document.querySelectorAll(selector)].some((found) => found.textContent.includes(text));
  try {
    await page.waitForFunction(has, {}, selector, text);
  } catch {
    const there = await page.$$eval(selector, (found) => found.map((one) => one.textContent));
    assert.fail(`no ${JSON.stringify(text)} in ${selector}: ${JSON.stringify(there)}`);
  }
}

/** From now on the page hears the node's state as `change`, a function of one expression, leaves it. */
export const hear = (page, change) => page.evaluate(`window.changeState = ${change}`);

/** An alert as nodes send it. */
export const alert = (fields) => ({
  kind: "degraded", severity: "warning", labels: {}, summary: fields.key, description: "", next_step: "", since_ms: Date.now(), until_ms: null,
  who: null, reason: null, expired: 0, affected: 0, acknowledgment: null, silence: null, ...fields,
});

/** Waits until the page shows the node's own headline, and returns it. */
export async function headline(page) {
  const told = await page.waitForFunction(async () => {
    const { headline } = await (await fetch("api/alerts")).json();
    return document.querySelector("#headline").textContent === headline.text && headline.text;
  }, { polling: 300 });
  return told.jsonValue();
}

const ROWS = "#rows a[data-instance]";

/** The ids of the instances on the screen. */
export const shown = (page) => page.$$eval(ROWS, (links) => links.map((link) => JSON.parse(link.dataset.instance)[1]));

/** Waits until the list shows exactly these instances, in this order. */
export async function listed(page, ids) {
  const is = (ids, rows) => JSON.stringify([...document.querySelectorAll(rows)].map((link) => JSON.parse(link.dataset.instance)[1])) === ids;
  try {
    await page.waitForFunction(is, {}, JSON.stringify(ids), ROWS);
  } catch {
    assert.deepEqual(await shown(page), ids);
  }
}

/** Opens an instance of the list. */
export async function openInstance(page, id) {
  const found = await page.evaluateHandle((id, rows) => [...document.querySelectorAll(rows)].find((link) => JSON.parse(link.dataset.instance)[1] === id), id, ROWS);
  await found.evaluate((link) => link.click());
}

/** Expands the info and silenced alerts of the overview. They stay expanded until the page is reloaded. */
export async function showInfo(page) {
  const toggle = await page.waitForSelector("#show-info:not([hidden])");
  await toggle.evaluate((button) => button.getAttribute("aria-expanded") === "true" || button.click());
}

/** Scrolls an element clear of the sticky bars, and clicks it once it has stopped moving. */
export async function scrollAndClick(page, selector) {
  await page.$eval(selector, (element) => element.scrollIntoView({ block: "center" }));
  await page.locator(selector).click();
}

/** Goes to a view by its address. */
export const go = (page, hash) => page.evaluate((hash) => { location.hash = hash; }, hash);

/** Checks the page with axe-core, which finds what people with disabilities would stumble over. */
export async function accessible(page) {
  await page.evaluate(AXE);
  const found = await page.evaluate(async () => {
    // What is still fading in has too little contrast.
    await Promise.allSettled(document.getAnimations().map(({ finished }) => finished));
    const { violations } = await globalThis.axe.run(document);
    return violations.flatMap(({ id, nodes }) => nodes.slice(0, 3).map((node) => `${id}: ${node.html.slice(0, 200)}`));
  });
  assert.deepEqual(found, []);
}

export const picture = (page, name) => page.screenshot({ path: `${process.env.PICTURES}/${name}.png` });

/** Checks and photographs the page at both widths and in both themes. */
export async function reviewLayouts(page, name) {
  const original = page.viewport();
  for (const [size, { width, height }] of [["desktop", DESKTOP], ["phone", PHONE]]) {
    await page.setViewport({ ...original, width, height });
    for (const theme of ["dark", "light"]) {
      await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: theme }]);
      await accessible(page);
      await fits(page);
      await picture(page, `${name}-${size}-${theme}`);
    }
  }
  await page.setViewport(original);
}

/** Checks that no part of the page is wider than the screen. */
export async function fits(page) {
  const [wide, screen] = await page.evaluate(() => [document.documentElement.scrollWidth, window.innerWidth]);
  assert.ok(wide <= screen, `${wide} px on a screen of ${screen}`);
}
