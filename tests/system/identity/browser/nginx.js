// Sign-in, a watch, a long poll and a drain through an nginx that terminates TLS, with its default buffers.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { openPage, signIn, waitForText } from "./browser.js";
import { ADMIN, eventually, params, runScenario } from "./deployment.js";
import { directory, shell, startServer, writeFile } from "./processes.js";

function startProxy() {
  const { host, port, cert, key } = params.proxy;
  const config = `daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
    http {
      access_log off;
      ${["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${name};`).join(" ")}
      upstream registry { ${params.nodes.map(({ addr }) => `server ${addr};`).join(" ")} }
      server {
        listen ${host}:${port} ssl;
        ssl_certificate ${writeFile("proxy.pem", cert)};
        ssl_certificate_key ${writeFile("proxy.key", key)};
        location / { proxy_pass http://registry; proxy_set_header Host $http_host; }
      }
    }`;
  startServer("nginx", ["-p", directory, "-c", writeFile("nginx.conf", config)]);
}

await runScenario({ isTls: true, clientId: "public", nameClaim: "email", startProxy }, async (deployment) => {
  const { url } = deployment;
  const page = await openPage(url);
  await signIn(page);
  await waitForText(page, "#connection", "live");

  const watch = await fetch(`${url}api/watch`, { headers: { Authorization: ADMIN, Accept: "text/event-stream" }, signal: AbortSignal.timeout(20_000) });
  assert.equal(await deployment.register(ADMIN, "ORDERS", "orders-1"), 204);
  let events = "";
  for await (const chunk of watch.body) {
    events += Buffer.from(chunk);
    if (events.includes("orders-1")) break;
  }
  assert.match(events, /orders-1/);

  const fetchDelta = (headers) => fetch(`${url}eureka/hold-20s/apps/delta`, { headers: { Authorization: ADMIN, "User-Agent": "curl/8", ...headers } });
  const etag = await eventually(async () => {
    const delta = await fetchDelta();
    assert.match(await delta.text(), /orders-1/);
    return delta.headers.get("etag");
  });
  const longPoll = fetchDelta({ "If-None-Match": etag });
  await sleep(1000);
  assert.equal(await deployment.register(ADMIN, "ORDERS", "orders-2"), 204);
  assert.match(await (await longPoll).text(), /orders-2/);

  // The command gives up on a stream that is silent for less than this settle time.
  const urls = url.replace("://", `://admin:${encodeURIComponent(params.password)}@`);
  shell(`${params.binary} drain ORDERS orders-1 --settle 25s --urls '${urls}' --ca-file ${params.caFile}`);
});
