// Runs the manual's Keycloak recipe against a stock realm.

import assert from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { PROVIDER_LINK, follow, openPage, waitForText, whoami } from "./browser.js";
import { command, eventually, params } from "./deployment.js";
import { directory, recipe, shell, startServer, tokenIdentity } from "./processes.js";

const { host, port } = params.provider;
const keycloak = `http://${host}:${port}`;
const registry = `http://${params.nodes[0].addr}${params.basePath}`;
const [createClients, issuer, requestToken] = recipe("Keycloak", { "https://sso.example": keycloak, "https://registry.example": registry });

Object.assign(process.env, { KC_BOOTSTRAP_ADMIN_USERNAME: "admin", KC_BOOTSTRAP_ADMIN_PASSWORD: "admin", KC_OPTS: `-Duser.home=${directory}` });
startServer("kc.sh", ["start-dev", "--db=dev-mem", `--http-host=${host}`, `--http-port=${port}`]);
await eventually(async () => assert.ok((await fetch(`${keycloak}/realms/master`)).ok));
shell(`kcadm.sh config credentials --server ${keycloak} --realm master --user admin --password admin`);
shell("kcadm.sh create realms -s realm=main -s enabled=true");
shell(createClients);
const user = {
  username: "alice", firstName: "Alice", lastName: "Example", email: "alice@example.org", enabled: true,
  groups: ["registry-admins"], credentials: [{ type: "password", value: "wonderland" }],
};
shell(`kcadm.sh create users -r main -b '${JSON.stringify(user)}'`);
appendFileSync(params.authFile, issuer);
await command("start");

shell(requestToken);
assert.deepEqual(await eventually(tokenIdentity), { name: "service-account-orders", role: "write", applications: ["ORDERS"] });

const page = await openPage(`${registry}/`);
await follow(page, PROVIDER_LINK);
await page.type("#username", "alice");
await page.type("#password", "wonderland");
await follow(page, "#kc-login");
await waitForText(page, "#viewer", "alice");
const { role, expires_ms: expiresMs } = await whoami(page);
assert.equal(role, "admin");
assert.ok(expiresMs > Date.now() + 7 * 3_600_000, "the session must outlast the ID token");
process.exit(0);
