// Plays a day in a realistic fleet, ending in an incident. Checks and photographs each view at both sizes and in both themes.

import { setTimeout as sleep } from "node:timers/promises";
import { PHONE, accessible, browse, fits, go, picture, seen } from "./browse.js";
import { LONG_LEASE, setMinutesAgo } from "./clock.js";
import { request, start } from "./registry.js";

const FLEET = [
  ["API-GATEWAY", 12, "5.2.1"], ["AUTH-SERVICE", 6, "3.14.0"], ["BILLING", 6, "2.8.4"], ["CART", 9, "7.1.0"], ["CATALOG", 12, "11.0.3"],
  ["CHECKOUT", 9, "4.17.2"], ["CONFIG-SERVER", 3, "1.6.0"], ["CUSTOMERS", 6, "6.3.1"], ["FRAUD-DETECTION", 3, "0.42.0"], ["IMAGES", 6, "2.2.9"],
  ["INVENTORY", 6, "8.0.5"], ["LOYALTY", 3, "1.12.0"], ["NOTIFICATIONS", 6, "3.5.2"], ["ORDERS", 12, "9.4.0"], ["PAYMENTS", 9, "12.1.7"],
  ["PRICING", 6, "5.9.0"], ["RECOMMENDATIONS", 9, "2.31.0"], ["RETURNS", 3, "1.4.3"], ["REVIEWS", 3, "4.0.1"], ["SEARCH", 15, "6.7.2"],
  ["SHIPPING", 6, "3.3.9"], ["TAX", 3, "2.0.6"], ["WAREHOUSE", 6, "7.7.1"], ["WEB-FRONTEND", 18, "24.51.0"],
];
const VIEWS = [
  ["overview", "#", "#deployments li"],
  ["application", "#app=CHECKOUT", "main:has(.plot .healthy) #rows tr"],
  ["deployments", "#app=CHECKOUT&tab=events", "#application-latest .deployment"],
  ["alerts", "#alerts", "#resolved-alerts[aria-busy=false]"],
  ["events", "#changes", "#changes-lines tbody tr"],
  ["cluster", "#cluster", "#tiles .tile"],
];

const running = new Map(FLEET.map(([app]) => [app, []]));
const launched = new Map();

async function launch(app, version, status = "UP") {
  const number = launched.get(app) ?? 0;
  launched.set(app, number + 1);
  const id = `${app.toLowerCase()}-${number}`;
  const metadata = { version, zone: `eu-west-1${"abc"[number % 3]}` };
  const instance = await start(app, id, { status, metadata, fields: { ...LONG_LEASE, vipAddress: app.toLowerCase() } });
  running.get(app).push(instance);
  return instance;
}

async function waitForAlertEvent(app, action) {
  while (!(await request("GET", `api/changes?app=${app}&kind=alert`)).changes.some((event) => event.action === action)) await sleep(500);
}

/** Replaces instances three at a time, two minutes apart. */
async function rollOut(app, version, batches, minutesAgo) {
  for (let batch = 0; batch < batches; batch += 1) {
    setMinutesAgo(minutesAgo - 2 * batch);
    const added = [await launch(app, version, "STARTING"), await launch(app, version, "STARTING"), await launch(app, version, "STARTING")];
    setMinutesAgo(minutesAgo - 2 * batch - 1);
    for (const instance of added) await instance.report("UP");
    for (const instance of running.get(app).splice(0, 3)) await instance.stop();
  }
}

async function photograph(state) {
  for (const instance of running.get("CHECKOUT")) await instance.renew();
  for (const [size, viewport] of [["desktop", undefined], ["phone", PHONE]]) {
    await browse(async (page) => {
      await seen(page, "#connection", "live");
      for (const [view, hash, ready] of VIEWS) {
        await go(page, hash);
        await page.waitForSelector(ready);
        for (const theme of ["light", "dark"]) {
          await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: theme }]);
          await fits(page);
          if (state === "incident") await accessible(page);
          await picture(page, `${state}-${view}-${size}-${theme}`);
        }
      }
    }, { viewport });
  }
}

await Promise.all(FLEET.map(async ([app, size, version]) => {
  for (let number = 0; number < size; number += 1) await launch(app, version);
}));
await rollOut("CHECKOUT", "4.18.0", 3, 52);
setMinutesAgo(38);
const failed = running.get("CHECKOUT").slice(0, 5);
for (const instance of failed) await instance.report("DOWN");
setMinutesAgo(37);
await waitForAlertEvent("CHECKOUT", "started");
setMinutesAgo(34);
await request("POST", "api/alerts/acknowledge", { key: "application CHECKOUT", who: "maria" });
await rollOut("CHECKOUT", "4.18.1", 3, 28);
setMinutesAgo(22);
await waitForAlertEvent("CHECKOUT", "resolved");
setMinutesAgo(12);
await request("PUT", "eureka/apps/CHECKOUT/checkout-20/status?value=OUT_OF_SERVICE&until=removed&reason=heap+dump");
setMinutesAgo(6);
await request("DELETE", "eureka/apps/CHECKOUT/checkout-20/status");
await rollOut("SEARCH", "6.8.0", 2, 5);
setMinutesAgo(0);
await request("POST", "api/alerts/silence", { key: "all WAREHOUSE", duration: "8h", reason: "database upgrade" });
await photograph("healthy");

await launch("SEARCH", "6.8.0", "STARTING");
await request("PUT", "eureka/apps/PAYMENTS/payments-4/status?value=OUT_OF_SERVICE&until=2h&reason=kernel+patch");
for (const instance of [...running.get("FRAUD-DETECTION"), ...running.get("INVENTORY").slice(0, 2)]) await instance.report("DOWN");
await waitForAlertEvent("INVENTORY", "started");
await photograph("incident");
