// An OpenID provider with three clients: `public` and `confidential` for the dashboard, and `orders` for a service.

import assert from "node:assert/strict";
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { text } from "node:stream/consumers";
import Provider from "oidc-provider";
import { Listener } from "./listener.js";

export const AUDIENCE = "rs-registry";
/** Contains characters that HTTP Basic client authentication must form-encode. */
export const CLIENT_SECRET = "s3cret+with/odd:characters%21";

/** Entra ID puts up to 200 group IDs into a token. */
const GROUPS = { alice: [...Array.from({ length: 199 }, () => randomUUID()), "shop-orders"], bob: ["staff"] };
const HOUR_SECS = 3600;
/** The provider's built-in page loads a font from the internet. */
const LOGIN_PAGE = '<!doctype html><title>Provider</title><form method="post"><input id="login" name="login"></form>';

function generateKey() {
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  return { ...privateKey.export({ format: "jwk" }), kid: randomUUID(), use: "sig" };
}

export class TestProvider {
  idTokenSecs = HOUR_SECS;
  /** The number of times that a user submitted the login form. */
  logins = 0;
  /** The query of each authorization request. */
  authorizations = [];
  keyFetches = 0;
  lastIdToken;
  #keys = [generateKey()];
  #redirectUri;
  #provider;
  #callback;

  constructor(address, isTls, redirectUri) {
    this.listener = new Listener(address, isTls, (request, response) => this.#handle(request, response));
    this.url = this.listener.origin;
    this.#redirectUri = redirectUri;
    this.#configure();
  }

  /** Signs with a new key from now on, and still publishes the previous ones. */
  rotateKey() {
    this.#keys.unshift(generateKey());
    this.#configure();
  }

  retirePreviousKeys() {
    this.#keys.length = 1;
    this.#configure();
  }

  /** Requests a JWT access token with the client credentials grant. */
  async accessToken(audience = AUDIENCE) {
    const response = await fetch(`${this.url}/token`, {
      method: "POST",
      headers: { Authorization: `Basic ${btoa(`orders:${encodeURIComponent(CLIENT_SECRET)}`)}`, Connection: "close" },
      body: new URLSearchParams({ grant_type: "client_credentials", resource: `urn:${audience}` }),
    });
    const body = await response.json();
    assert.ok(response.ok, JSON.stringify(body));
    return body.access_token;
  }

  #configure() {
    const dashboard = { redirect_uris: [this.#redirectUri] };
    this.#provider = new Provider(this.url, {
      jwks: { keys: this.#keys },
      clients: [
        { ...dashboard, client_id: "public", token_endpoint_auth_method: "none" },
        { ...dashboard, client_id: "confidential", client_secret: CLIENT_SECRET },
        { client_id: "orders", client_secret: CLIENT_SECRET, grant_types: ["client_credentials"], response_types: [] },
      ],
      pkce: { required: () => true },
      cookies: { keys: ["cookie key"], long: { sameSite: "lax" } },
      claims: { email: ["email", "email_verified"], profile: ["groups"] },
      // Puts the claims of all granted scopes into the ID token, as Keycloak does.
      conformIdTokenClaims: false,
      findAccount: (_, sub) => ({
        accountId: sub,
        claims: () => ({ sub, email: `${sub}@example.org`, email_verified: true, groups: GROUPS[sub] }),
      }),
      extraTokenClaims: () => ({ realm_access: { roles: ["registrar"] } }),
      ttl: {
        IdToken: () => this.idTokenSecs,
        ...Object.fromEntries(["AccessToken", "ClientCredentials", "Grant", "Interaction", "Session"].map((kind) => [kind, HOUR_SECS])),
      },
      renderError: (context, error) => (context.body = error),
      features: {
        devInteractions: { enabled: false },
        clientCredentials: { enabled: true },
        resourceIndicators: {
          getResourceServerInfo: (_, resource) => ({ scope: "", audience: resource.replace("urn:", ""), accessTokenFormat: "jwt" }),
        },
      },
    });
    this.#provider.on("grant.success", (context) => (this.lastIdToken = context.body.id_token));
    this.#callback = this.#provider.callback();
  }

  #handle(request, response) {
    const { pathname, searchParams } = new URL(request.url, this.url);
    if (pathname === "/auth") this.authorizations.push(Object.fromEntries(searchParams));
    if (pathname === "/jwks") this.keyFetches += 1;
    return pathname.startsWith("/interaction/") ? this.#interact(request, response) : this.#callback(request, response);
  }

  /** Signs in any name without a password, and consents to all scopes. An empty name cancels. */
  async #interact(request, response) {
    const { params } = await this.#provider.interactionDetails(request, response);
    if (request.method === "GET") return response.setHeader("Content-Type", "text/html").end(LOGIN_PAGE);
    const accountId = new URLSearchParams(await text(request)).get("login");
    if (accountId === "") return this.#provider.interactionFinished(request, response, { error: "access_denied" });
    this.logins += 1;
    const grant = new this.#provider.Grant({ accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    return this.#provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
  }
}
