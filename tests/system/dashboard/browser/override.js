// Takes an instance out of service, puts it back and drains it, with the keyboard alone.

import assert from "node:assert/strict";
import { accessible, browse, go, listed, picture, seen } from "./browse.js";

const ORDER = "orders-2.shop.internal:8080";
const focused = (page) => page.evaluate(() => document.activeElement.textContent);

async function tabTo(page, text) {
  for (let steps = 0; steps < 60; steps += 1) {
    if ((await focused(page)) === text) return;
    await page.keyboard.press("Tab");
  }
  assert.fail(`the tabulator never comes to ${text}; it is at ${await focused(page)}`);
}

async function press(page, ...keys) {
  for (const key of keys) await page.keyboard.press(key);
}

async function returnFromBar(page, result) {
  await page.focus("#progress > :last-child button");
  await press(page, "Enter");
  await tabTo(page, "Return to service");
  await press(page, "Enter");
  await seen(page, "#progress", result);
  await page.waitForSelector("#confirm:not([open])");
}

await browse(async (page) => {
  await seen(page, "#connection", "live");
  await press(page, "/");
  await page.keyboard.type("orders-2");
  await listed(page, [ORDER]);
  await press(page, "ArrowDown", "Enter");
  await seen(page, "#detail .actions", "Take out of service");

  await tabTo(page, "Take out of service");
  await press(page, "Enter");
  await seen(page, "#confirm-text", `${ORDER} of ORDERS`);
  await seen(page, "#confirm .rest", "ORDERS keeps 5 of 6 healthy in 3 zones");
  await accessible(page);
  assert.equal(await focused(page), "Cancel");
  await press(page, "Escape");
  await page.waitForSelector("#confirm:not([open])");
  assert.equal(await focused(page), "Take out of service");

  await press(page, "Enter");
  await page.type("#confirm-reason", "ticket 4711");
  await seen(page, "#confirm pre", "--reason 'ticket 4711'");
  await picture(page, "confirm");
  await press(page, "Enter");
  await seen(page, "#detail .standing", "Out of service set by an override");
  await seen(page, "#detail .standing", "“ticket 4711”");
  await seen(page, "#detail .history", "Up → Out of service, override Out of service “ticket 4711”");
  await seen(page, "#rows .status", "Out of service");
  await picture(page, "out-of-service");

  await tabTo(page, "Return to service");
  await press(page, "Enter");
  await tabTo(page, "Return to service");
  await press(page, "Enter");
  await seen(page, "#detail .history", "Out of service → Up, override removed");
  await press(page, "Escape");
  await seen(page, "#rows .status", "Up");

  // Two at once, and back.
  await go(page, "#app=BILLING");
  await seen(page, "#matched", "3 of 18");
  await press(page, "j", "x", "j", "x");
  await seen(page, "#selection", "BILLING keeps 1 of 3 healthy, none in eu-west-1b and eu-west-1c");
  await press(page, "o");
  await tabTo(page, "Take out of service");
  await press(page, "Enter");
  await seen(page, "#progress", "2 are out of service.");
  await page.waitForSelector("#confirm:not([open])");
  await returnFromBar(page, "2 are back in service.");

  // A drain shows its progress. The last one that is up needs its name.
  await go(page, "#app=INVENTORY");
  await seen(page, "#matched", "2 of 18");
  await page.waitForFunction(() => document.querySelectorAll("#rows .status")[1]?.textContent === "Up");
  await press(page, "j", "j", "d");
  await seen(page, "#confirm .failed", "INVENTORY will have no healthy instances.");
  await tabTo(page, "Drain");
  await press(page, "Enter");
  await seen(page, "#confirm [role=alert]", "Type INVENTORY to confirm.");
  await page.keyboard.type("inventory");
  await press(page, "Enter");
  await seen(page, "#progress", "for client-side caches");
  await picture(page, "drain");
  await returnFromBar(page, "inventory-1.shop.internal:8080 is back in service.");

  // Without the override the instance has the status of its client, which is not UP.
  const sick = ["INVENTORY", "inventory-2.shop.internal:8080"];
  await page.evaluate((path) => fetch(`eureka/apps/${path}/status?value=OUT_OF_SERVICE`, { method: "PUT" }), sick.join("/"));
  await go(page, `#instance=${JSON.stringify(sick)}`);
  await seen(page, "#detail .standing", "Out of service set by an override");
  // Its client registers again, and has the last word.
  await page.evaluate(async ([app, id]) => {
    const found = await fetch(`eureka/apps/${app}/${id}`, { headers: { Accept: "application/json" } });
    const { instance } = await found.json();
    const body = JSON.stringify({ instance: { ...instance, status: "DOWN" } });
    await fetch(`eureka/apps/${app}`, { method: "POST", headers: { "Content-Type": "application/json" }, body });
  }, sick);
  await seen(page, "#detail .standing", "Down reported by the client");
  await seen(page, "#detail .standing", "Out of service is set by an override");
  await tabTo(page, "Return to service");
  await press(page, "Enter");
  await seen(page, "#confirm-text", "reverts to the status that its client last registered with");
  await tabTo(page, "Return to service");
  await press(page, "Enter");
  await seen(page, "#detail .history", "override removed");
});
