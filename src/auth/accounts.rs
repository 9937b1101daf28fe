//! The set of accounts and a cache of verified credentials.
//!
//! Verifying a secret takes tens of milliseconds and clients send theirs with every request, so verified
//! credentials are cached by HMAC. Reloading the auth file replaces [`Accounts`], which clears the cache.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};

use ring::hmac;
use subtle::ConstantTimeEq;

use super::credentials::{CredentialKind, Credentials};
use super::password_hash::SecretError;
use super::{Principal, password_hash};

/// Deliberately not `Debug`: it holds the hash of a secret.
pub struct Account {
    pub principal: Arc<Principal>,
    pub hash: String,
}

/// An HMAC of credentials, used to look them up in the cache. It reveals nothing without the key.
#[derive(Clone, Copy)]
pub struct CredentialTag([u8; TAG_BYTES]);

/// The part of a tag that serves as the map key.
pub(crate) type TagPrefix = [u8; PREFIX_BYTES];

const TAG_BYTES: usize = 32;
const PREFIX_BYTES: usize = 8;

impl CredentialTag {
    pub fn prefix(&self) -> TagPrefix {
        let mut prefix = [0; PREFIX_BYTES];
        prefix.copy_from_slice(&self.0[..PREFIX_BYTES]);
        prefix
    }

    /// Compares in constant time.
    pub fn equals(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

pub struct Accounts {
    by_name: HashMap<(CredentialKind, String), Account>,
    /// The principal for requests without credentials, if anonymous access is enabled.
    anonymous: Option<Arc<Principal>>,
    /// Verified in place of a real hash for unknown names, so that timing does not reveal which names exist.
    dummy_hash: String,
    key: hmac::Key,
    /// Bounded by the number of accounts, since each has exactly one secret.
    verified: RwLock<HashMap<TagPrefix, (CredentialTag, Arc<Principal>)>>,
}

impl Accounts {
    /// Fails if the system's random number generator is unavailable.
    pub fn new(
        by_name: HashMap<(CredentialKind, String), Account>,
        anonymous: Option<Arc<Principal>>,
    ) -> Result<Self, SecretError> {
        let dummy_hash = password_hash::hash(&password_hash::random::<TAG_BYTES>()?)?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, &password_hash::random::<TAG_BYTES>()?);
        Ok(Self { by_name, anonymous, dummy_hash, key, verified: RwLock::default() })
    }

    pub fn anonymous(&self) -> Option<&Arc<Principal>> {
        self.anonymous.as_ref()
    }

    pub fn tag(&self, credentials: &Credentials) -> CredentialTag {
        let mut mac = hmac::Context::with_key(&self.key);
        mac.update(&[credentials.kind as u8]);
        mac.update(&(credentials.name.len() as u64).to_le_bytes());
        mac.update(credentials.name.as_bytes());
        mac.update(&credentials.secret);
        let mut tag = [0; TAG_BYTES];
        tag.copy_from_slice(mac.sign().as_ref());
        CredentialTag(tag)
    }

    /// Looks up the principal for previously verified credentials.
    pub fn cached_principal(&self, tag: &CredentialTag) -> Option<Arc<Principal>> {
        let verified = self.verified.read().unwrap_or_else(PoisonError::into_inner);
        let (cached_tag, principal) = verified.get(&tag.prefix())?;
        cached_tag.equals(tag).then(|| principal.clone())
    }

    /// Verifies credentials and caches them on success. Blocks for tens of milliseconds.
    pub fn verify(&self, credentials: &Credentials, tag: CredentialTag) -> Option<Arc<Principal>> {
        let account = self.by_name.get(&(credentials.kind, credentials.name.clone()));
        let hash = account.map_or(&self.dummy_hash, |account| &account.hash);
        let is_valid = password_hash::verify(hash, &credentials.secret);
        let principal = account.filter(|_| is_valid)?.principal.clone();
        let mut verified = self.verified.write().unwrap_or_else(PoisonError::into_inner);
        verified.insert(tag.prefix(), (tag, principal.clone()));
        Some(principal)
    }
}
