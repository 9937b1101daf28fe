// Runs a scenario against the provider, a round-robin load balancer and the nodes. See mod.rs for the protocol.

import assert from "node:assert/strict";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import http from "node:http";
import { createInterface } from "node:readline";
import { pipeline } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { Listener } from "./listener.js";
import { AUDIENCE, CLIENT_SECRET, TestProvider } from "./provider.js";

export const params = JSON.parse(process.env.PARAMS);
export const ADMIN = `Basic ${btoa(`admin:${params.password}`)}`;

/** Covers the nodes' key refresh interval of 60 s on a slow machine. */
const POLL_TIMEOUT_MS = 180_000;
const POLL_INTERVAL_MS = 250;

// stdout carries commands, but the provider prints notices there.
console.info = console.error;
const replies = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

export async function command(line) {
  console.log(line);
  await replies.next();
}

/** Retries `check` until it does not throw. */
export async function eventually(check) {
  for (const deadline = Date.now() + POLL_TIMEOUT_MS; ; await sleep(POLL_INTERVAL_MS)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

class Deployment {
  /** The path and node of each request through the load balancer. */
  proxied = [];
  #backends = [...params.nodes];

  constructor(isTls) {
    this.proxy = new Listener(params.proxy, isTls, (request, response) => this.#forward(request, response));
    this.url = `${this.proxy.origin}${params.basePath}/`;
    this.provider = new TestProvider(params.provider, isTls, `${this.url}api/dashboard/callback`);
  }

  #forward(request, response) {
    // Browsers request this at unpredictable times, which would disturb the rotation.
    if (request.url === "/favicon.ico") return void response.writeHead(204).end();
    const { addr } = this.#backends[this.proxied.length % this.#backends.length];
    this.proxied.push({ path: request.url, addr });
    const options = { method: request.method, path: request.url, headers: request.headers, agent: false };
    const upstream = http.request(`http://${addr}`, options, (reply) => {
      // A navigation cancels the page's requests, and `pipeline` throws if the browser has already disconnected.
      if (response.destroyed) return void reply.destroy();
      response.writeHead(reply.statusCode, reply.rawHeaders);
      pipeline(reply, response, () => {});
    });
    upstream.on("error", () => response.destroy());
    request.pipe(upstream);
  }

  restartNode(index) {
    return command(`restart ${index}`);
  }

  killNode(index) {
    this.#backends = this.#backends.filter((node) => node !== params.nodes[index]);
    return command(`kill ${index}`);
  }

  request(authorization, method, path, body) {
    const headers = { Authorization: authorization, Accept: "application/json", "Content-Type": "application/json" };
    return fetch(this.url + path, { method, headers, body: JSON.stringify(body) });
  }

  async get(authorization, path) {
    const response = await this.request(authorization, "GET", path);
    assert.equal(response.status, 200, `${path}: ${response.headers.get("x-registry-auth-error")}`);
    return response.json();
  }

  /** Returns the response status. */
  async register(authorization, app, id) {
    const instance = {
      app, instanceId: id, hostName: id, ipAddr: "10.0.0.1", status: "UP", vipAddress: app.toLowerCase(),
      port: { $: 8080, "@enabled": "true" }, leaseInfo: { durationInSecs: 900 },
      dataCenterInfo: { "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", name: "MyOwn" },
    };
    return (await this.request(authorization, "POST", `eureka/apps/${app}`, { instance })).status;
  }

  /** Returns the response status. */
  async renew(authorization, app, id) {
    return (await this.request(authorization, "PUT", `eureka/apps/${app}/${id}`)).status;
  }

  /** The logs of all nodes. */
  log() {
    return params.nodes.map(({ log }) => readFileSync(log, "utf8")).join("");
  }

  /** Waits until the audit log has this action, and returns the names that it is attributed to. */
  auditedNames(action) {
    return eventually(() => {
      const records = this.log().split("\n").filter((line) => line.includes('"rs_registry::audit"')).map((line) => JSON.parse(line));
      const names = records.filter(({ what, outcome }) => what === action && outcome === "done").map(({ who }) => who);
      assert.notDeepEqual(names, []);
      return [...new Set(names)];
    });
  }
}

function writeAuthFile({ url, provider }, { isTls, clientId, nameClaim, anonymousRole, sessionLifetime }) {
  const secretFile = `${params.authFile}.secret`;
  writeFileSync(secretFile, `${CLIENT_SECRET}\n`);
  const settings = {
    url: provider.url,
    audience: AUDIENCE,
    name_claim: nameClaim,
    client_id: clientId,
    session_lifetime: sessionLifetime,
    client_secret_file: clientId === "confidential" ? secretFile : undefined,
    ca_file: isTls ? params.caFile : undefined,
    // The nodes cannot know that the load balancer terminates TLS.
    dashboard_url: isTls && clientId ? url : undefined,
  };
  const lines = Object.entries(settings).filter(([, value]) => value !== undefined).map(([key, value]) => `${key} = ${JSON.stringify(value)}`);
  const grant = (claim, value) => `[[issuer.grant]]\nclaim = "${claim}"\nvalue = "${value}"\nrole = "write"\napplications = ["ORDERS"]`;
  if (anonymousRole) writeFileSync(params.authFile, `anonymous = "${anonymousRole}"\n${readFileSync(params.authFile, "utf8")}`);
  appendFileSync(params.authFile, ["[[issuer]]", ...lines, grant("groups", "shop-*"), grant("realm_access.roles", "registrar"), ""].join("\n"));
}

/** Starts everything, runs the scenario and exits. With `isTls`, the provider and the load balancer use HTTPS. */
export async function runScenario(options, scenario) {
  const deployment = new Deployment(options.isTls);
  writeAuthFile(deployment, options);
  await deployment.provider.listener.start();
  await (options.startProxy ? options.startProxy() : deployment.proxy.start());
  await command("start");
  // Readiness does not depend on the provider, so a node may not have its keys yet.
  const token = `Bearer ${await deployment.provider.accessToken()}`;
  for (const { addr } of params.nodes) {
    await eventually(async () => {
      const response = await fetch(`http://${addr}/api/whoami`, { headers: { Authorization: token } });
      assert.doesNotMatch(response.headers.get("x-registry-auth-error") ?? "", /^unavailable/);
    });
  }
  await scenario(deployment);
  assert.doesNotMatch(deployment.log(), /eyJ[\w-]+\.eyJ|s1\.eyJ|s3cret/, "a node logged a credential");
  process.exit(0);
}
