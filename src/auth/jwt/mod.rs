//! Identifies requests by JWTs from the issuers in the auth file, following RFC 8725.
//!
//! A token's `iss` selects the issuer, and only that issuer's keys and grants apply. Keys and key URLs in the token are
//! ignored. A bearer token must be for an `audience`, and the ID token of a sign-in for the `client_id`.

mod keys;
pub(super) mod provider;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Header, Validation};
pub(super) use keys::KeySet;
use provider::Provider;
use ring::digest::{SHA256, digest};
use rs_registry_support::input::{Reloading, Watched, format_time, matches_wildcard, printable};
use rs_registry_support::metrics::{Metrics, WarningKind};
use rs_registry_support::runtime::lock;
use serde_json::{Map, Value};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::grants::{self, ClaimRule, Grant};
use super::sign_in::SignInClient;
use super::{Accounts, AuthError, IdentitySource, Principal, epoch_secs, join_truncated};

/// Fits in the headers of an HTTP/2 request, and holds the 200 groups that Entra ID sends at most.
pub(super) const MAX_TOKEN_BYTES: usize = 15 * 1024;
/// For the claim values in a session that no grant matches. nginx limits all response headers to 4 KiB by default.
const MAX_SPARE_CLAIM_BYTES: usize = 600;
/// One token for each client of the largest supported fleet, and some overlap.
const MAX_CACHED_TOKENS: usize = 150_000;
/// How far the issuer's clock may be ahead. Expiry has no such allowance.
const CLOCK_SKEW_SECS: u64 = 60;
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
const PRUNE_INTERVAL_SECS: u64 = 60;

pub(super) type Claims = Map<String, Value>;

pub(super) enum KeySource {
    File(Reloading<KeySet>),
    Discovery(Arc<Provider>),
}

pub(super) struct Issuer {
    pub url: Arc<str>,
    /// Empty if the issuer is only for sign-in.
    pub audiences: Vec<String>,
    pub name_claim: String,
    pub audience_claim: String,
    pub grants: Vec<ClaimRule>,
    pub keys: KeySource,
    pub sign_in: Option<SignInClient>,
    /// See [`IssuerActivity::newest_tokens`].
    pub newest_token: Mutex<Option<Instant>>,
}

#[derive(Clone)]
struct CachedToken {
    principal: Arc<Principal>,
    issuer: usize,
    /// The token is verified again when they change.
    keys: Arc<KeySet>,
}

/// The issuers of one version of the auth file, and the tokens that they have verified.
#[derive(Default)]
pub(super) struct Issuers {
    pub all: Vec<Issuer>,
    /// By SHA-256 digest.
    cache: RwLock<HashMap<[u8; 32], CachedToken>>,
}

/// The issuer that an unverified token names. `None` if it is not a JWT, or is a gRPC token from the auth file.
pub(super) fn claimed_issuer(token: &[u8]) -> Option<String> {
    let claims: Claims = jsonwebtoken::dangerous::insecure_decode_claims(token).ok()?;
    Some(claims.get("iss")?.as_str()?.to_owned())
}

fn cache_key(token: &[u8]) -> [u8; 32] {
    let mut key = [0; 32];
    key.copy_from_slice(digest(&SHA256, token).as_ref());
    key
}

fn rejected(problem: impl std::fmt::Display) -> AuthError {
    AuthError::Rejected(format!("the token {problem}"))
}

impl Issuers {
    pub(super) fn new(all: Vec<Issuer>) -> Self {
        Self { all, cache: RwLock::default() }
    }

    pub(super) fn providers(&self) -> impl Iterator<Item = &Arc<Provider>> {
        self.all.iter().filter_map(Issuer::provider)
    }

    pub(super) fn cached(&self, token: &[u8]) -> Option<Arc<Principal>> {
        if self.all.is_empty() {
            return None;
        }
        let key = cache_key(token);
        let cached = self.cache.read().unwrap_or_else(PoisonError::into_inner).get(&key).cloned();
        let CachedToken { principal, issuer, keys } = cached?;
        let has_same_keys = self.all[issuer].key_set().is_some_and(|current| Arc::ptr_eq(&current, &keys));
        (has_same_keys && !principal.is_expired()).then_some(principal)
    }

    /// Verifies a bearer token, and caches the result if it is accepted.
    pub(super) async fn verify(&self, token: &[u8]) -> Result<Arc<Principal>, AuthError> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(rejected(format_args!(
                "exceeds {MAX_TOKEN_BYTES} bytes; issue it with fewer claims"
            )));
        }
        let url = claimed_issuer(token).ok_or(AuthError::MalformedCredentials)?;
        let index = self.all.iter().position(|issuer| *issuer.url == url).ok_or_else(|| {
            let url: String = printable(&url).chars().take(200).collect();
            rejected(format_args!(
                "is from \"{url}\", which is not the url of an [[issuer]] in the auth file"
            ))
        })?;
        let (claims, keys) = self.all[index].verify(token, IdentitySource::Jwt).await?;
        let principal = Arc::new(self.all[index].principal(&claims, IdentitySource::Jwt)?);
        self.all[index].record_token(&claims);
        let mut cache = self.cache.write().unwrap_or_else(PoisonError::into_inner);
        if cache.len() < MAX_CACHED_TOKENS {
            cache.insert(cache_key(token), CachedToken { principal: principal.clone(), issuer: index, keys });
        }
        Ok(principal)
    }

    /// A full cache starts over, so that replaced tokens with a long lifetime do not keep current ones out.
    fn prune(&self) {
        let (mut cache, now_secs) =
            (self.cache.write().unwrap_or_else(PoisonError::into_inner), epoch_secs());
        cache.retain(|_, token| token.principal.expires_at >= Some(now_secs));
        if cache.len() >= MAX_CACHED_TOKENS {
            cache.clear();
        }
    }
}

impl Issuer {
    pub(super) fn provider(&self) -> Option<&Arc<Provider>> {
        match &self.keys {
            KeySource::Discovery(provider) => Some(provider),
            KeySource::File(_) => None,
        }
    }

    fn record_token(&self, claims: &Claims) {
        let Some(issued_secs) = ["iat", "nbf"].into_iter().find_map(|name| claims.get(name)?.as_f64()) else {
            return;
        };
        // Round up, so that a token never seems newer than it is.
        let age = Duration::from_secs((epoch_secs() + 1).saturating_sub(issued_secs as u64));
        let mut newest = lock(&self.newest_token);
        *newest = Instant::now().checked_sub(age).max(*newest);
    }

    fn key_set(&self) -> Option<Arc<KeySet>> {
        match &self.keys {
            KeySource::Discovery(provider) => provider.keys(),
            KeySource::File(keys) => Some(keys.current()),
        }
    }

    /// Checks the signature, issuer, audience and lifetime. Returns the claims, and the keys that were used.
    pub(super) async fn verify(
        &self,
        token: &[u8],
        source: IdentitySource,
    ) -> Result<(Claims, Arc<KeySet>), AuthError> {
        let header =
            jsonwebtoken::decode_header(token).ok().filter(|it| it.alg.family() != AlgorithmFamily::Hmac);
        let header = header.ok_or_else(|| rejected("is not signed with RSA, ES256, ES384 or EdDSA"))?;
        let media_type = header.typ.as_deref().unwrap_or("JWT").to_ascii_lowercase();
        match media_type.trim_start_matches("application/") {
            "jwt" | "jose" => {}
            "at+jwt" if source == IdentitySource::Jwt => {}
            _ => return Err(rejected("has a typ header for another purpose")),
        }
        let client_id = self.sign_in.as_ref().map(|client| std::slice::from_ref(&client.client_id));
        let audiences =
            if source == IdentitySource::Jwt { &self.audiences } else { client_id.unwrap_or_default() };
        let keys = self.keys_for(&header).await?;
        let mut validation = Validation::new(header.alg);
        let uses_aud = source == IdentitySource::Session || self.audience_claim == "aud";
        validation.validate_aud = uses_aud;
        validation.set_required_spec_claims(if uses_aud { &["exp", "iss", "aud"] } else { &["exp", "iss"] });
        validation.set_issuer(&[&self.url]);
        validation.set_audience(audiences);
        validation.validate_nbf = true;
        (validation.leeway, validation.reject_tokens_expiring_in_less_than) =
            (CLOCK_SKEW_SECS, CLOCK_SKEW_SECS);
        let is_signed_by_key = |result: &jsonwebtoken::errors::Result<_>| {
            !result.as_ref().is_err_and(|error| *error.kind() == ErrorKind::InvalidSignature)
        };
        let decode = |key| jsonwebtoken::decode::<Claims>(token, key, &validation);
        let result = keys.candidates(&header).into_iter().map(decode).find(is_signed_by_key);
        let result = result.ok_or_else(|| rejected("has an invalid signature"))?;
        let claims = result.map_err(|error| explain(error.kind(), token, audiences))?.claims;
        if !uses_aud
            && !claim_values(&claims, &self.audience_claim).iter().any(|value| audiences.contains(value))
        {
            let name = &self.audience_claim;
            return Err(rejected(format_args!(
                "has no {name} claim that is one of the audiences {audiences:?}"
            )));
        }
        // OpenID Connect Core 3.1.3.7: an ID token with several audiences must name this client in `azp`.
        if source == IdentitySource::Session {
            let is_own = |value: &Value| audiences.iter().any(|own| value == own);
            let has_others = claims["aud"].as_array().is_some_and(|all| !all.iter().all(is_own));
            if !claims.get("azp").map_or(!has_others, is_own) {
                return Err(rejected("was issued to another client"));
            }
        }
        Ok((claims, keys))
    }

    async fn keys_for(&self, header: &Header) -> Result<Arc<KeySet>, AuthError> {
        let matching = || self.key_set().filter(|keys| !keys.candidates(header).is_empty());
        if let (None, Some(provider)) = (matching(), self.provider()) {
            provider.refresh_soon().await;
        }
        matching().ok_or_else(|| match self.key_set() {
            Some(keys) => rejected(match keys.skip_reason(header) {
                Some(reason) => format!("is signed with a key that was skipped because {reason}"),
                None => format!("is signed with a key that this node does not have from {}", self.url),
            }),
            None => {
                AuthError::KeysUnavailable(format!("this node has not fetched the keys of {} yet", self.url))
            }
        })
    }

    fn conditions(&self) -> impl Iterator<Item = &(String, String)> {
        self.grants.iter().flat_map(|rule| &rule.conditions)
    }

    /// Reduces an ID token to its names, one value for each condition that it meets, and a few of the other values, which
    /// a later version of the auth file may match.
    pub(super) fn session_claims(&self, claims: &Claims) -> Claims {
        let mut retained: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        for (name, pattern) in self.conditions() {
            retained.entry(name).or_default().extend(matching_value(claims, name, pattern));
        }
        let mut spare_bytes = 0;
        for (name, values) in &mut retained {
            values.extend(claim_values(claims, name).into_iter().take_while(|value| {
                spare_bytes += value.len() + r#""","#.len();
                spare_bytes <= MAX_SPARE_CLAIM_BYTES
            }));
        }
        let mut reduced: Claims =
            retained.into_iter().map(|(name, values)| (name.to_owned(), Value::from_iter(values))).collect();
        for name in [&*self.name_claim, "sub"] {
            if let Some(value) = claim(claims, name).filter(|value| value.is_string()) {
                reduced.insert(name.to_owned(), value.clone());
            }
        }
        reduced
    }

    pub(super) fn principal(&self, claims: &Claims, source: IdentitySource) -> Result<Principal, AuthError> {
        // A client's own token has no email or user name.
        let name = [&*self.name_claim, "sub"].into_iter().find_map(|name| claim(claims, name)?.as_str());
        let name = name.ok_or_else(|| rejected("has no sub claim"))?;
        let matches = |rule: &&ClaimRule| {
            rule.conditions.iter().all(|(name, pattern)| matching_value(claims, name, pattern).is_some())
        };
        let grants: Vec<&Grant> = self.grants.iter().filter(matches).map(|rule| &rule.grant).collect();
        let principal = grants::principal(name, source, &grants)?.ok_or_else(|| {
            let mut names: Vec<&str> = self.conditions().map(|(name, _)| name.as_str()).collect();
            names.sort_unstable();
            names.dedup();
            let describe = |name: &&str| {
                format!("{name} is {}", claim(claims, name).map_or("missing".to_owned(), Value::to_string))
            };
            let found: String = printable(&join_truncated(&names.iter().map(describe).collect::<Vec<_>>()));
            let found: String = found.chars().take(500).collect();
            AuthError::NoGrant(format!("no [[issuer.grant]] in the auth file matches {name}, whose {found}"))
        })?;
        Ok(Principal { issuer: Some(self.url.clone()), expires_at: Some(expiry_secs(claims)), ..principal })
    }
}

/// A claim's value, or the elements of its list, as text.
fn claim_values(claims: &Claims, name: &str) -> Vec<String> {
    let Some(value) = claim(claims, name) else { return Vec::new() };
    let mut texts = Vec::new();
    for element in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
        match element {
            Value::String(text) if name == "scope" || name == "scp" => {
                texts.extend(text.split(' ').map(str::to_owned))
            }
            Value::String(text) => texts.push(text.clone()),
            Value::Bool(_) | Value::Number(_) => texts.push(element.to_string()),
            _ => {}
        }
    }
    texts
}

fn matching_value(claims: &Claims, name: &str, pattern: &str) -> Option<String> {
    claim_values(claims, name).into_iter().find(|value| matches_wildcard(pattern, value))
}

fn expiry_secs(claims: &Claims) -> u64 {
    claims.get("exp").and_then(Value::as_f64).map_or(0, |secs| secs as u64)
}

/// Looks up a claim by a path such as `realm_access.roles`. Names may contain dots themselves, as in
/// `kubernetes.io.namespace`. An email address that the issuer marks as unverified counts as missing.
fn claim<'c>(claims: &'c Claims, path: &str) -> Option<&'c Value> {
    if path == "email" && claims.get("email_verified").is_some_and(|it| it == false || it == "false") {
        return None;
    }
    let nested = |(at, _)| claim(claims.get(&path[..at])?.as_object()?, &path[at + 1..]);
    claims.get(path).or_else(|| path.match_indices('.').find_map(nested))
}

/// The signature is valid at this point, so the claims can be quoted.
fn explain(error: &ErrorKind, token: &[u8], audiences: &[String]) -> AuthError {
    let claims: Claims = jsonwebtoken::dangerous::insecure_decode_claims(token).unwrap_or_default();
    rejected(match error {
        ErrorKind::ExpiredSignature => {
            let expired_ms = i64::try_from(expiry_secs(&claims)).unwrap_or(0).saturating_mul(1000);
            format!("expired at {}; get a new one", format_time(expired_ms))
        }
        ErrorKind::ImmatureSignature => "is not valid yet; check the clocks".to_owned(),
        ErrorKind::InvalidAudience => {
            let own = printable(&claims.get("aud").unwrap_or(&Value::Null).to_string());
            format!("is for the audience {own}, but the auth file expects one of {audiences:?}")
        }
        ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
            format!("has no valid {name} claim")
        }
        _ => "is malformed".to_owned(),
    })
}

/// Only a new token shows that an issuer works. Its keys can be available while it issues none, and vice versa.
pub trait IssuerActivity: Send + Sync {
    /// The URL of each issuer, and when it issued the newest token that a client has shown to this node.
    fn newest_tokens(&self) -> Vec<(Arc<str>, Option<Instant>)>;
}

impl IssuerActivity for Watched<Accounts> {
    fn newest_tokens(&self) -> Vec<(Arc<str>, Option<Instant>)> {
        self.current()
            .issuers
            .all
            .iter()
            .map(|issuer| (issuer.url.clone(), *lock(&issuer.newest_token)))
            .collect()
    }
}

/// Refreshes the keys of the issuers in the current auth file, and prunes its token cache. Runs until dropped.
pub(super) async fn maintain(accounts: Watched<Accounts>, cache_dir: PathBuf, metrics: Arc<Metrics>) {
    loop {
        let (current, mut tasks, mut pruned_secs) = (accounts.current(), JoinSet::new(), epoch_secs());
        for provider in current.issuers.providers() {
            tasks.spawn(provider.clone().run(cache_dir.clone(), metrics.clone()));
        }
        while Arc::ptr_eq(&current, &accounts.current()) {
            tokio::time::sleep(MAINTENANCE_INTERVAL).await;
            if epoch_secs().abs_diff(pruned_secs) >= PRUNE_INTERVAL_SECS {
                current.issuers.prune();
                pruned_secs = epoch_secs();
            }
        }
        tasks.shutdown().await;
        for provider in current.issuers.providers() {
            metrics.warnings.set(WarningKind::IdentityProvider, &provider.url, None);
        }
    }
}
