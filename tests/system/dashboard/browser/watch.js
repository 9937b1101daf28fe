// A page that follows changes by the lines of the manual, also while its node is restarted.

import { browse, given } from "./browse.js";

const known = (page, wanted) =>
  page.waitForFunction((wanted) => JSON.stringify([...window.instances.keys()].filter((key) => /^(ORDERS|RESTART)/.test(key)).sort()) === wanted, {}, JSON.stringify(wanted));

const order = (number) => `ORDERS/orders-${number}.shop.internal:8080`;

/** Sends a request until it succeeds: the node may be away. */
const send = (page, method, path, body) =>
  page.evaluate(async (method, path, body) => {
    for (;;) {
      const answer = await fetch(path, { method, body, headers: { "Content-Type": "application/json" } }).catch(() => null);
      if (answer?.ok) return;
      await new Promise((later) => setTimeout(later, 100));
    }
  }, method, path, body);

await browse(
  async (page) => {
    await page.evaluate(`${given.lines}\nwindow.instances = instances;`);
    const orders = [1, 2, 3, 4, 5, 6].map(order);
    await known(page, orders);
    await send(page, "PUT", `eureka/apps/${order(1)}/status?value=OUT_OF_SERVICE`);
    await known(page, orders.slice(1));

    const instance = {
      app: "RESTART", instanceId: "i", hostName: "h", ipAddr: "10.0.0.1", status: "UP", leaseInfo: { durationInSecs: 600 },
      dataCenterInfo: { "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", name: "MyOwn" },
    };
    await page.evaluate(() => {
      window.losses = 0;
      events.addEventListener("error", () => { window.losses += 1; });
    });
    await send(page, "POST", "eureka/apps/RESTART", JSON.stringify({ instance }));
    await page.waitForFunction(() => window.losses > 0);
    await send(page, "DELETE", `eureka/apps/${order(2)}`);
    await known(page, [...orders.slice(2), "RESTART/i"]);
    await send(page, "DELETE", `eureka/apps/${order(3)}`);
    await known(page, [...orders.slice(3), "RESTART/i"]);
  },
  { expected: ["ERR_", "status of 503"] },
);
