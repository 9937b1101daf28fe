// A session has its own lifetime. The open dashboard renews it without user input and stays on the same view.

import assert from "node:assert/strict";
import { ALICE, PASSWORD_LINK, openPage, sessionCookies, signIn, waitForText, whoami } from "./browser.js";
import { eventually, runScenario } from "./deployment.js";

await runScenario({ clientId: "public", nameClaim: "email", sessionLifetime: "30s" }, async ({ url, provider }) => {
  provider.idTokenSecs = 10;
  const startedMs = Date.now();
  const page = await openPage(url);
  await signIn(page);
  const [expiring] = await sessionCookies(page);
  const { expires_ms: firstExpiry } = await whoami(page);
  assert.ok(firstExpiry >= startedMs + 29_000);
  await page.evaluate(() => (location.hash = "#cluster"));

  await eventually(async () => assert.ok((await whoami(page)).expires_ms > firstExpiry));
  await waitForText(page, "#viewer", ALICE);
  await waitForText(page, "#connection", "live");
  assert.equal(page.url(), `${url}#cluster`);
  assert.deepEqual([provider.logins, provider.authorizations.length], [1, 2]);

  const response = await fetch(`${url}api/whoami`, { headers: { Cookie: `${expiring.name}=${expiring.value}` } });
  assert.equal(response.status, 401);
  assert.match(response.headers.get("x-registry-auth-error"), /expired/);

  const signOutUrl = await page.$eval("#sign-out", (link) => link.href);
  await page.close();
  const expired = await openPage("about:blank");
  await expired.browserContext().setCookie(expiring);
  await expired.goto(signOutUrl);
  assert.deepEqual(await sessionCookies(expired), []);

  // If a renewal fails, opening the dashboard again offers the password instead of redirecting again.
  const stranded = await openPage("about:blank");
  await stranded.browserContext().setCookie(expiring);
  await stranded.goto(url);
  await stranded.waitForSelector("#login");
  await stranded.goto(url);
  await stranded.waitForSelector(PASSWORD_LINK);
  assert.equal(provider.authorizations.length, 3);
});
