// The headline, its severity and the counts beside it while applications deploy, crash and scale.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { accessible, browse, given, go, listed, picture, seen, showInfo } from "./browse.js";
import { EXPIRED, RENEWAL_INTERVAL_SECS, confirm, crashAll, expectHeadline, pressOnAlert, start, startMany, stopAll } from "./registry.js";

const HEALTHY = "All instances healthy";
const NO_ALERTS = "#now:has(#alerts:empty):has(#show-info[hidden])";
const STAYS_QUIET = { never: ["critical", "warning"] };
const STAYS_CRITICAL = { never: ["warning", "info", "ok"] };

const SCENARIOS = {
  async failedRelease(page) {
    const old = await startMany("ORDERS", ["v1-a", "v1-b"]);
    await expectHeadline(page, "ok", HEALTHY, { Up: 4 });
    const replacements = await startMany("ORDERS", ["v2-a", "v2-b"], { status: "STARTING" });
    await expectHeadline(page, "info", "4 of 6 instances healthy", { Starting: 2, Up: 4 }, STAYS_QUIET);
    await stopAll(old);
    await expectHeadline(page, "critical", "ORDERS has no healthy instances", { Starting: 2, Up: 2 });
    await seen(page, "#alerts .next-step", "If a release caused this, roll it back.");
    await crashAll(replacements);
    await expectHeadline(page, "critical", "ORDERS has no instances", { Up: 2 }, STAYS_CRITICAL);
    await seen(page, "#applications-rows tr:first-child", "ORDERS0/");
    assert.equal(await page.title(), "⚠ ORDERS has no instances – rs-registry");
    await accessible(page);
    await picture(page, "failed-release");
    await page.waitForFunction(async () => (await (await fetch("api/changes?app=ORDERS&kind=alert")).json()).changes.length > 0, { polling: 500 });
    const rollback = await start("ORDERS", "v1-c", { renews: false });
    await seen(page, "#counts", "Awaiting heartbeat 1");
    await go(page, `#app=ORDERS&instance=${JSON.stringify(["ORDERS", "v1-c"])}`);
    for (const part of ["#rows .status", "#detail .standing"]) await seen(page, part, "Awaiting heartbeat");
    await go(page, "#");
    await rollback.renew();
    await expectHeadline(page, "ok", HEALTHY, { Up: 3 });
  },

  async rollingDeployment(page) {
    const old = await startMany("ORDERS", ["v1-a", "v1-b"]);
    await expectHeadline(page, "ok", HEALTHY, { Up: 4 });
    // Instances that start within one renewal interval do not replace each other.
    await sleep(RENEWAL_INTERVAL_SECS * 1000);
    for (const [index, instance] of old.entries()) {
      await start("ORDERS", `v2-${index}`);
      await instance.crash();
      await expectHeadline(page, "ok", HEALTHY, { [EXPIRED]: index + 1, Up: 4 }, { never: ["critical"] });
    }
    await showInfo(page);
    await seen(page, "#alerts li[data-severity=info]", "ORDERS lost 2 instances without deregistration");
    await seen(page, "#applications-rows tr", "ORDERS2/2");
    assert.equal(await page.title(), "rs-registry");
  },

  async crashLoop(page) {
    await (await start("ORDERS", "pod-0")).crash();
    await expectHeadline(page, "critical", "ORDERS has no instances", { [EXPIRED]: 1, Up: 2 });
    // Instances that were never UP do not count as expired.
    for (const restart of [1, 2]) {
      const pod = await start("ORDERS", `pod-${restart}`, { status: "STARTING" });
      await expectHeadline(page, "critical", "ORDERS has no healthy instances", { [EXPIRED]: 1, Starting: 1, Up: 2 }, STAYS_CRITICAL);
      await pod.crash();
      await expectHeadline(page, "critical", "ORDERS has no instances", { [EXPIRED]: 1, Up: 2 }, STAYS_CRITICAL);
    }
  },

  async nightlyJob(page) {
    for (const night of ["monday", "tuesday"]) {
      const job = await start("REPORT", night, { status: "STARTING" });
      await expectHeadline(page, "info", "2 of 3 instances healthy", { Starting: 1, Up: 2 }, STAYS_QUIET);
      await job.report("UP");
      await expectHeadline(page, "ok", HEALTHY, { Up: 3 }, STAYS_QUIET);
      await job.stop();
      await expectHeadline(page, "info", `${HEALTHY}; 1 application without instances`, { Up: 2 }, STAYS_QUIET);
    }
    // A declared job leaves nothing behind, even if it is killed.
    const declared = await start("REPORT", "wednesday", { metadata: { "min-instances": "0" } });
    await expectHeadline(page, "ok", HEALTHY, { Up: 3 }, STAYS_QUIET);
    await declared.crash();
    await expectHeadline(page, "ok", HEALTHY, { Up: 2 }, STAYS_QUIET);
    await page.waitForSelector(NO_ALERTS);
  },

  async autoscaling(page) {
    const added = await startMany("CART", ["cart-3", "cart-4", "cart-5", "cart-6", "cart-7"], { status: "STARTING" });
    await expectHeadline(page, "info", "2 of 7 instances healthy", { Starting: 5, Up: 2 }, STAYS_QUIET);
    await Promise.all(added.map((instance) => instance.report("UP")));
    await expectHeadline(page, "ok", HEALTHY, { Up: 7 }, STAYS_QUIET);
    await added.pop().crash();
    await expectHeadline(page, "info", "6 of 7 instances healthy", { [EXPIRED]: 1, Up: 6 }, STAYS_QUIET);
    added.push(await start("CART", "cart-8"));
    await expectHeadline(page, "ok", HEALTHY, { [EXPIRED]: 1, Up: 7 }, STAYS_QUIET);
    await stopAll(added);
    await expectHeadline(page, "ok", HEALTHY, { [EXPIRED]: 1, Up: 2 }, STAYS_QUIET);
    await seen(page, "#applications-rows tr", "CART2/2");
  },

  async retiredZone(page) {
    const inZone = async (zone) => [
      ...await startMany("CART", [`cart-${zone}`], { metadata: { zone } }),
      ...await startMany("ORDERS", [`orders-${zone}1`, `orders-${zone}2`], { metadata: { zone } }),
    ];
    const [, deregistered, killed] = [await inZone("a"), await inZone("b"), await inZone("c")];
    await expectHeadline(page, "ok", HEALTHY, { Up: 11 });
    await stopAll(deregistered);
    await expectHeadline(page, "ok", HEALTHY, { Up: 8 }, STAYS_QUIET);
    // Without deregistration, it cannot be told from an outage.
    await crashAll(killed);
    await expectHeadline(page, "critical", "Zone c is down", { [EXPIRED]: 3, Up: 5 });
    await pressOnAlert(page, "Zone c is down", "Silence");
    await page.type("#confirm-reason", "retired");
    await confirm(page);
    await expectHeadline(page, "info", "5 of 8 instances healthy", { [EXPIRED]: 3, Up: 5 });
  },

  async minInstances(page) {
    const [first, ...others] = await startMany("ORDERS", ["a", "b", "c"], { metadata: { "min-instances": "3" } });
    await expectHeadline(page, "ok", HEALTHY, { Up: 5 });
    await first.report("DOWN");
    await expectHeadline(page, "warning", "ORDERS has 2 of 3 required instances healthy", { Down: 1, Up: 4 });
    await first.stop();
    await page.waitForFunction(() => !document.querySelector("#counts").textContent.includes("Down"));
    await seen(page, "#applications-rows tr:first-child", "ORDERS2/3");
    await stopAll(others);
    await expectHeadline(page, "critical", "ORDERS has no instances", { Up: 2 });
    await seen(page, "#applications-rows tr:first-child", "ORDERS0/3");
    await pressOnAlert(page, "ORDERS has no instances", "Clear alert");
    await confirm(page);
    await expectHeadline(page, "ok", HEALTHY, { Up: 2 });
    await page.waitForFunction(() => !document.querySelector("#applications-rows").textContent.includes("ORDERS"));
  },

  async lane(page) {
    const laptop = await start("CART", "laptop", { status: "DOWN", lane: "anna" });
    await seen(page, "#lane-instances", "1 instance in lanes not shown");
    await expectHeadline(page, "ok", HEALTHY, { Up: 2 }, STAYS_QUIET);
    assert.deepEqual(await page.$$eval("#applications-rows th", (cells) => cells.map((cell) => cell.textContent)), ["CART"]);

    await go(page, "#instances");
    await listed(page, ["cart-1", "cart-2"]);
    await seen(page, "#status option", "Down (0)");
    await page.click("#select-all");
    await seen(page, "#selection", "2 selected");
    await seen(page, "#lanes-toggle:not([hidden])", "Include lanes (1)");
    await page.click("#include-lanes");
    await listed(page, ["cart-1", "cart-2", "laptop"]);
    await page.reload();
    await listed(page, ["cart-1", "cart-2", "laptop"]);

    await go(page, "#app=CART");
    await seen(page, "#lanes-part:not([hidden])", "anna of CART: 0 of 1 UP");
    await accessible(page);
    await picture(page, "lanes");
    await page.click("#lanes a");
    await listed(page, ["laptop"]);

    await go(page, "#");
    await laptop.crash();
    await page.waitForSelector("#lane-instances[hidden]");
    await expectHeadline(page, "ok", HEALTHY, { Up: 2 }, STAYS_QUIET);
    await page.waitForSelector(NO_ALERTS);
  },
};

await startMany("CART", ["cart-1", "cart-2"]);
await browse(async (page) => {
  await seen(page, "#connection", "live");
  await expectHeadline(page, "ok", HEALTHY, { Up: 2 });
  await SCENARIOS[given.scenario](page);
});
