// Sign-in attempts that must fail, and return addresses that must be ignored.

import assert from "node:assert/strict";
import { ALICE, PROVIDER_LINK, follow, openPage, sessionCookies, signIn, submitLogin, waitForText } from "./browser.js";
import { ADMIN, runScenario } from "./deployment.js";

async function assertRejected(page, response, explanation) {
  assert.ok(response.status() >= 400 && response.status() < 500, `status ${response.status()}`);
  assert.match(await page.evaluate(() => document.body.innerText), explanation);
  assert.deepEqual(await sessionCookies(page), []);
}

/** Signs in as alice after changing one parameter of the authorization request. */
async function signInWithChanged(page, provider, name, value) {
  await follow(page, PROVIDER_LINK);
  await page.goto(`${provider.url}/auth?${new URLSearchParams({ ...provider.authorizations.at(-1), [name]: value })}`);
  return submitLogin(page, "alice");
}

async function saveScreenshots(page, name) {
  for (const [variant, width, scheme] of [["light", 1000, "light"], ["dark", 1000, "dark"], ["phone", 390, "light"]]) {
    await page.setViewport({ width, height: 600 });
    await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: scheme }]);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} overflows at ${width} px`);
    await page.screenshot({ path: `${name}-${variant}.png` });
  }
}

await runScenario({ clientId: "public", nameClaim: "email" }, async (deployment) => {
  const { url, provider } = deployment;

  let page = await openPage(url);
  await saveScreenshots(page, "sign-in");
  await follow(page, PROVIDER_LINK);
  await assertRejected(page, await submitLogin(page, ""), /access_denied/);
  await page.goto(url);
  await follow(page, PROVIDER_LINK);
  await assertRejected(page, await submitLogin(page, "bob"), /grant/);
  await waitForText(page, "body", "bob@example.org");
  await saveScreenshots(page, "no-grant");

  for (const [name, explanation] of [["state", /another browser/], ["nonce", /does not belong to this sign-in/], ["code_challenge", /invalid_grant/]]) {
    page = await openPage(url);
    await assertRejected(page, await signInWithChanged(page, provider, name, "x".repeat(43)), explanation);
  }

  // A callback is valid only in the browser that started the sign-in.
  const { path: callback } = deployment.proxied.findLast(({ path }) => path.includes("/callback"));
  page = await openPage("about:blank");
  await assertRejected(page, await page.goto(new URL(callback, url).href), /another browser/);

  const markup = new URLSearchParams({ error: "<b id=injected>", error_description: "<b id=injected>", state: "x" });
  await page.goto(`${url}api/dashboard/callback?${markup}`);
  assert.equal(await page.$("#injected"), null);

  await page.goto(url);
  const startUrl = new URL(await page.$eval(PROVIDER_LINK, (link) => link.href));
  await signIn(page);
  const otherSite = new URL(provider.url).host;
  for (const target of [provider.url, `//${otherSite}/`, `/\\${otherSite}/`, "../../../outside", "/outside", "%2e%2e/outside", "#a\r\nRefresh: 0"]) {
    startUrl.searchParams.set("to", target);
    await page.goto(startUrl.href);
    await waitForText(page, "#viewer", ALICE);
    assert.equal(page.url().split("#")[0], url, target);
  }

  // The session cookie does not authorize a write from another site.
  assert.equal(await deployment.register(ADMIN, "ORDERS", "orders-1"), 204);
  const [{ name, value }] = await sessionCookies(page);
  const deregister = (headers) => fetch(`${url}eureka/apps/ORDERS/orders-1`, { method: "DELETE", headers: { Cookie: `${name}=${value}`, ...headers } });
  assert.equal((await deregister({ Origin: provider.url, "Sec-Fetch-Site": "same-site" })).status, 403);
  assert.equal((await deregister({ Origin: new URL(url).origin, "Sec-Fetch-Site": "same-origin" })).status, 200);

  // Neither an ID token nor a session is an access token, and an ID token is not a session.
  assert.match(provider.lastIdToken, /^eyJ/);
  for (const token of [provider.lastIdToken, value]) assert.equal((await deployment.request(`Bearer ${token}`, "GET", "api/whoami")).status, 401);
  assert.equal((await fetch(`${url}api/whoami`, { headers: { Cookie: `${name}=${provider.lastIdToken}` } })).status, 401);
});
