//! The hash of one account's secret, and the credentials that are known to match it.
//!
//! Verifying a secret takes tens of milliseconds and clients send theirs with every request, so results are
//! cached by HMAC. Each hash has its own HMAC key, so a cached result never applies to another hash.

use ring::hmac;
use subtle::ConstantTimeEq;
use tokio::sync::SetOnce;

use super::credentials::{self, Credentials, SecretError};

const TAG_BYTES: usize = 32;

/// An HMAC of credentials. It reveals nothing without the key.
#[derive(Clone, Copy)]
pub(super) struct CredentialTag([u8; TAG_BYTES]);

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
pub(super) struct StoredSecret {
    hash: String,
    key: hmac::Key,
    /// Only one secret matches a hash, so this never changes once it is known.
    valid_tag: SetOnce<CredentialTag>,
}

impl StoredSecret {
    /// Fails if the system's random number generator is unavailable.
    pub(super) fn new(hash: String) -> Result<Self, SecretError> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &credentials::random::<TAG_BYTES>()?);
        Ok(Self { hash, key, valid_tag: SetOnce::new() })
    }

    /// Creates a secret that no client knows.
    pub(super) fn random() -> Result<Self, SecretError> {
        Self::new(credentials::hash(&credentials::random::<TAG_BYTES>()?)?)
    }

    pub(super) fn has_same_hash(&self, other: &Self) -> bool {
        self.hash == other.hash
    }

    pub(super) fn tag(&self, credentials: &Credentials) -> CredentialTag {
        let mut mac = hmac::Context::with_key(&self.key);
        mac.update(&[credentials.kind as u8]);
        mac.update(&(credentials.name.len() as u64).to_le_bytes());
        mac.update(credentials.name.as_bytes());
        mac.update(&credentials.secret);
        let mut tag = [0; TAG_BYTES];
        tag.copy_from_slice(mac.sign().as_ref());
        CredentialTag(tag)
    }

    /// `None` until the matching secret has been verified.
    pub(super) fn valid_tag(&self) -> Option<CredentialTag> {
        self.valid_tag.get().copied()
    }

    pub(super) async fn wait_for_valid_tag(&self) -> CredentialTag {
        *self.valid_tag.wait().await
    }

    /// Verifies credentials and caches them on success. Blocks for tens of milliseconds.
    pub(super) fn verify(&self, credentials: &Credentials) -> bool {
        let is_valid = credentials::verify(&self.hash, &credentials.secret);
        if is_valid {
            // This fails only if a concurrent verification has stored the same tag.
            self.valid_tag.set(self.tag(credentials)).ok();
        }
        is_valid
    }
}
