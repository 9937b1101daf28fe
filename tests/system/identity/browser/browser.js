// Drives Chromium through the sign-in flow.

import assert from "node:assert/strict";
import puppeteer from "puppeteer-core";

export const ALICE = "alice@example.org";
export const PROVIDER_LINK = "a[href*='issuer=']";
export const PASSWORD_LINK = "a[href*='password']";
const TIMEOUT_MS = 60_000;

let browser;

/** Opens a URL in a new profile. Puppeteer closes the browser when the process exits. */
export async function openPage(url) {
  browser ??= await puppeteer.launch({
    executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
    args: ["--no-sandbox", "--disable-dev-shm-usage", "--disable-gpu"],
    // Chromium has no option to add a CA.
    acceptInsecureCerts: true,
    timeout: TIMEOUT_MS,
  });
  const page = await (await browser.createBrowserContext()).newPage();
  page.setDefaultTimeout(TIMEOUT_MS);
  page.on("pageerror", (error) => assert.fail(error));
  page.on("console", (message) => assert.doesNotMatch(message.text(), /Content Security Policy/));
  await page.setViewport({ width: 1440, height: 900 });
  await page.goto(url);
  return page;
}

export async function waitForText(page, selector, text) {
  const hasText = (selector, text) => [...document.querySelectorAll(selector)].some((node) => node.textContent.includes(text));
  try {
    await page.waitForFunction(hasText, { polling: 100 }, selector, text);
  } catch {
    assert.fail(`no "${text}" in ${selector} at ${page.url()}: ${await page.evaluate(() => document.body.innerText)}`);
  }
}

/** Clicks a link and returns the response at the end of its redirects. */
export async function follow(page, selector) {
  await page.waitForSelector(selector, { visible: true });
  const [response] = await Promise.all([page.waitForNavigation(), page.click(selector)]);
  return response;
}

/** Submits the provider's login form and returns the response at the end of the redirects. */
export async function submitLogin(page, name) {
  await page.waitForSelector("#login");
  await page.type("#login", name);
  const [response] = await Promise.all([page.waitForNavigation(), page.focus("#login").then(() => page.keyboard.press("Enter"))]);
  return response;
}

/** Goes from the sign-in page to the dashboard as alice. */
export async function signIn(page, shownName = ALICE) {
  await follow(page, PROVIDER_LINK);
  await submitLogin(page, "alice");
  await waitForText(page, "#viewer", shownName);
}

/** Returns the cookies that hold a session. */
export async function sessionCookies(page) {
  return (await page.browserContext().cookies()).filter(({ value }) => value.includes("s1.eyJ"));
}

/** Fails unless the page shows the dashboard. */
export const whoami = (page) => page.$eval("#viewer", async () => (await fetch("api/whoami")).json());
