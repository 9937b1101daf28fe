// Each action does what it says, and each page says what happened.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { browse, fits, given, go, listed, openInstance, picture, reviewLayouts, seen } from "./browse.js";
import { alertButton, authenticateAs, confirm, pressOnAlert, request, start, startMany } from "./registry.js";

const press = async (page, place, text) => {
  const find = (place, text) => [...document.querySelectorAll(`${place} button`)].find((button) => button.textContent === text);
  await (await page.waitForFunction(find, {}, place, text)).evaluate((button) => button.click());
};
const textOf = (page, selector) => page.$eval(selector, (element) => element.textContent);
const reasons = async () => (await request("GET", "api/alerts")).silences.map(({ reason }) => reason);
const silence = (key, duration, reason) => request("POST", "api/alerts/silence", { key, duration, reason });
const drain = (app, id) => request("PUT", `eureka/apps/${app}/${id}/status?value=OUT_OF_SERVICE&wait=readers&settle=0s`);
const version = (name) => ({ metadata: { version: name } });

const scenarios = {
  async silences(page) {
    const cart = await startMany("CART", ["cart-1", "cart-2", "cart-3"]);
    await cart[0].report("DOWN");
    await go(page, "#alerts");
    await pressOnAlert(page, "CART has 2 of 3", "Silence");
    await page.type("#confirm-reason", "one is down");
    await confirm(page);
    for (const instance of cart) await instance.report("STARTING");
    await seen(page, "#firing-summary", "1 critical");

    await page.evaluate(() => localStorage.setItem("own-name", JSON.stringify(["Ann"])));
    await page.reload();
    await (await alertButton(page, "CART has no", "Acknowledge")).click({ count: 2 });
    await alertButton(page, "CART has no", "Unacknowledge");
    const { changes } = await request("GET", "api/changes?kind=alert_action");
    assert.equal(changes.filter(({ action }) => action === "acknowledged").length, 1);

    await silence("application CART", "1h", "outage");
    await silence("all CART", "7d", "maintenance");
    await silence("all CART", "15m", "colleague");
    await pressOnAlert(page, "“outage”", "Unsilence");
    await seen(page, "#firing-alerts .silence", "with all alerts of CART");
    assert.deepEqual(await reasons(), ["maintenance", "colleague", "one is down"]);
    await seen(page, "#silence-rows", "CART: availability alert (up to info)");
    await reviewLayouts(page, "silences");
    await page.click("#silence-rows tr:nth-child(2) button");
    await page.waitForFunction(() => !document.querySelector("#silence-rows").textContent.includes("colleague"));
    assert.deepEqual(await reasons(), ["maintenance", "one is down"]);
  },

  async actions(page) {
    const [drained, down, leaving] = await startMany("ORDERS", ["drained", "down", "leaving", "last"]);
    await start("CART", "cart-1");
    await down.report("DOWN");
    await drain("ORDERS", "drained");
    await go(page, "#app=ORDERS");
    await seen(page, "#rows a", "drained");
    await openInstance(page, "drained");
    await seen(page, "#detail .standing", "until it registers again (drain finished)");
    await reviewLayouts(page, "drained");
    await press(page, "#detail", "Take out of service");
    await confirm(page);
    await seen(page, "#detail .standing", "until an operator removes it");
    await drained.report("UP");
    assert.equal((await request("GET", "api/instances/ORDERS/drained")).status, "OUT_OF_SERVICE");
    await page.keyboard.press("Escape");

    const select = (id) => page.$eval(`#rows a[data-instance*="${id}"]`, (link) => link.closest("tr").querySelector("input").click());
    await select("down");
    await press(page, "#selection", "Return to service");
    await confirm(page);
    await seen(page, "#progress", "down has no override, but is DOWN.");

    await select("leaving");
    await select("last");
    await leaving.stop();
    await seen(page, "#selection", "1 selected");
    await press(page, "#selection", "Deregister");
    await seen(page, "#confirm-text", "A client that is still running registers again");
    await page.click("#confirm-yes");
    await seen(page, "#confirm [role=alert]", "Type ORDERS to confirm.");
    await page.keyboard.type("orders");
    await confirm(page);
    await listed(page, ["down", "drained"]);

    await select("down");
    await go(page, "#app=CART");
    await page.waitForSelector("#selection[hidden]");
    await go(page, `#instance=${JSON.stringify(["ORDERS", "last"])}`);
    await seen(page, "#detail .notice", ": deregistered.");
    assert.doesNotMatch(await textOf(page, "#detail"), /never existed/);
  },

  async pages(page) {
    await start("CART", "cart-1", { fields: { ipAddr: "127.0.0.1", port: { $: 35699, "@enabled": "true" } } });
    const old = await startMany("ORDERS", [1, 2, 3, 4, 5].map((number) => `old-${number}`), version("1.0"));
    await go(page, "#q=127.0.0.1:35699");
    await listed(page, ["cart-1"]);
    await go(page, "#app=CART");
    await seen(page, "#status option", "Up (1)");

    await go(page, "#changes&app=ord&id=OLD");
    await seen(page, "#changes-lines", "and 2 more");
    await page.click("#changes-lines a[href='#']");
    await page.waitForFunction(() => document.querySelectorAll("#changes-lines a[data-instance]").length === 5);
    await go(page, "#changes&since=2000000&until=1000000");
    await seen(page, "#changes-error", "From must be earlier than To.");

    const first = await start("ORDERS", "new-1", version("2.0"));
    await old[0].report("DOWN");
    await old[0].stop();
    await go(page, "#app=ORDERS&tab=events");
    await seen(page, "#application-latest .deployment", "deploying 1.0 → 2.0, 1 of 5");
    assert.doesNotMatch(await textOf(page, "#application-latest tbody"), /Down/);
    await first.report("DOWN");
    const { now_ms: halfway } = await request("GET", "api/changes");
    await sleep(100);
    await first.report("UP");
    await start("ORDERS", "new-2", version("2.0"));
    for (const instance of old.slice(1)) await instance.stop();
    await go(page, "#app=ORDERS&tab=events");
    await seen(page, "#application-latest .deployment", "deployed 1.0 → 2.0, 2 of 2");
    await seen(page, "#application-latest tbody", "Up → Downnew-1");
    await reviewLayouts(page, "deployed");
    await page.setViewport({ width: 320, height: 700 });
    await picture(page, "narrow");
    await fits(page);
    await go(page, "#app=ORDERS");
    await listed(page, ["new-1", "new-2"]);
    await fits(page);
    await go(page, `#changes&until=${halfway}`);
    await seen(page, "#changes-lines .deployment", "deploying 1.0 → 2.0, 0 of 5");
  },

  async quorum(page) {
    await start("ORDERS", "orders-1");
    await sleep(3000);
    await go(page, "#app=ORDERS");
    const others = given.nodes.slice(1);
    for (const { pid } of others) process.kill(pid, "SIGSTOP");
    try {
      await seen(page, "#health", "Quorum lost");
      await sleep(6000);
      await picture(page, "quorum-timeline");
      const [line, plot] = await page.$eval(".plot .outline", (path) => [path, path.ownerSVGElement].map((part) => part.getBoundingClientRect().toJSON()));
      assert.ok(line.right < plot.right - plot.width / 5, JSON.stringify([line, plot]));
    } finally {
      for (const { pid } of others) process.kill(pid, "SIGCONT");
    }
    await go(page, "#alerts");
    await seen(page, "#resolved-alerts", "Quorum restored after");
  },

  async passwords(page) {
    authenticateAs("writer");
    await start("ORDERS", "orders-1");
    // The browser answers the prompt with the same password.
    await Promise.all([page.waitForNavigation(), page.click("#sign-out")]);
    await seen(page, "#viewer", "writer");
    await go(page, "#alerts");
    await page.waitForSelector("#new-silence:enabled");
    writeFileSync(given.authFile, readFileSync(given.authFile, "utf8").replaceAll(/password_hash = ".*"/g, () => `password_hash = "${given.otherHash}"`));
    await seen(page, "#notices", "Authentication failed.");
    await page.waitForSelector("#new-silence:disabled");
  },
};

const credentials = given.authFile ? { username: "writer", password: given.password } : undefined;
await browse(async (page) => {
  await seen(page, "#connection", "live");
  await scenarios[given.scenario](page);
}, { credentials, expected: ["status of 401", "status of 404", "ERR_INVALID_AUTH_CREDENTIALS"] });
