// Somebody reads, selects and clicks while the registry keeps changing.

import assert from "node:assert/strict";
import { browse, go, openInstance, picture, seen } from "./browse.js";

const ORDER = "eureka/apps/ORDERS/orders-1.shop.internal:8080";

/** Renews a lease until the page has shown some more seconds. */
async function seconds(page, number) {
  for (let second = 0; second < number; second += 1) {
    const before = await page.$eval("#cluster-summary", (summary) => summary.textContent);
    await page.evaluate((path) => fetch(path, { method: "PUT" }), ORDER);
    await page.waitForFunction((before) => document.querySelector("#cluster-summary").textContent !== before, {}, before);
  }
}

async function nothingMovesUnderTheReader(page, link, text) {
  await page.evaluate((link, text) => {
    const focused = document.querySelector(link);
    focused.focus();
    getSelection().selectAllChildren(document.querySelector(text));
    window.read = [];
    const regions = document.querySelectorAll("[role=status], [role=alert], [aria-live]");
    const observer = new MutationObserver((changes) => window.read.push(...changes.map(({ target }) => target.textContent)));
    for (const region of regions) observer.observe(region, { childList: true, characterData: true, subtree: true });
    window.before = { focused, selected: getSelection().toString() };
  }, link, text);
  await seconds(page, 3);
  const after = await page.evaluate(() => ({
    isFocused: document.activeElement === window.before.focused,
    selected: getSelection().toString() === window.before.selected && window.before.selected.length > 0,
    read: window.read,
    slides: [...document.querySelectorAll(".bar, .strip i")].filter((bar) => getComputedStyle(bar).transitionDuration !== "0s").length,
  }));
  assert.deepEqual(after, { isFocused: true, selected: true, read: [], slides: 0 });
}

async function theSheetStaysWhereItIsRead(page) {
  await openInstance(page, "orders-1.shop.internal:8080");
  await seen(page, "#detail dd", "4.1.0");
  assert.equal(await page.evaluate(() => document.activeElement.id), "detail-title");
  const before = await page.evaluate(() => {
    const sheet = document.querySelector("#detail");
    sheet.querySelector("summary").click();
    sheet.querySelector("summary").focus();
    sheet.scrollTop = sheet.scrollHeight;
    return sheet.scrollTop;
  });
  assert.ok(before > 100, `${before}`);
  await page.evaluate((path) => fetch(`${path}/metadata?drain=ticket-4711`, { method: "PUT" }), ORDER);
  await seen(page, "#detail dd", "ticket-4711");
  await seen(page, "#detail .history", "drain: – → ticket-4711");
  await seen(page, "#detail pre", "ticket-4711");
  await picture(page, "steady");
  const after = await page.evaluate(() => [document.querySelector("#detail").scrollTop, document.activeElement.tagName]);
  assert.ok(after[0] >= before && after[1] === "SUMMARY", `${before}: ${after}`);

  // The instance is removed while it is open.
  await page.evaluate((path) => fetch(path, { method: "DELETE" }), ORDER);
  await seen(page, "#detail .notice:not([hidden])", "This instance is not registered");
  await seen(page, "#detail dd", "ticket-4711");
  assert.ok((await page.$eval("#detail", (sheet) => sheet.scrollTop)) > 100);
}

async function aClickInTheSheetLeavesItOpen(page) {
  await openInstance(page, "orders-2.shop.internal:8080");
  await seen(page, "#detail dd", "4.2.0");
  const [sheet, title, standing] = await page.evaluate(() =>
    ["#detail", "#detail-title", "#detail .standing"].map((part) => document.querySelector(part).getBoundingClientRect().toJSON()));
  await page.mouse.click(sheet.left + 4, sheet.top + 200);
  // Somebody selects a text.
  await page.mouse.move(title.left + 20, title.top + 8);
  await page.mouse.down();
  await page.mouse.move(standing.left + 60, standing.top + 8);
  await page.mouse.up();
  // It may end beside the sheet.
  await page.mouse.move(title.left + 20, title.top + 8);
  await page.mouse.down();
  await page.mouse.move(sheet.left - 60, title.top + 8);
  await page.mouse.up();
  assert.ok(await page.$("#detail[open]"));
  await page.mouse.click(sheet.left - 60, title.top + 8);
  await page.waitForSelector("#detail:not([open])");
}

async function whoIsGoneIsNamed(page) {
  await page.keyboard.press("Escape");
  await page.waitForSelector("#detail:not([open])");
  await page.type("#search", "orders-1.");
  await seen(page, "#nothing", "No instances match “orders-1.”.");
  await seen(page, "#nothing", "orders-1.shop.internal:8080 of ORDERS left the registry at ");
}

/** While nothing is committed, a plot has a gap and not the last value. */
async function aPlotHasNoValueWhereNoneIs(page) {
  const parts = await page.evaluate(async () => {
    const plots = await import("./dashboard/pages/plots.js");
    const rates = (commit) => ({ renewals: 1, registrations: 0, reads: 0, expirations: 0, commit_ms: commit });
    plots.begin([2, null, null, 2, 2, ...Array(20).fill(null), 3, 3].map(rates));
    plots.draw();
    return [...document.querySelectorAll("#tiles .line")].map((line) => line.getAttribute("d").match(/M/g).length);
  });
  assert.deepEqual(parts, [1, 1, 1, 1, 2]);
}

/** The text for a lease of 90 s that was renewed 100 s ago. */
async function nothingIsDueThatIsNot(page) {
  const now = 1_000_000;
  const said = (changes) =>
    page.evaluate(async (now, { leader = 1, since = 0, app = null, age = 100, isQuorumLost = false }) => {
      const { leaseState } = await import("./dashboard/shared/lease.js");
      const inForce = app === null ? [] : [{ application: app }];
      const cluster = { leader_id: leader, self_preservation: { in_force: inForce, longest_hold_ms: 600_000 } };
      const lease = { app: "A", renewed_ms: now - age * 1000, effective_duration_ms: 90_000, overdue_after_ms: 60_000 };
      const { kind, text } = leaseState(lease, now, { cluster, cluster_summary: { quorum_lost: isQuorumLost }, leases_run_since_ms: leader && since });
      return `${kind}: ${text}`;
    }, now, changes);
  const time = (ms) => page.evaluate((ms) => new Date(ms).toLocaleTimeString("en-GB"), ms);
  assert.equal(await said({ age: 5 }), ": 5 s of 90 s");
  assert.equal(await said({ age: 70 }), "late: 70 s of 90 s");
  assert.equal(await said({ age: 70, since: now - 9000 }), ": 70 s of 90 s");
  assert.equal(await said({ leader: null, isQuorumLost: true }), "paused: expiry paused: no quorum");
  assert.equal(await said({ leader: null }), "paused: unknown on this node");
  assert.equal(await said({ since: now - 4000 }), `paused: cluster unavailable until ${await time(now - 4000)}`);
  assert.equal(await said({ app: "A" }), `kept: no heartbeat for 100 s, retained until ${await time(now - 10_000 + 600_000)}`);
  assert.equal(await said({ app: "B" }), "silent: no heartbeat for 100 s");
  assert.equal(await said({}), "silent: no heartbeat for 100 s");
}

await browse(async (page) => {
  await seen(page, "#connection", "live");
  await seen(page, "#applications-rows", "ORDERS");
  await nothingIsDueThatIsNot(page);
  await seen(page, "#alerts li", "INVENTORY");
  await nothingMovesUnderTheReader(page, "#applications-rows a", "#alerts .description");
  await go(page, "#cluster");
  await seen(page, "#nodes", "Leader");
  await nothingMovesUnderTheReader(page, "#nodes a", "#nodes td:last-child");
  await aPlotHasNoValueWhereNoneIs(page);
  await go(page, "#instances");
  await seen(page, "#matched", "18 instances");
  await nothingMovesUnderTheReader(page, "#rows a", "#rows [data-column=address]");
  await aClickInTheSheetLeavesItOpen(page);
  await theSheetStaysWhereItIsRead(page);
  await whoIsGoneIsNamed(page);
}, { expected: ["status of 404"] });
