//! Authenticates requests.
//!
//! The `Authorization` header takes precedence, then a dashboard session, then the client certificate. A wrong header is
//! an error. Browsers and TLS libraries send the other two unasked, so those fall back to the next, and finally to
//! anonymous access.
//!
//! Wrong passwords must not keep valid ones out, even if all clients share a proxy's address. A password or token takes
//! the first of these steps that applies:
//!
//! 1. Credentials that are [known to be valid](super::stored_secret) pass without any limit. A reload retains
//!    them for every account whose hash is unchanged.
//! 2. The [verifier](super::verifier) checks them, within a limit per address.
//! 3. Beyond that limit, the [reserve](super::reserve) checks them, within a limit per account.

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_support::input::{FileWatcher, Watched};
use rs_registry_support::logging::DistinctLogThrottle;
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::lock;
use rs_registry_support::tls::{ClientTls, ClientTlsConfigs};

use super::auth_file::LoadPhase;
use super::credentials::{CredentialKind, Credentials, SecretError, bearer_token};
use super::grants::CertificateRule;
use super::identity_log::IdentityLog;
use super::jwt::{self, Issuers};
use super::reserve::{AccountQuota, Reserve};
use super::session::SessionKeys;
use super::stored_secret::{AccountSecrets, SecretVersion};
use super::verifier::Verifier;
use super::{ClientCertificate, IdentitySource, Principal, auth_file};

/// Minimum interval between warnings about the same user and address.
const PREVIOUS_PASSWORD_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Why authentication failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    #[error("no credentials, and anonymous access is disabled")]
    MissingCredentials,
    #[error("malformed Authorization header; expected Basic credentials, Bearer NAME.SECRET or a JWT")]
    MalformedCredentials,
    #[error("unknown name or wrong secret")]
    InvalidCredentials,
    #[error("too many concurrent password verifications")]
    Busy,
    /// Contains the time to wait before retrying.
    #[error("too many different credentials from this address")]
    RateLimited(Duration),
    /// A token or certificate is invalid.
    #[error("{0}")]
    Rejected(String),
    /// A token or certificate is valid, but has no permissions.
    #[error("{0}")]
    NoGrant(String),
    #[error("{0}")]
    KeysUnavailable(String),
}

/// What a request presents. Deliberately not `Debug`.
#[derive(Default)]
pub struct PresentedCredentials<'r> {
    pub authorization: Option<&'r [u8]>,
    /// From the dashboard's cookies.
    pub session: Option<String>,
    pub certificate: Option<&'r ClientCertificate>,
}

pub struct Authenticator {
    accounts: Watched<Accounts>,
    tls: Option<ClientTls>,
    verifier: Verifier,
    reserve: Reserve,
    metrics: Arc<Metrics>,
}

impl Authenticator {
    /// Loads the accounts from `auth_file`. Run the returned watcher to pick up changes to the file.
    pub fn from_file(
        auth_file: PathBuf,
        tls: Option<ClientTls>,
    ) -> anyhow::Result<(Self, FileWatcher<Accounts>)> {
        let files = vec![auth_file.clone()];
        let last_loaded = Mutex::new(None);
        let (accounts, watcher) = FileWatcher::new("auth file", files, move |contents| {
            let mut last_loaded = lock(&last_loaded);
            let phase = if last_loaded.is_some() { LoadPhase::Reload } else { LoadPhase::Startup };
            let mut accounts =
                auth_file::accounts(&auth_file, contents.first().map_or(&[], Vec::as_slice), phase)?;
            if let Some(previous) = &*last_loaded {
                accounts.retain_verifications(previous);
            }
            *last_loaded = Some(accounts.clone());
            Ok(accounts)
        })?;
        let metrics = Arc::default();
        Ok((Self { accounts, tls, verifier: Verifier::new(), reserve: Reserve::new(), metrics }, watcher))
    }

    #[must_use]
    pub fn with_metrics(self, metrics: Arc<Metrics>) -> Self {
        Self { metrics, ..self }
    }

    pub fn accounts(&self) -> Arc<Accounts> {
        self.accounts.current()
    }

    pub fn watch_accounts(&self) -> Watched<Accounts> {
        self.accounts.clone()
    }

    /// Keeps the issuers' keys current, and caches them in `cache_dir`. Runs until dropped.
    pub fn maintain_issuers(
        &self,
        cache_dir: PathBuf,
        metrics: Arc<Metrics>,
    ) -> impl Future<Output = ()> + use<> {
        jwt::maintain(self.accounts.clone(), cache_dir, metrics)
    }

    pub fn issuer_activity(&self) -> Arc<dyn jwt::IssuerActivity> {
        Arc::new(self.accounts.clone())
    }

    pub async fn authenticate(
        &self,
        presented: PresentedCredentials<'_>,
        from: IpAddr,
    ) -> Result<Arc<Principal>, AuthError> {
        let accounts = self.accounts.current();
        let Some(header) = presented.authorization else {
            let mut session_error = None;
            if let Some(session) = presented.session.as_deref().filter(|_| !accounts.issuers.all.is_empty()) {
                match accounts.identify_cookie(session, from) {
                    Ok(principal) => return Ok(principal),
                    Err(error) => session_error = Some(error),
                }
            }
            let result = self.identify_connection(&accounts, presented.certificate, from);
            return result.map_err(|error| session_error.unwrap_or(error));
        };
        // A JWT starts with base64-encoded JSON. So does a gRPC token from the auth file, but that names no issuer.
        if let Some(token) =
            bearer_token(header).filter(|token| token.starts_with(b"ey") || token.starts_with(b"ew"))
        {
            if let Some(principal) = accounts.issuers.cached(token) {
                return Ok(principal);
            }
            if token.len() > jwt::MAX_TOKEN_BYTES || jwt::claimed_issuer(token).is_some() {
                return accounts.identify_token(token, from).await;
            }
        }
        let credentials = Credentials::parse(header).ok_or(AuthError::MalformedCredentials)?;
        let account = accounts.get(&credentials);
        let secrets = account.map_or(&accounts.dummy_secret, |account| &account.secrets);
        let version = match secrets.cached_match(&credentials) {
            Some(version) => version,
            None => {
                let quota = account.map(|account| &account.quota);
                // Boxed, because every connection holds this future and few requests get here.
                Box::pin(self.verify(secrets, quota, Arc::new(credentials), from)).await?
            }
        };
        let account = account.ok_or(AuthError::InvalidCredentials)?;
        if version == SecretVersion::Previous {
            self.record_previous_password(account, from);
        }
        Ok(account.principal.clone())
    }

    fn record_previous_password(&self, account: &LoadedAccount, from: IpAddr) {
        self.metrics.previous_password_uses.inc();
        let suppressed = lock(&account.previous_password_warnings).try_acquire(&from.to_string());
        if let Some(suppressed) = suppressed {
            tracing::warn!(who = &*account.principal.name, %from, suppressed, "previous password used");
        }
    }

    fn identify_connection(
        &self,
        accounts: &Arc<Accounts>,
        certificate: Option<&ClientCertificate>,
        from: IpAddr,
    ) -> Result<Arc<Principal>, AuthError> {
        let Some((certificate, tls)) = certificate.zip(self.tls.as_ref()) else {
            return accounts.anonymous.clone().ok_or(AuthError::MissingCredentials);
        };
        let result =
            certificate.identify(accounts, &tls.current(), |result| accounts.log.record(result, from));
        result.or_else(|error| {
            let certificate_error = Some(error.to_string().into());
            let anonymous = accounts.anonymous.as_deref().ok_or(error)?;
            Ok(Arc::new(Principal { certificate_error, ..anonymous.clone() }))
        })
    }

    /// Captures the current version of the accounts. Call this before authenticating the request.
    pub fn auth_version(&self) -> AuthVersion {
        AuthVersion {
            accounts: (self.accounts.clone(), self.accounts.current()),
            tls: self.tls.as_ref().map(|tls| (tls.clone(), tls.current())),
            principal: None,
        }
    }

    async fn verify(
        &self,
        secrets: &AccountSecrets,
        quota: Option<&Arc<AccountQuota>>,
        credentials: Arc<Credentials>,
        from: IpAddr,
    ) -> Result<SecretVersion, AuthError> {
        match self.verifier.verify(secrets, &credentials, from).await {
            Err(error @ (AuthError::Busy | AuthError::RateLimited(_))) => {
                if !self.reserve.verify(secrets, quota, credentials.clone(), from).await {
                    return Err(error);
                }
            }
            result => result?,
        }
        secrets.cached_match(&credentials).ok_or(AuthError::InvalidCredentials)
    }
}

/// Detects whether a request's authentication still holds: the auth file or its certificate's CA may have changed, and
/// its token or certificate may have expired. Streams are closed then, which forces their clients to authenticate again.
#[derive(Clone)]
pub struct AuthVersion {
    /// Each with the version that the request saw.
    accounts: (Watched<Accounts>, Arc<Accounts>),
    tls: Option<(ClientTls, Arc<ClientTlsConfigs>)>,
    principal: Option<Arc<Principal>>,
}

impl AuthVersion {
    #[must_use]
    pub fn for_principal(self, principal: &Arc<Principal>) -> Self {
        let tls = self.tls.filter(|_| principal.source == IdentitySource::Certificate);
        Self { accounts: self.accounts, tls, principal: Some(principal.clone()) }
    }

    pub fn is_current(&self) -> bool {
        Arc::ptr_eq(&self.accounts.0.current(), &self.accounts.1)
            && self.tls.as_ref().is_none_or(|(tls, seen)| Arc::ptr_eq(&tls.current(), seen))
            && !self.principal.as_ref().is_some_and(|principal| principal.is_expired())
    }
}

/// An entry of the auth file. Deliberately not `Debug`: it holds the hash of a secret.
pub(super) struct Account {
    pub principal: Arc<Principal>,
    pub hash: String,
    /// Also accepted, while the clients change their password.
    pub previous_hash: Option<String>,
}

#[derive(Clone)]
struct LoadedAccount {
    principal: Arc<Principal>,
    secrets: AccountSecrets,
    quota: Arc<AccountQuota>,
    /// Per account, so that a fleet of applications cannot hide an hourly backup job.
    previous_password_warnings: Arc<Mutex<DistinctLogThrottle>>,
}

/// The accounts in one version of the auth file. Clones share their cached verifications.
#[derive(Clone)]
pub struct Accounts {
    by_name: HashMap<CredentialKind, HashMap<String, LoadedAccount>>,
    /// The principal for requests without credentials, if anonymous access is enabled.
    anonymous: Option<Arc<Principal>>,
    /// Verified in place of a real hash for unknown names, so that timing does not reveal which names exist.
    dummy_secret: AccountSecrets,
    pub(super) certificates: Arc<[CertificateRule]>,
    pub(super) issuers: Arc<Issuers>,
    pub session_keys: Arc<SessionKeys>,
    /// The same on nodes whose files grant the same access.
    pub digest: Vec<u8>,
    log: Arc<IdentityLog>,
}

impl Accounts {
    /// Fails if the system's random number generator is unavailable.
    pub(super) fn new(
        entries: HashMap<(CredentialKind, String), Account>,
        anonymous: Option<Arc<Principal>>,
        certificates: Vec<CertificateRule>,
        issuers: Issuers,
    ) -> Result<Self, SecretError> {
        let mut by_name: HashMap<_, HashMap<_, _>> = HashMap::new();
        for ((kind, name), Account { principal, hash, previous_hash }) in entries {
            let throttle = DistinctLogThrottle::new(PREVIOUS_PASSWORD_LOG_INTERVAL);
            let account = LoadedAccount {
                principal,
                secrets: AccountSecrets::new(hash, previous_hash)?,
                quota: Arc::new(AccountQuota::new()),
                previous_password_warnings: Arc::new(Mutex::new(throttle)),
            };
            by_name.entry(kind).or_default().insert(name, account);
        }
        Ok(Self {
            by_name,
            anonymous,
            dummy_secret: AccountSecrets::random()?,
            certificates: certificates.into(),
            issuers: issuers.into(),
            session_keys: SessionKeys::generate()?.into(),
            digest: Vec::new(),
            log: IdentityLog::new().into(),
        })
    }

    pub fn has_certificates(&self) -> bool {
        !self.certificates.is_empty()
    }

    pub fn log_sign_in_failure(&self, reason: &str) {
        self.log.record_sign_in_failure(reason);
    }

    fn identify_cookie(&self, cookie: &str, from: IpAddr) -> Result<Arc<Principal>, AuthError> {
        let result = self.identify_session(cookie).map(Arc::new);
        self.log.record(&result, from);
        result
    }

    async fn identify_token(&self, token: &[u8], from: IpAddr) -> Result<Arc<Principal>, AuthError> {
        if let Some(principal) = self.issuers.cached(token) {
            return Ok(principal);
        }
        // Boxed, because every connection holds this future and few requests get here.
        let result = Box::pin(self.issuers.verify(token)).await;
        self.log.record(&result, from);
        result
    }

    fn get(&self, credentials: &Credentials) -> Option<&LoadedAccount> {
        self.by_name.get(&credentials.kind)?.get(&credentials.name)
    }

    /// Takes over what is known about unchanged hashes and issuers. Roles and scopes always come from the new version.
    fn retain_verifications(&mut self, previous: &Self) {
        self.session_keys = previous.session_keys.clone();
        self.dummy_secret = previous.dummy_secret.clone();
        for provider in self.issuers.providers() {
            previous
                .issuers
                .providers()
                .filter(|old| old.url == provider.url)
                .for_each(|old| provider.inherit(old));
        }
        for (kind, accounts) in &mut self.by_name {
            for (name, account) in accounts {
                let Some(old) = previous.by_name.get(kind).and_then(|accounts| accounts.get(name)) else {
                    continue;
                };
                if account.secrets.inherit(&old.secrets) {
                    account.quota = old.quota.clone();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
