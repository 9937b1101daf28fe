//! OpenID Connect's authorization code flow, with PKCE, state and nonce.
//!
//! Nodes store nothing. A [`PendingSignIn`] lives in a cookie until the provider redirects back, and the
//! [`Session`] in another, so any node can serve any step, with or without a quorum.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use axum::http::{HeaderValue, Method, Uri, header};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use ring::digest::{SHA256, digest};
use rs_registry_support::http_client::ClientRequest;
use rs_registry_support::input::{Reloading, printable};
use serde::{Deserialize, Serialize};

use super::credentials::random;
use super::jwt::provider::{Discovery, MAX_RESPONSE_BYTES, Provider, REQUEST_TIMEOUT, endpoint, is_loopback};
use super::jwt::{Issuer, MAX_TOKEN_BYTES, claimed_issuer};
use super::session::{Session, SessionKeys};
use super::{Accounts, IdentitySource, epoch_secs};

const MAX_PROVIDER_ERROR_CHARS: usize = 300;

/// Formats an OAuth error response for the user.
pub fn describe_provider_error(code: &str, description: Option<&str>) -> String {
    let text = description.map_or(code.to_owned(), |description| format!("{code}: {description}"));
    printable(&text).chars().take(MAX_PROVIDER_ERROR_CHARS).collect()
}

/// The dashboard's registration with an issuer. Deliberately not `Debug`: it holds a secret.
pub(super) struct SignInClient {
    pub client_id: String,
    pub secret: Option<Reloading<String>>,
    pub scopes: String,
    pub session_lifetime: Duration,
    /// Ends with a slash.
    pub dashboard_url: Option<Uri>,
}

/// An issuer that offers sign-in.
#[derive(Clone, Copy)]
pub struct SignInOption<'a> {
    issuer: &'a Issuer,
    client: &'a SignInClient,
    provider: &'a Provider,
    keys: &'a SessionKeys,
}

/// A sign-in between the redirect to the provider and the redirect back. Deliberately not `Debug`.
#[derive(Serialize, Deserialize)]
pub struct PendingSignIn {
    pub issuer: String,
    /// The URL fragment to return to.
    pub fragment: String,
    redirect_uri: String,
    /// The PKCE code verifier. The state and the nonce are derived from it.
    verifier: String,
}

impl PendingSignIn {
    fn derive(&self, label: &str) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, format!("{label}{}", self.verifier).as_bytes()))
    }

    pub fn state(&self) -> String {
        self.derive("state ")
    }

    pub fn encode(&self) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }

    pub fn decode(text: &str) -> Option<Self> {
        serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(text).ok()?).ok()
    }
}

impl Accounts {
    pub fn sign_in_options(&self) -> impl Iterator<Item = SignInOption<'_>> {
        self.issuers.all.iter().filter_map(|issuer| {
            Some(SignInOption {
                issuer,
                client: issuer.sign_in.as_ref()?,
                provider: issuer.provider()?,
                keys: &self.session_keys,
            })
        })
    }
}

impl<'a> SignInOption<'a> {
    pub fn url(self) -> &'a str {
        &self.issuer.url
    }

    /// Whether this issuer is named in a session, valid or not.
    pub fn has_issued(self, session: &str) -> bool {
        let issuer = Session::decode(session).map(|session| session.issuer);
        issuer.or_else(|| claimed_issuer(session.as_bytes())).is_some_and(|url| url == self.url())
    }

    pub fn is_reachable(self) -> bool {
        self.provider.discovery().is_some()
    }

    pub fn dashboard_url(self) -> Option<String> {
        self.client.dashboard_url.as_ref().map(Uri::to_string)
    }

    /// The path of the dashboard as browsers see it, ending with a slash.
    pub fn root_path(self, base_path: &str) -> String {
        self.client
            .dashboard_url
            .as_ref()
            .map_or_else(|| format!("{base_path}/"), |url| url.path().to_owned())
    }

    /// The dashboard's URL, ending with a slash. Beyond loopback it is HTTPS, which the cookies require, even if a
    /// proxy terminates that.
    pub fn root_url(self, host: &str, has_tls: bool, base_path: &str) -> String {
        let is_local = host.parse::<Uri>().is_ok_and(|it| it.host().is_some_and(is_loopback));
        let scheme = if is_local && !has_tls { "http" } else { "https" };
        self.dashboard_url().unwrap_or_else(|| format!("{scheme}://{host}{base_path}/"))
    }

    async fn discovery(self) -> anyhow::Result<Discovery> {
        if !self.is_reachable() {
            self.provider.refresh_soon().await;
        }
        self.provider.discovery().with_context(|| format!("this node cannot reach {}", self.url()))
    }

    /// Returns the provider's URL to redirect to.
    pub async fn begin(
        self,
        redirect_uri: String,
        fragment: String,
    ) -> anyhow::Result<(String, PendingSignIn)> {
        let url = self.discovery().await?.authorization_endpoint.context("the provider offers no sign-in")?;
        endpoint(&url).context("the provider's authorization_endpoint")?;
        let verifier = BASE64_URL_SAFE_NO_PAD.encode(random::<32>()?);
        let pending = PendingSignIn { issuer: self.url().to_owned(), fragment, redirect_uri, verifier };
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([
                ("response_type", "code"),
                ("client_id", &self.client.client_id),
                ("redirect_uri", &pending.redirect_uri),
                ("scope", &self.client.scopes),
                ("state", &pending.state()),
                ("nonce", &pending.derive("nonce ")),
                ("code_challenge", &pending.derive("")),
                ("code_challenge_method", "S256"),
            ])
            .finish();
        let separator = if url.contains('?') { '&' } else { '?' };
        Ok((format!("{url}{separator}{query}"), pending))
    }

    /// Redeems the code. Returns the session cookie if the ID token is valid and has a grant.
    pub async fn finish(self, pending: &PendingSignIn, code: &str) -> anyhow::Result<String> {
        let token = self.redeem(pending, code).await?;

        let (claims, _) = self.issuer.verify(token.as_bytes(), IdentitySource::Session).await?;
        let has_nonce = claims.get("nonce").is_some_and(|nonce| *nonce == pending.derive("nonce "));
        ensure!(has_nonce, "the ID token does not belong to this sign-in");
        ensure!(claims.contains_key("sub") && claims.contains_key("iat"), "the ID token lacks sub or iat");
        self.issuer.principal(&claims, IdentitySource::Session)?;
        let session = Session {
            issuer: self.url().to_owned(),
            client_id: self.client.client_id.clone(),
            started_secs: epoch_secs(),
            lifetime_secs: self.client.session_lifetime.as_secs(),
            claims: self.issuer.session_claims(&claims),
        };
        let cookie = self.keys.sign(&session)?;
        ensure!(
            cookie.len() <= MAX_TOKEN_BYTES,
            "the session exceeds {MAX_TOKEN_BYTES} bytes; issue fewer claims"
        );
        Ok(cookie)
    }

    async fn redeem(self, pending: &PendingSignIn, code: &str) -> anyhow::Result<String> {
        #[derive(Default, Deserialize)]
        struct TokenResponse {
            id_token: Option<String>,
            error: Option<String>,
            error_description: Option<String>,
        }
        let discovery = self.discovery().await?;
        let url = discovery.token_endpoint.context("the provider offers no sign-in")?;
        let (server, path) = endpoint(&url).context("the provider's token_endpoint")?;
        let is_downgrade = self.url().starts_with("https:") && !url.starts_with("https:");
        ensure!(!is_downgrade, "the provider's token_endpoint must use https://");
        let (client_id, secret) =
            (self.client.client_id.as_str(), self.client.secret.as_ref().map(Reloading::current));
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &pending.redirect_uri),
            ("code_verifier", &pending.verifier),
        ];
        let mut request =
            ClientRequest::new(Method::POST, &server, path).header(header::ACCEPT, "application/json");
        let methods = &discovery.token_endpoint_auth_methods_supported;
        match secret.as_deref() {
            None => form.push(("client_id", client_id)),
            Some(secret) if methods.is_empty() || methods.iter().any(|it| it == "client_secret_basic") => {
                let encode =
                    |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
                let pair = BASE64_STANDARD.encode(format!("{}:{}", encode(client_id), encode(secret)));
                request = request
                    .with_header(header::AUTHORIZATION, HeaderValue::try_from(format!("Basic {pair}"))?);
            }
            Some(secret) => form.extend([("client_id", client_id), ("client_secret", secret)]),
        }
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let request = request.body("application/x-www-form-urlencoded", form);
        let response = self.provider.client.send(request, REQUEST_TIMEOUT, MAX_RESPONSE_BYTES).await?;
        match serde_json::from_slice(&response.body).unwrap_or_default() {
            TokenResponse { id_token: Some(token), .. } if response.status.is_success() => Ok(token),
            TokenResponse { error, error_description, .. } => bail!(
                "the provider returned no ID token ({}); check client_id, client_secret_file and scopes",
                describe_provider_error(
                    &error.unwrap_or_else(|| response.status.to_string()),
                    error_description.as_deref()
                )
            ),
        }
    }
}
