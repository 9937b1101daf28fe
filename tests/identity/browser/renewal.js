// A session ends with its ID token. The open dashboard renews it without user input and stays on the same view.

import assert from "node:assert/strict";
import { ALICE, PASSWORD_LINK, openPage, sessionCookies, signIn, waitForText, whoami } from "./browser.js";
import { eventually, runScenario } from "./deployment.js";

await runScenario({ clientId: "public", nameClaim: "email" }, async ({ url, provider }) => {
  provider.idTokenSecs = 20;
  const page = await openPage(url);
  await signIn(page);
  provider.idTokenSecs = 3600;
  const [expiring] = await sessionCookies(page);
  const { expires_ms: firstExpiry } = await whoami(page);
  await page.evaluate(() => (location.hash = "#cluster"));

  await eventually(async () => assert.ok((await whoami(page)).expires_ms > firstExpiry));
  await waitForText(page, "#viewer", ALICE);
  await waitForText(page, "#connection", "live");
  assert.equal(page.url(), `${url}#cluster`);
  assert.deepEqual([provider.logins, provider.authorizations.length], [1, 2]);

  const response = await fetch(`${url}api/whoami`, { headers: { Cookie: `${expiring.name}=${expiring.value}` } });
  assert.equal(response.status, 401);
  assert.match(response.headers.get("x-registry-auth-error"), /expired/);

  // If a renewal fails, opening the dashboard again offers the password instead of redirecting again.
  const stranded = await openPage("about:blank");
  await stranded.browserContext().setCookie(expiring);
  await stranded.goto(url);
  await stranded.waitForSelector("#login");
  await stranded.goto(url);
  await stranded.waitForSelector(PASSWORD_LINK);
  assert.equal(provider.authorizations.length, 3);
});
