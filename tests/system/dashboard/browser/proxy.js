// The dashboard behind a proxy that serves the registry below a path, which the node does not know.

import assert from "node:assert/strict";
import { createServer, request as send } from "node:http";
import { Transform } from "node:stream";
import { browse, given, listed, openInstance, seen } from "./browse.js";

const PREFIX = "/registry";
const node = new URL(given.url);
const elsewhere = [];
/** Whether the node seems to have been replaced by a newer one. */
let isNewer = false;

const newer = () => new Transform({
  transform: (part, _, pass) => pass(null, `${part}`.replace(/"version":"[^"]+"/g, '"version":"99.0.0"')),
});

const proxy = createServer((request, answer) => {
  if (!/^\/registry(?=[/?]|$)/.test(request.url)) {
    elsewhere.push(request.url);
    answer.writeHead(404).end();
    return;
  }
  const path = request.url.slice(PREFIX.length);
  const options = { host: node.hostname, port: node.port, method: request.method, headers: request.headers };
  const passedOn = send({ ...options, path: path.startsWith("/") ? path : `/${path}` }, (answered) => {
    answer.writeHead(answered.statusCode, answered.headers);
    if (isNewer && path.endsWith("/events")) answered.pipe(newer()).pipe(answer);
    else answered.pipe(answer);
  });
  passedOn.on("error", () => answer.destroy());
  answer.on("close", () => passedOn.destroy());
  request.pipe(passedOn);
});
await new Promise((ready) => proxy.listen(0, "127.0.0.1", ready));
const origin = `http://127.0.0.1:${proxy.address().port}`;

try {
  for (const address of [`${PREFIX}/`, `${PREFIX}`, `${PREFIX}?from=mail#app=ORDERS`]) {
    await browse(
      async (page) => {
        await seen(page, "#connection", "live");
        if (address.includes("ORDERS")) await seen(page, "#matched", "6 of 18");
        await page.type("#search", "orders-3");
        await listed(page, ["orders-3.shop.internal:8080"]);
        assert.equal(await page.evaluate(() => location.pathname), `${PREFIX}/`);
        await openInstance(page, "orders-3.shop.internal:8080");
        await seen(page, "#detail .actions", "Take out of service");
        await page.click("#detail .actions button");
        await page.click("#confirm-yes");
        await seen(page, "#detail .standing", "Out of service set by an override");
        await page.evaluate(() => fetch("eureka/apps/ORDERS/orders-3.shop.internal:8080/status?value=UP", { method: "DELETE" }));
        if (!address.includes("ORDERS")) return;
        assert.ok(await page.$("#other-version[hidden]"));
        isNewer = true;
        await page.evaluate(() => window.dispatchEvent(new PageTransitionEvent("pageshow", { persisted: true })));
        await seen(page, "#other-version:not([hidden])", "This node now runs version 99.0.0.");
      },
      // Chromium requests the first files before the page has added the slash to its address.
      { url: `${origin}${address}`, expected: address.endsWith("/") ? [] : ["status of 404"] },
    );
    const isEarly = (path) => !address.endsWith("/") && path.startsWith("/dashboard/");
    assert.deepEqual(elsewhere.splice(0).filter((path) => !isEarly(path)), []);
  }
} finally {
  proxy.close();
  proxy.closeAllConnections();
}
