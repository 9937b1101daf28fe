// A service authenticates with access tokens from the client credentials grant while the provider rotates its key.

import assert from "node:assert/strict";
import { eventually, runScenario } from "./deployment.js";

await runScenario({ isTls: true }, async (deployment) => {
  const { provider } = deployment;
  const newToken = async (audience) => `Bearer ${await provider.accessToken(audience)}`;
  const renew = (token) => deployment.renew(token, "ORDERS", "orders-1");

  const first = await newToken();
  assert.equal(await deployment.register(first, "ORDERS", "orders-1"), 204);
  assert.equal(await renew(first), 200);
  assert.equal(await deployment.register(first, "BILLING", "billing-1"), 403);
  assert.deepEqual(await deployment.auditedNames("register"), ["orders"]);
  const { name, source, issuer } = await deployment.get(first, "api/whoami");
  assert.deepEqual({ name, source, issuer }, { name: "orders", source: "jwt", issuer: provider.url });

  const wrongAudience = await deployment.request(await newToken("other-service"), "GET", "api/whoami");
  assert.equal(wrongAudience.status, 401);
  assert.match(wrongAudience.headers.get("x-registry-auth-error"), /^rejected; .*audience/);

  provider.rotateKey();
  const second = await newToken();
  const rotatedAt = Date.now();
  await eventually(async () => assert.equal(await renew(second), 200));
  assert.ok(Date.now() - rotatedAt < 40_000, "an unknown key ID did not trigger a refresh");
  assert.equal(await renew(first), 200);

  // The node has cached this token as valid.
  provider.retirePreviousKeys();
  await eventually(async () => assert.equal(await renew(first), 401));
  assert.equal(await renew(second), 200);

  const [startedAt, fetchesBefore] = [Date.now(), provider.keyFetches];
  for (let attempt = 0; attempt < 20; attempt += 1) assert.notEqual(await renew(first), 200);
  assert.ok(provider.keyFetches - fetchesBefore <= 1 + (Date.now() - startedAt) / 10_000, "key refreshes are not rate-limited");
});
