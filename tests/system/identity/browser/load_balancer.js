// A confidential client behind a load balancer that terminates TLS and sends each request to the next node.

import assert from "node:assert/strict";
import { ALICE, PROVIDER_LINK, follow, openPage, sessionCookies, signIn, waitForText, whoami } from "./browser.js";
import { ADMIN, eventually, params, runScenario } from "./deployment.js";

async function takeOutOfService(page) {
  await page.locator("#rows a[data-instance]").click();
  await page.locator("#detail .actions button::-p-text(Take out of service)").click();
  await page.locator("#confirm-reason").fill("maintenance");
  await page.locator("#confirm-yes").click();
}

await runScenario({ isTls: true, clientId: "confidential", nameClaim: "email" }, async (deployment) => {
  const { url, provider } = deployment;
  for (const id of ["orders-1", "orders-2"]) assert.equal(await deployment.register(ADMIN, "ORDERS", id), 204);

  const link = `${url}#q=orders-1`;
  const page = await openPage(link);
  await signIn(page);
  assert.equal(page.url(), link);
  const callback = deployment.proxied.findIndex(({ path }) => path.includes("/callback"));
  const start = deployment.proxied.findIndex(({ path }) => path.includes("issuer="));
  assert.notEqual(deployment.proxied[start].addr, deployment.proxied[callback].addr);
  const { source, issuer, role, applications } = await whoami(page);
  assert.deepEqual({ source, issuer, role, applications }, { source: "session", issuer: provider.url, role: "write", applications: ["ORDERS"] });

  const [session] = await sessionCookies(page);
  assert.deepEqual([session.httpOnly, session.secure, session.sameSite], [true, true, "Lax"]);
  assert.ok(`${params.basePath}/`.startsWith(session.path), session.path);
  assert.equal(await page.evaluate(() => document.cookie), "");

  await takeOutOfService(page);
  assert.deepEqual(await deployment.auditedNames("set_status"), [ALICE]);
  await eventually(async () => {
    const { changes } = await deployment.get(ADMIN, "api/changes");
    assert.deepEqual(changes.filter(({ reason }) => reason === "maintenance").map(({ who }) => who), [ALICE]);
  });

  // The instance panel covers the link.
  await page.goto(url);
  await waitForText(page, "#viewer", ALICE);
  await follow(page, "#sign-out");
  assert.deepEqual(await sessionCookies(page), []);
  // The provider's session is still valid, so an automatic renewal would undo the sign-out.
  await page.goto(url);
  await page.waitForSelector(PROVIDER_LINK);

  // A sign-in that starts at a node's own address continues at `dashboard_url`.
  const direct = await openPage(`http://localhost:${params.nodes[0].addr.split(":")[1]}/#cluster`);
  await signIn(direct);
  assert.equal(direct.url(), `${url}#cluster`);

  await deployment.killNode(1);
  await deployment.killNode(2);
  const withoutQuorum = await openPage(url);
  await signIn(withoutQuorum);
  await waitForText(withoutQuorum, "body", "Quorum lost");

  const [first, second] = provider.authorizations;
  assert.equal(first.code_challenge_method, "S256");
  for (const name of ["state", "nonce", "code_challenge"]) assert.notEqual(first[name], second[name], name);
});
