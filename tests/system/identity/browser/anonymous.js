// With anonymous read access, the dashboard opens without a sign-in and offers one.

import assert from "node:assert/strict";
import { ALICE, follow, openPage, signIn, waitForText, whoami } from "./browser.js";
import { eventually, runScenario } from "./deployment.js";

await runScenario({ clientId: "public", nameClaim: "email", anonymousRole: "read", sessionLifetime: "20s" }, async ({ url }) => {
  const page = await openPage(url);
  await waitForText(page, "#sign-out", "Sign in");
  await page.evaluate(() => (location.hash = "#cluster"));
  await follow(page, "#sign-out");
  await signIn(page);
  assert.equal(page.url(), `${url}#cluster`);

  // An expired session is renewed instead of falling back to anonymous access.
  const { expires_ms: firstExpiry } = await whoami(page);
  await eventually(async () => assert.ok((await whoami(page)).expires_ms > firstExpiry));
  await waitForText(page, "#viewer", ALICE);

  await follow(page, "#sign-out");
  await page.goto(url);
  await waitForText(page, "#viewer", "read-only");
});
