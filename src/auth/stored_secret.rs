//! The hashes of one account's secrets, and the credentials that are known to match them.
//!
//! Verifying a secret takes tens of milliseconds and clients send theirs with every request, so results are
//! cached by HMAC. Each hash has its own HMAC key, so a cached result never applies to another hash.

use std::future::pending;
use std::sync::Arc;

use futures_util::future::select_all;
use ring::hmac;
use subtle::ConstantTimeEq;
use tokio::sync::SetOnce;

use super::credentials::{self, Credentials, SecretError};

const TAG_BYTES: usize = 32;

/// An HMAC of credentials. It reveals nothing without the key.
#[derive(Clone, Copy)]
pub(super) struct CredentialTag([u8; TAG_BYTES]);

impl From<hmac::Tag> for CredentialTag {
    fn from(mac: hmac::Tag) -> Self {
        let mut tag = [0; TAG_BYTES];
        tag.copy_from_slice(mac.as_ref());
        Self(tag)
    }
}

impl PartialEq for CredentialTag {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl Eq for CredentialTag {}

impl std::hash::Hash for CredentialTag {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

/// Deliberately not `Debug`: it holds the hash of a secret.
struct StoredSecret {
    hash: String,
    key: hmac::Key,
    /// Only one secret matches a hash, so this never changes once it is known.
    valid_tag: SetOnce<CredentialTag>,
}

impl StoredSecret {
    /// Fails if the system's random number generator is unavailable.
    fn new(hash: String) -> Result<Self, SecretError> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &credentials::random::<TAG_BYTES>()?);
        Ok(Self { hash, key, valid_tag: SetOnce::new() })
    }

    fn tag(&self, credentials: &Credentials) -> CredentialTag {
        let mut mac = hmac::Context::with_key(&self.key);
        mac.update(&[credentials.kind as u8]);
        mac.update(&(credentials.name.len() as u64).to_le_bytes());
        mac.update(credentials.name.as_bytes());
        mac.update(&credentials.secret);
        mac.sign().into()
    }

    fn is_cached(&self, credentials: &Credentials) -> bool {
        Some(&self.tag(credentials)) == self.valid_tag.get()
    }

    async fn wait_for_match(&self, credentials: &Credentials) {
        if *self.valid_tag.wait().await != self.tag(credentials) {
            pending().await
        }
    }

    /// Verifies credentials and caches them on success. Blocks for tens of milliseconds.
    fn verify(&self, credentials: &Credentials) -> bool {
        let is_valid = credentials::verify(&self.hash, &credentials.secret);
        if is_valid {
            // This fails only if a concurrent verification has stored the same tag.
            self.valid_tag.set(self.tag(credentials)).ok();
        }
        is_valid
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SecretVersion {
    Current,
    Previous,
}

/// The secrets that an account accepts. They are verified together, so credentials count as one attempt, and are wrong
/// only if they match neither. Clones share their cached verifications.
#[derive(Clone)]
pub(super) struct AccountSecrets {
    current: Arc<StoredSecret>,
    previous: Option<Arc<StoredSecret>>,
}

impl AccountSecrets {
    pub(super) fn new(hash: String, previous_hash: Option<String>) -> Result<Self, SecretError> {
        let previous = previous_hash.map(StoredSecret::new).transpose()?;
        Ok(Self { current: Arc::new(StoredSecret::new(hash)?), previous: previous.map(Arc::new) })
    }

    /// Creates a secret that no client knows.
    pub(super) fn random() -> Result<Self, SecretError> {
        Self::new(credentials::hash(&credentials::random::<TAG_BYTES>()?)?, None)
    }

    fn iter(&self) -> impl Iterator<Item = &Arc<StoredSecret>> {
        [&self.current].into_iter().chain(&self.previous)
    }

    /// Takes over the cached verifications of the hashes that `old` also has. Returns whether there are such hashes.
    pub(super) fn inherit(&mut self, old: &Self) -> bool {
        let mut shares_hash = false;
        for secret in [&mut self.current].into_iter().chain(&mut self.previous) {
            if let Some(same) = old.iter().find(|old| old.hash == secret.hash) {
                *secret = same.clone();
                shares_hash = true;
            }
        }
        shares_hash
    }

    /// Identifies an attempt. It depends on both hashes, so a cached failure does not outlive a change to either.
    pub(super) fn tag(&self, credentials: &Credentials) -> CredentialTag {
        let tag = self.current.tag(credentials);
        match &self.previous {
            Some(previous) => hmac::sign(&previous.key, &tag.0).into(),
            None => tag,
        }
    }

    /// `None` if the credentials are wrong or have not been verified yet.
    pub(super) fn cached_match(&self, credentials: &Credentials) -> Option<SecretVersion> {
        if self.current.is_cached(credentials) {
            return Some(SecretVersion::Current);
        }
        self.previous.as_ref()?.is_cached(credentials).then_some(SecretVersion::Previous)
    }

    pub(super) fn are_all_cached(&self) -> bool {
        self.iter().all(|secret| secret.valid_tag.initialized())
    }

    /// Never completes for wrong credentials.
    pub(super) async fn wait_for_match(&self, credentials: &Credentials) {
        select_all(self.iter().map(|secret| Box::pin(secret.wait_for_match(credentials)))).await;
    }

    /// Verifies credentials and caches them on success. Blocks for tens of milliseconds per hash.
    pub(super) fn verify(&self, credentials: &Credentials) -> bool {
        self.iter().any(|secret| secret.verify(credentials))
    }
}
