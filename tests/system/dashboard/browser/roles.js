// A user with the role read sees what others may do, and a write that is sent anyway is refused. Changes have their names.

import assert from "node:assert/strict";
import { browse, given, go, openInstance, seen, showInfo } from "./browse.js";
import { confirm, pressOnAlert } from "./registry.js";

const as = (username) => ({ credentials: { username, password: given.password }, expected: ["status of 403"] });

await browse(async (page) => {
  await seen(page, "#viewer", "writer");
  await go(page, "#instances");
  await seen(page, "#matched", "1 instance");
  const status = await page.evaluate(async () => {
    const answer = await fetch("/eureka/apps/ROLES/i-1/status?value=OUT_OF_SERVICE&reason=ticket+4711", { method: "PUT" });
    return answer.status;
  });
  assert.equal(status, 200);
  await openInstance(page, "i-1");
  await seen(page, "#detail .standing", "set by writer");
  const tools = await page.$$eval("#detail a[href*='.internal/']", (links) => links.map((link) => link.href));
  assert.deepEqual(tools, ["https://metrics.internal/?app=ROLES", "https://logs.internal/?q=ROLES+i-1"]);
  await go(page, "#app=ROLES");
  await seen(page, "#application-links", "Metrics");
  assert.equal(await page.$$eval("#application-links a", (links) => links.length), 1);
  await go(page, "#");
  await showInfo(page);
  await seen(page, "#alerts li", "ROLES is out of service 1 OUT_OF_SERVICE.");
  await seen(page, "#alerts li", "by writer: “ticket 4711”");
  await seen(page, "#latest li", "ROLES: taken out of service by writer · i-1 “ticket 4711”");
  assert.deepEqual(await page.$$eval("#alerts li:first-child .note a", (links) => links.map((link) => link.textContent)), ["Metrics", "Preceding events"]);
  // The node knows who it is.
  await pressOnAlert(page, "ROLES is out of service", "Silence");
  await page.type("#confirm-reason", "maintenance");
  await confirm(page);
  await seen(page, "#alerts li", "by writer: “maintenance”");
  assert.equal(await page.$eval("#sign-out", (link) => link.href), `${given.url}api/dashboard/sign-out?from=writer`);
}, as("writer"));

await browse(async (page) => {
  await seen(page, "#viewer", "reader, read-only");
  await showInfo(page);
  await seen(page, "#alerts li", "by writer: “maintenance”");
  assert.ok(await page.$("#alerts .alert-actions [disabled][title='Requires the write role.']"));
  assert.equal(await page.$("#alerts button:enabled:not(.close, .disclosure)"), null);
  await go(page, "#alerts");
  await seen(page, "#silence-rows", "maintenance");
  assert.deepEqual(await page.$$eval("#silences button", (all) => all.map(({ disabled, title }) => disabled && title)), Array(2).fill("Requires the write role."));
  await go(page, "#instances");
  await seen(page, "#matched", "1 instance");
  await openInstance(page, "i-1");
  await seen(page, "#detail dd", "host.local");
  const buttons = await page.$$eval(".actions button", (all) => all.map((button) => [button.disabled, button.title]));
  assert.deepEqual(buttons, Array(4).fill([true, "Requires the write role."]));
  const status = await page.evaluate(async () => {
    const answer = await fetch("/eureka/apps/ROLES/i-1/status", { method: "DELETE" });
    return answer.status;
  });
  assert.equal(status, 403);
}, as("reader"));
