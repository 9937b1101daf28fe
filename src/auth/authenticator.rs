//! Authenticates requests.
//!
//! Wrong credentials must not keep valid ones out, even if all clients share a proxy's address. A request takes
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
use rs_registry_support::runtime::lock;

use super::auth_file::LoadPhase;
use super::credentials::{CredentialKind, Credentials, SecretError};
use super::reserve::{AccountQuota, Reserve};
use super::stored_secret::StoredSecret;
use super::verifier::Verifier;
use super::{Principal, auth_file};

/// Why authentication failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    #[error("no credentials, and anonymous access is disabled")]
    MissingCredentials,
    #[error("malformed Authorization header; expected Basic credentials or Bearer NAME.SECRET")]
    MalformedCredentials,
    #[error("unknown name or wrong secret")]
    InvalidCredentials,
    #[error("too many concurrent password verifications")]
    Busy,
    /// Contains the time to wait before retrying.
    #[error("too many different credentials from this address")]
    RateLimited(Duration),
}

pub struct Authenticator {
    accounts: Watched<Accounts>,
    verifier: Verifier,
    reserve: Reserve,
}

impl Authenticator {
    /// Loads the accounts from `auth_file`. Run the returned watcher to pick up changes to the file.
    pub fn from_file(auth_file: PathBuf) -> anyhow::Result<(Self, FileWatcher<Accounts>)> {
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
        Ok((Self { accounts, verifier: Verifier::new(), reserve: Reserve::new() }, watcher))
    }

    /// Resolves an `Authorization` header to a principal.
    pub async fn authenticate(
        &self,
        header: Option<&[u8]>,
        from: IpAddr,
    ) -> Result<Arc<Principal>, AuthError> {
        let accounts = self.accounts.current();
        let Some(header) = header else {
            return accounts.anonymous.clone().ok_or(AuthError::MissingCredentials);
        };
        let credentials = Credentials::parse(header).ok_or(AuthError::MalformedCredentials)?;
        let account = accounts.get(&credentials);
        let secret = account.map_or(&accounts.dummy_secret, |account| &account.secret);
        if Some(secret.tag(&credentials)) != secret.valid_tag() {
            let quota = account.map(|account| &account.quota);
            // Boxed, because every connection holds this future and few requests get here.
            Box::pin(self.verify(secret, quota, Arc::new(credentials), from)).await?;
        }
        account.map(|account| account.principal.clone()).ok_or(AuthError::InvalidCredentials)
    }

    /// Captures the current version of the accounts. Call this before authenticating the request.
    pub fn auth_version(&self) -> AuthVersion {
        AuthVersion { accounts: self.accounts.clone(), snapshot: self.accounts.current() }
    }

    async fn verify(
        &self,
        secret: &Arc<StoredSecret>,
        quota: Option<&Arc<AccountQuota>>,
        credentials: Arc<Credentials>,
        from: IpAddr,
    ) -> Result<(), AuthError> {
        match self.verifier.verify(secret, &credentials, from).await {
            Err(error @ (AuthError::Busy | AuthError::RateLimited(_))) => {
                self.reserve.verify(secret, quota, credentials, from).await.then_some(()).ok_or(error)
            }
            result => result,
        }
    }
}

/// Detects whether the auth file was reloaded after a request was authenticated. Streams are closed when that
/// happens, which forces their clients to authenticate again.
#[derive(Clone)]
pub struct AuthVersion {
    accounts: Watched<Accounts>,
    snapshot: Arc<Accounts>,
}

impl AuthVersion {
    pub fn is_current(&self) -> bool {
        Arc::ptr_eq(&self.accounts.current(), &self.snapshot)
    }
}

/// An entry of the auth file. Deliberately not `Debug`: it holds the hash of a secret.
pub struct Account {
    pub principal: Arc<Principal>,
    pub hash: String,
}

#[derive(Clone)]
struct LoadedAccount {
    principal: Arc<Principal>,
    secret: Arc<StoredSecret>,
    quota: Arc<AccountQuota>,
}

/// The accounts in one version of the auth file. Clones share their cached verifications.
#[derive(Clone)]
pub struct Accounts {
    by_name: HashMap<CredentialKind, HashMap<String, LoadedAccount>>,
    /// The principal for requests without credentials, if anonymous access is enabled.
    anonymous: Option<Arc<Principal>>,
    /// Verified in place of a real hash for unknown names, so that timing does not reveal which names exist.
    dummy_secret: Arc<StoredSecret>,
}

impl Accounts {
    /// Fails if the system's random number generator is unavailable.
    pub fn new(
        entries: HashMap<(CredentialKind, String), Account>,
        anonymous: Option<Arc<Principal>>,
    ) -> Result<Self, SecretError> {
        let mut by_name: HashMap<_, HashMap<_, _>> = HashMap::new();
        for ((kind, name), Account { principal, hash }) in entries {
            let (secret, quota) = (Arc::new(StoredSecret::new(hash)?), Arc::new(AccountQuota::new()));
            by_name.entry(kind).or_default().insert(name, LoadedAccount { principal, secret, quota });
        }
        Ok(Self { by_name, anonymous, dummy_secret: Arc::new(StoredSecret::random()?) })
    }

    fn get(&self, credentials: &Credentials) -> Option<&LoadedAccount> {
        self.by_name.get(&credentials.kind)?.get(&credentials.name)
    }

    /// Takes over what is known about unchanged hashes. Roles and scopes always come from the new version.
    fn retain_verifications(&mut self, previous: &Self) {
        self.dummy_secret = previous.dummy_secret.clone();
        for (kind, accounts) in &mut self.by_name {
            for (name, account) in accounts {
                let old = previous.by_name.get(kind).and_then(|accounts| accounts.get(name));
                if let Some(old) = old.filter(|old| old.secret.has_same_hash(&account.secret)) {
                    (account.secret, account.quota) = (old.secret.clone(), old.quota.clone());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
