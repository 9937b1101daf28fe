//! Dashboard sessions: a few claims of an ID token, signed by the node that completed the sign-in.
//!
//! Each node has its own Ed25519 key, which never leaves its data directory. Nodes exchange and store only public keys,
//! so any node can verify a session without a quorum. Grants are evaluated on every request.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use rs_registry_support::input::{MAX_FILE_BYTES, read_file};
use rs_registry_support::runtime::lock;
use serde::{Deserialize, Serialize};

use super::credentials::{SecretError, random};
use super::jwt::Claims;
use super::jwt::provider::store;
use super::{Accounts, AuthError, IdentitySource, Principal, epoch_secs};

/// The version of the cookie's format.
const PREFIX: &str = "s1.";

#[derive(Serialize, Deserialize)]
pub(super) struct Session {
    pub issuer: String,
    pub client_id: String,
    pub started_secs: u64,
    /// A shorter lifetime in the auth file takes precedence.
    pub lifetime_secs: u64,
    pub claims: Claims,
}

impl Session {
    /// Does not verify the signature.
    pub(super) fn decode(cookie: &str) -> Option<Self> {
        let (payload, _) = cookie.strip_prefix(PREFIX)?.split_once('.')?;
        serde_json::from_slice(&BASE64.decode(payload).ok()?).ok()
    }
}

/// Deliberately not `Debug`.
#[derive(Clone, Serialize, Deserialize)]
struct StoredKeys {
    seed: [u8; 32],
    /// Public keys by node ID.
    peers: BTreeMap<u64, Vec<u8>>,
}

pub struct SessionKeys {
    keys: Mutex<StoredKeys>,
    is_stored: AtomicBool,
}

impl SessionKeys {
    pub(super) fn generate() -> Result<Self, SecretError> {
        let keys = Mutex::new(StoredKeys { seed: random()?, peers: BTreeMap::new() });
        Ok(Self { keys, is_stored: false.into() })
    }

    /// A missing or corrupt file only ends the existing sessions. Blocks.
    pub fn load(&self, file: &Path) {
        let contents = read_file(file, MAX_FILE_BYTES).unwrap_or_default();
        if let Ok(stored) = serde_json::from_slice(&contents) {
            *lock(&self.keys) = stored;
            self.is_stored.store(true, Ordering::Relaxed);
        }
    }

    /// Writes the keys if they have changed. Blocks, and must not overlap with [`Self::update_peers`].
    pub fn store(&self, file: &Path) -> io::Result<()> {
        if !self.is_stored.load(Ordering::Relaxed) {
            let keys = lock(&self.keys).clone();
            store(file, &keys)?;
            self.is_stored.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    pub fn public_key(&self) -> Vec<u8> {
        self.key_pair().public_key().as_ref().to_vec()
    }

    /// `members` has each other member's public key, or `None` to keep its stored one.
    pub fn update_peers(&self, members: BTreeMap<u64, Option<Vec<u8>>>) {
        let mut keys = lock(&self.keys);
        let known =
            |(id, key): (u64, Option<Vec<u8>>)| Some((id, key.or_else(|| keys.peers.get(&id).cloned())?));
        let peers = members.into_iter().filter_map(known).collect();
        if keys.peers != peers {
            keys.peers = peers;
            self.is_stored.store(false, Ordering::Relaxed);
        }
    }

    fn key_pair(&self) -> Ed25519KeyPair {
        let seed = lock(&self.keys).seed;
        Ed25519KeyPair::from_seed_unchecked(&seed).expect("any 32 bytes are a valid seed")
    }

    pub(super) fn sign(&self, session: &Session) -> serde_json::Result<String> {
        let message = format!("{PREFIX}{}", BASE64.encode(serde_json::to_vec(session)?));
        Ok(format!("{message}.{}", BASE64.encode(self.key_pair().sign(message.as_bytes()))))
    }

    fn verify(&self, cookie: &str) -> Option<Session> {
        let (message, signature) = cookie.rsplit_once('.')?;
        let signature = BASE64.decode(signature).ok()?;
        let mut keys = vec![self.public_key()];
        keys.extend(lock(&self.keys).peers.values().cloned());
        keys.iter().find(|key| {
            UnparsedPublicKey::new(&ED25519, key).verify(message.as_bytes(), &signature).is_ok()
        })?;
        Session::decode(cookie)
    }
}

impl Accounts {
    pub(super) fn identify_session(&self, cookie: &str) -> Result<Principal, AuthError> {
        let rejected = |problem: &str| AuthError::Rejected(format!("the session {problem}; sign in again"));
        let session = self
            .session_keys
            .verify(cookie)
            .ok_or_else(|| rejected("is not from a member of this cluster"))?;
        let issuer = self.issuers.all.iter().find(|issuer| *issuer.url == session.issuer);
        let client = issuer
            .and_then(|issuer| issuer.sign_in.as_ref())
            .filter(|client| client.client_id == session.client_id);
        let (issuer, client) =
            issuer.zip(client).ok_or_else(|| rejected("is from an issuer that was removed"))?;
        let expires_at = session.started_secs + session.lifetime_secs.min(client.session_lifetime.as_secs());
        if epoch_secs() > expires_at {
            return Err(rejected("has expired"));
        }
        Ok(Principal {
            expires_at: Some(expires_at),
            ..issuer.principal(&session.claims, IdentitySource::Session)?
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::auth::Role;
    use crate::auth::auth_file::{LoadPhase, accounts};

    const FILE: &str = "[[issuer]]\nurl = 'https://sso'\nclient_id = 'dashboard'\n\
        [[issuer.grant]]\nclaim = 'groups'\nvalue = 'ops'\nrole = 'read'\n";

    fn node(file: &str) -> Accounts {
        accounts(Path::new("auth.toml"), file.as_bytes(), LoadPhase::Startup).unwrap()
    }

    /// A session that started an hour ago, of a user in 200 groups.
    fn sign_in(node: &Accounts) -> String {
        let others = (0..198).map(|number| format!("{number:036}"));
        let groups: Vec<String> =
            ["dev".to_owned()].into_iter().chain(others).chain(["ops".to_owned()]).collect();
        let token = json!({"sub": "ann", "groups": groups});
        let session = Session {
            issuer: "https://sso".to_owned(),
            client_id: "dashboard".to_owned(),
            started_secs: epoch_secs() - 3600,
            lifetime_secs: 7200,
            claims: node.issuers.all[0].session_claims(token.as_object().unwrap()),
        };
        node.session_keys.sign(&session).unwrap()
    }

    #[test]
    fn session_is_small_and_follows_the_auth_file() {
        let first = node(FILE);
        let cookie = sign_in(&first);
        assert!(cookie.len() < 2000, "{}", cookie.len());
        for (old, new, expected) in [
            ("'read'", "'write'", Some(Role::Write)),
            ("'ops'", "'dev'", Some(Role::Read)),
            ("'ops'", "'other'", None),
            ("'dashboard'", "'other'", None),
            ("client_id", "session_lifetime = '30m'\nclient_id", None),
        ] {
            let mut changed = node(&FILE.replace(old, new));
            changed.session_keys = first.session_keys.clone();
            assert_eq!(changed.identify_session(&cookie).ok().map(|user| user.role), expected, "{new}");
        }
    }

    #[test]
    fn only_keys_of_members_are_accepted_also_after_a_restart() {
        let [first, second, restarted] = [FILE; 3].map(node);
        let cookie = sign_in(&first);
        assert!(second.identify_session(&cookie).is_err());
        second.session_keys.update_peers([(1, Some(first.session_keys.public_key()))].into());
        let dir = tempfile::tempdir().unwrap();
        second.session_keys.store(&dir.path().join("keys")).unwrap();

        restarted.session_keys.load(&dir.path().join("keys"));
        restarted.session_keys.update_peers([(1, None)].into());
        assert!(restarted.identify_session(&cookie).is_ok());
        assert!(restarted.identify_session(&sign_in(&second)).is_ok());

        let forged = Session { lifetime_secs: 9000, ..Session::decode(&cookie).unwrap() };
        let signature = cookie.rsplit('.').next().unwrap();
        let forged = format!("{PREFIX}{}.{signature}", BASE64.encode(serde_json::to_vec(&forged).unwrap()));
        assert!(restarted.identify_session(&forged).is_err());

        restarted.session_keys.update_peers(BTreeMap::new());
        assert!(restarted.identify_session(&cookie).is_err());
    }
}
