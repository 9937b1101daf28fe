// Plays the part of Eureka clients, and checks the headline against the counts beside it.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { given } from "./browse.js";

const TIMEOUT_MS = 75_000;
export const RENEWAL_INTERVAL_SECS = 1;

const headers = { "Content-Type": "application/json" };
let addresses = 0;

export function authenticateAs(name) {
  headers.Authorization = `Basic ${btoa(`${name}:${given.password}`)}`;
}

export async function request(method, path, body) {
  const response = await fetch(given.url + path, { method, headers, body: JSON.stringify(body) });
  const text = await response.text();
  assert.ok(response.ok, `${method} ${path}: ${response.status} ${text}`);
  return text === "" ? null : JSON.parse(text);
}

/** Registers an instance whose lease outlasts the test, unless it crashes. */
export async function start(app, id, { status = "UP", metadata = {}, lane, fields = {}, renews = true } = {}) {
  addresses += 1;
  const path = `eureka/${lane ? `lane-${lane}/` : ""}apps/${app}`;
  const document = {
    app, instanceId: id, hostName: id, ipAddr: `10.1.${Math.floor(addresses / 250)}.${addresses % 250}`, status, metadata,
    port: { $: 8080, "@enabled": "true" }, leaseInfo: { renewalIntervalInSecs: RENEWAL_INTERVAL_SECS, durationInSecs: 600 },
    dataCenterInfo: { "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", name: "MyOwn" },
  };
  const renew = () => request("PUT", `${path}/${id}`);
  // Only a heartbeat proves a recovery, so one follows each registration, as with a real client.
  const update = async (changes) => {
    await request("POST", path, { instance: Object.assign(document, changes) });
    if (renews) await renew();
  };
  await update(fields);
  return {
    report: (status) => update({ status }),
    renew,
    stop: () => request("DELETE", `${path}/${id}`),
    /** Lets the lease expire within 3 s. */
    crash: () => update({ leaseInfo: { renewalIntervalInSecs: RENEWAL_INTERVAL_SECS, durationInSecs: 3 } }),
  };
}

export const startMany = (app, ids, options) => Promise.all(ids.map((id) => start(app, id, options)));
export const stopAll = (instances) => Promise.all(instances.map((instance) => instance.stop()));
export const crashAll = (instances) => Promise.all(instances.map((instance) => instance.crash()));

/** Reads everything in one task, so that no update falls between the parts. */
function readOverview() {
  const headline = document.querySelector("#headline");
  const label = document.querySelector("#headline-severity");
  const probe = document.body.appendChild(document.createElement("span"));
  const color = ["down", "out", "starting", "up"].find((name) => {
    probe.style.color = `var(--${name})`;
    return getComputedStyle(probe).color === getComputedStyle(headline).color;
  });
  probe.remove();
  const counts = [...document.querySelectorAll("#counts a")].map((chip) => [chip.firstChild.textContent, Number(chip.lastChild.textContent)]);
  counts.push(["Up", Number(document.querySelector("#tile-instances .number").textContent)]);
  return { text: headline.textContent, label: label.hidden ? null : label.textContent, color, counts: Object.fromEntries(counts) };
}

const SEVERITIES = {
  critical: { label: "Critical", color: "down" },
  warning: { label: "Warning", color: "out" },
  info: { label: "Info", color: "starting" },
  ok: { label: null, color: "up" },
};
export const EXPIRED = "Expired (last hour)";

function assertAgreement({ text, counts }) {
  const states = Object.entries(counts).filter(([name]) => ![EXPIRED, "Overrides"].includes(name));
  const registered = states.reduce((sum, [, number]) => sum + number, 0);
  const message = `"${text}" beside ${JSON.stringify(counts)}`;
  if (text.startsWith("All instances healthy")) assert.equal(counts.Up, registered, message);
  const ratio = text.match(/^(\d+) of (\d+) instances? healthy/);
  if (!ratio) return;
  const [healthy, total] = ratio.slice(1).map(Number);
  assert.equal(healthy, counts.Up, message);
  // The total includes the expired instances that nothing has replaced.
  assert.ok(total >= registered && total <= registered + (counts[EXPIRED] ?? 0), message);
}

/**
 * Waits for this headline, severity and counts. Every state on the way must have a headline that agrees with its counts, and
 * none of the `never` severities.
 */
export async function expectHeadline(page, severity, text, counts, { never = [] } = {}) {
  const expected = { text, ...SEVERITIES[severity], counts };
  for (const deadline = Date.now() + TIMEOUT_MS; ; await sleep(100)) {
    const shown = await page.evaluate(readOverview);
    assertAgreement(shown);
    assert.ok(!never.some((name) => SEVERITIES[name].color === shown.color), `unexpected severity: ${JSON.stringify(shown)}`);
    try {
      return assert.deepEqual(shown, expected);
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/** Waits for an alert with this text and returns its enabled or disabled button with this label. */
export const alertButton = (page, text, label) =>
  page.waitForFunction((text, label) => {
    const rows = [...document.querySelectorAll(".view:not([hidden]) .alerts li")].filter((row) => row.textContent.includes(text));
    return rows.flatMap((row) => [...row.querySelectorAll("button")]).find((button) => !button.hidden && button.textContent === label);
  }, {}, text, label);

export const pressOnAlert = async (page, text, label) => (await alertButton(page, text, label)).evaluate((button) => button.click());

export async function confirm(page) {
  await page.click("#confirm-yes");
  await page.waitForSelector("#confirm:not([open])");
}
