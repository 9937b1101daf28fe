// The first screen names what is wrong and why, within seconds, on a desktop and on a phone.

import assert from "node:assert/strict";
import { PHONE, accessible, browse, given, picture, seen, showInfo } from "./browse.js";

const DESKTOP = { width: 1440, height: 900 };
/** From the first request until the words are on the screen. */
const LIMIT_MS = 3000;
/** Another process may take the processor away: then the time is not the page's. */
const TRIES = 3;

/** Whether one alert shows all words once it is expanded, and is on the screen without scrolling. */
const isOnScreen = (words) =>
  [...document.querySelectorAll("#alerts li")].some((line) => {
    if (!words.every((word) => line.textContent.includes(word))) return false;
    line.querySelector(".disclosure[aria-expanded=false]")?.click();
    const { bottom, height } = line.getBoundingClientRect();
    return height > 0 && bottom <= innerHeight && words.every((word) => line.innerText.replace(/\s+/g, " ").includes(word));
  });

async function timed(page, url, words, isInfo) {
  await page.goto("about:blank");
  const begin = performance.now();
  await page.goto(url, { waitUntil: "domcontentloaded" });
  try {
    if (isInfo) await showInfo(page);
    await page.waitForFunction(isOnScreen, { polling: 50 }, words);
  } catch {
    assert.fail(`no line with ${words}: ${await page.$eval("#now", (part) => part.innerText)}`);
  }
  return performance.now() - begin;
}

/** Checks what the page asks when somebody presses the button of an alert. */
async function question(page, button, text) {
  await page.evaluate((button) => [...document.querySelectorAll("#alerts button")].find(({ textContent, hidden }) => textContent === button && !hidden).click(), button);
  await seen(page, "#confirm-text", text);
}

for (const [name, viewport] of [["desktop", DESKTOP], ["phone", PHONE]]) {
  await browse(
    async (page) => {
      for (const { situation, url, words, isInfo, notice = "", asks } of given.situations) {
        const times = [];
        while (times.length < TRIES && !(Math.min(...times) <= LIMIT_MS)) times.push(await timed(page, url, words, isInfo));
        assert.ok(Math.min(...times) <= LIMIT_MS, `${situation}, ${name}: ${times} ms`);
        await seen(page, "#notices", notice);
        await accessible(page);
        await picture(page, `${name}-${situation.replaceAll(" ", "-")}`);
        if (asks) await question(page, ...asks);
      }
    },
    // Each situation has a cluster of its own.
    { url: given.situations[0].url, viewport, expected: ["request: "] },
  );
}
