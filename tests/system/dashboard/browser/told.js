// The page says what its node tells, and judges nothing itself. The node's state is changed on its way, as no test can bring a node
// into each of these states.

import assert from "node:assert/strict";
import { PHONE, accessible, alert, browse, fits, go, hear, picture, seen } from "./browse.js";

const HOUR_MS = 3_600_000;
const LONG = "z".repeat(120);
const ZONES = ["a", "b", "c", "d", "e", "f", "g", "h"].map((letter) => `northamerica-northeast1-${letter}`);

const click = (page, place, text) =>
  page.evaluate((place, text) => [...document.querySelectorAll(`${place} button`)].find((button) => button.textContent === text).click(), place, text);

/** The visible buttons and links of the line with this summary. */
const offers = (page, subject) =>
  page.$$eval("#alerts li", (lines, subject) => {
    const line = lines.find((one) => one.querySelector(".summary").textContent === subject);
    return [...line.querySelectorAll("button, .note a")].filter(({ hidden }) => !hidden).map(({ textContent }) => textContent);
  }, subject);

/** Has the node send these alerts, with a headline. */
function tell(page, text, ...alerts) {
  const health = { headline: { severity: "critical", text }, counts: { critical: 1, warning: alerts.length - 1, info: 0 }, alerts: alerts.map(alert) };
  return hear(page, `(state) => Object.assign(state.health, ${JSON.stringify(health)})`);
}

async function anAlertOffersWhatHelps(page, sent) {
  await tell(page, "The node's own words",
    { key: "vault", kind: "outage", severity: "critical", summary: "VAULT has no instances", since_ms: Date.now() - HOUR_MS, labels: { application: "VAULT" }, expired: 3 },
    { key: "zone", kind: "zone_outage", summary: "Zone z is down", labels: { zone: "z" }, expired: 3 },
    { key: "back", kind: "zone_out_of_service", summary: "Zone y is out of service", labels: { zone: "y" }, affected: 90, acknowledgment: { who: "Bob", since_ms: Date.now() } });
  await seen(page, "#headline", "The node's own words");
  assert.deepEqual(await offers(page, "VAULT has no instances"), ["Acknowledge", "Silence", "Clear alert", "Details", "×", "Preceding events"]);
  // No instance is left to take out of service.
  assert.deepEqual(await offers(page, "Zone z is down"), ["Acknowledge", "Silence", "Details", "×", "Preceding events"]);
  assert.deepEqual(await offers(page, "Zone y is out of service"), ["Unacknowledge", "Silence", "Return to service", "Details", "×", "Preceding events"]);
  await seen(page, "#alerts li", "Acknowledged by Bob at");
  assert.equal(await page.$eval("#alerts li:nth-child(2) a", (link) => link.hash), "#changes&zone=z");
  await accessible(page);
  await picture(page, "alerts");

  // It asks for the name once.
  await click(page, "#alerts", "Acknowledge");
  await page.type("#confirm input", "Ann");
  await page.keyboard.press("Enter");
  await page.waitForSelector("#confirm:not([open])");
  await click(page, "#alerts li:nth-child(2)", "Acknowledge");
  await click(page, "#alerts", "Unacknowledge");
  await click(page, "#alerts", "Clear alert");
  await seen(page, "#confirm-text", "VAULT. The cluster forgets its 3 expired instances");
  await page.click("#confirm-yes");
  await page.waitForSelector("#confirm:not([open])");
  assert.deepEqual(sent, [
    ["POST", "/api/alerts/acknowledge", { key: "vault", who: "Ann" }],
    ["POST", "/api/alerts/acknowledge", { key: "zone", who: "Ann" }],
    ["POST", "/api/alerts/unacknowledge", { key: "back" }],
    ["DELETE", "/api/applications/VAULT/gone", null],
  ]);

  await click(page, "#alerts", "×");
  await seen(page, "#headline", "Zone z is down");
}

/** A node that takes no part shows old contents, and does not speak for the others. */
async function oldContentsSaySo(page) {
  const other = (notReady) => ({ peer_addr: "n:1", http_addr: "127.0.0.1:1", reached: true, standing: { not_ready: notReady } });
  const summary = { quorum_lost: false, unavailable: { 1: "node_not_ready" }, fault_tolerance: null };
  const changed = { not_ready: "its disk is full", cluster_summary: summary };
  const cluster = { leader_id: null, last_contact_ms: HOUR_MS, voters: [1, 2, 3] };
  await hear(page, `(state) => {
    Object.assign(state, ${JSON.stringify(changed)});
    Object.assign(state.cluster, ${JSON.stringify(cluster)});
    Object.assign(state.cluster.nodes, ${JSON.stringify({ 2: other(null), 3: other(null) })});
  }`);
  await seen(page, "#notices", "Showing data as of ");
  await seen(page, "#notices", " Try node 2, node 3.");
  await seen(page, "#connection", "stale");
  await seen(page, "#health", "This node is not ready");
  assert.deepEqual(await page.$$eval("#dots i", (dots) => dots.map((dot) => dot.dataset.state)), ["bad", "unknown", "unknown"]);
  assert.ok(!(await page.$eval("body", (body) => body.innerText)).includes("Quorum lost"));
  assert.match(await page.$eval("#applications", (part) => getComputedStyle(part).filter), /grayscale/);
  await accessible(page);
  await picture(page, "old-contents");
  await hear(page, "null");
  await seen(page, "#connection", "live");
  assert.equal(await page.$eval("#notices", (notices) => notices.textContent), "");
}

/** A leader that has lost its quorum writes nothing, so the logs of its dead peers still match its own. */
async function deadNodeIsNotUpToDate(page) {
  for (const [leader, answers, log] of [[1, true, "up to date"], [null, false, "unknown"], [1, true, "up to date"], [1, false, "unknown"]]) {
    await hear(page, `({ cluster }) => {
      cluster.leader_id = ${leader};
      cluster.nodes[2] = { peer_addr: "n:1", matched_index: cluster.last_log_index, answers: ${answers}, answered_ms_ago: 0 };
    }`);
    await page.waitForFunction((log) => document.querySelector("#nodes tr:nth-child(2) [data-label=Log]")?.textContent === log, {}, log);
  }
  await hear(page, "null");
}

async function aWrongClockIsNamed(page) {
  await hear(page, `(state) => { state.now_ms -= ${3 * HOUR_MS}; }`);
  await seen(page, "#other-clock:not([hidden])", "The cluster’s clock is 3 h behind this computer’s.");
  await hear(page, "null");
  await page.waitForSelector("#other-clock[hidden]");
}

/** Logs are in UTC. */
async function timesAreInUtcOnRequest(page) {
  await seen(page, "#about", "Times are in Asia/Tokyo.");
  const time = () => page.$eval("#latest time", (shown) => [shown.textContent, shown.dateTime.slice(11, 16)]);
  const [own, utc] = await time();
  assert.notEqual(own, utc);
  await page.click("#time-zone");
  await seen(page, "#about", "Times are in UTC.");
  await seen(page, "#latest time", utc);
  await page.reload();
  await seen(page, "#about", "Times are in UTC.");
  await page.click("#time-zone");
  await seen(page, "#about", "Times are in Asia/Tokyo.");
}

/** Whatever zones there are, the page is as wide as the screen, and no instance is left out. */
async function anyZonesFit(page) {
  const head = await page.$$eval("#applications-head .z", (cells) => cells.map(({ textContent, title }) => [textContent, title]));
  assert.deepEqual(head.slice(0, 2), [["northam…east1-a", ZONES[0]], ["northam…east1-b", ZONES[1]]]);
  assert.deepEqual([head.length, head.at(-1)], [7, ["Other", "Other zones, or no zone"]]);
  const up = await page.$$eval("#applications-rows tr", (rows) => rows.map((row) => row.querySelector("th").textContent + [...row.querySelectorAll(".z")].map((cell) => cell.textContent).join(" ")));
  assert.ok(up.includes("ORDERS1/1 1/1 1/1 1/1 1/1 0/6 1/3"), `${up}`);
  for (const width of [1440, 1366, 700]) {
    await page.setViewport({ width, height: 900 });
    await fits(page);
  }
}

/** Eight zones, another one with a long name, and in both of the last two nobody is left. */
function withZones(overview) {
  const all = [...ZONES, LONG];
  const of = Object.fromEntries(all.map((zone, place) => [zone, place < 6 ? [1, 1] : place < 8 ? [0, 1] : [0, 6]]));
  const orders = overview.applications.find(({ name }) => name === "ORDERS");
  Object.assign(orders, { total: 14, counts: { ...orders.counts, down: 8 }, zones: of });
  return { ...overview, zones: all, applications: [...overview.applications.filter((one) => one !== orders).map((one) => ({ ...one, zones: {} })), orders] };
}

await browse(async (page) => {
  const sent = [];
  let hasZones = false;
  await page.setRequestInterception(true);
  page.on("request", async (request) => {
    const { pathname } = new URL(request.url());
    if (request.method() !== "GET") {
      sent.push([request.method(), pathname, JSON.parse(request.postData() ?? "null")]);
      return request.respond({ status: 204 });
    }
    if (!hasZones || pathname !== "/api/applications") return request.continue();
    const overview = await (await fetch(request.url())).json();
    return request.respond({ contentType: "application/json", body: JSON.stringify(withZones(overview)) });
  });
  await page.emulateTimezone("Asia/Tokyo");
  await page.reload();
  await seen(page, "#connection", "live");
  await seen(page, "#latest li", "registered");
  await timesAreInUtcOnRequest(page);
  await aWrongClockIsNamed(page);
  await anAlertOffersWhatHelps(page, sent);
  await oldContentsSaySo(page);
  await deadNodeIsNotUpToDate(page);
  hasZones = true;
  await page.reload();
  await seen(page, "#applications-head", "Other");
  await anyZonesFit(page);
  await picture(page, "zones");
  await page.setViewport(PHONE);
  await fits(page);
}, { expected: ["status of 404"] });
