// While the provider is down, issued tokens and sessions stay valid, even across a restart, and passwords work.

import assert from "node:assert/strict";
import { PASSWORD_LINK, follow, openPage, signIn, waitForText } from "./browser.js";
import { ADMIN, eventually, params, runScenario } from "./deployment.js";

await runScenario({ clientId: "public" }, async (deployment) => {
  const { url, provider } = deployment;
  const isAlertFiring = async () => (await deployment.get(ADMIN, "api/alerts")).alerts.some(({ kind }) => kind === "identity_provider_unreachable");
  const token = `Bearer ${await provider.accessToken()}`;
  const unusedToken = `Bearer ${await provider.accessToken()}`;
  assert.equal(await deployment.register(token, "ORDERS", "orders-1"), 204);
  const page = await openPage(url);
  await signIn(page, "alice");
  assert.equal(await isAlertFiring(), false);

  provider.listener.stop();
  assert.equal(await deployment.renew(token, "ORDERS", "orders-1"), 200);
  await deployment.restartNode(0);
  assert.equal(await deployment.renew(unusedToken, "ORDERS", "orders-1"), 200);
  await page.reload();
  await waitForText(page, "#viewer", "alice");

  const withPassword = await openPage(`${url}#cluster`);
  await withPassword.authenticate({ username: "admin", password: params.password });
  await follow(withPassword, PASSWORD_LINK);
  await waitForText(withPassword, "#viewer", "admin");
  assert.equal(withPassword.url(), `${url}#cluster`);

  await eventually(async () => assert.ok(await isAlertFiring()));
  assert.equal(await deployment.renew(token, "ORDERS", "orders-1"), 200);
  await provider.listener.start();
  await eventually(async () => assert.ok(!(await isAlertFiring())));
  await signIn(await openPage(url), "alice");
});
