//! Authenticates requests.
//!
//! Verification is slow, so only a few run concurrently and excess requests are rejected immediately. A flood
//! of bad passwords therefore cannot delay clients whose credentials are cached. Concurrent requests with the
//! same credentials share one verification, for example when all instances of a service restart together.

use std::collections::HashMap;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_support::input::{Watched, Watcher};
use rs_registry_support::runtime::{blocking, lock};
use tokio::sync::watch;

use super::accounts::{Accounts, Tag, TagPrefix};
use super::auth_file::LoadPhase;
use super::credentials::Credentials;
use super::rate_limiter::RateLimiter;
use super::{Principal, auth_file};

const MAX_VERIFICATIONS: usize = 2;
/// Per-address rate and burst limits on verifications, which slow down password guessing.
const GUESSES_PER_SECOND: NonZeroU32 = NonZeroU32::new(5).expect("nonzero");
const GUESS_BURST: NonZeroU32 = NonZeroU32::new(50).expect("nonzero");

/// Why authentication failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The credentials are missing or invalid.
    Unknown,
    /// Too many other verifications are in flight.
    Busy,
    /// The source address exceeded its rate limit. Contains the time to wait before retrying.
    TooManyGuesses(Duration),
}

type Verdict = Option<Option<Arc<Principal>>>;
type Verifying = HashMap<TagPrefix, (Tag, watch::Receiver<Verdict>)>;

pub struct Authenticator {
    accounts: Watched<Accounts>,
    verifying: Arc<Mutex<Verifying>>,
    guesses: RateLimiter,
}

impl Authenticator {
    /// Loads the accounts from `auth_file`. Run the returned watcher to pick up changes to the file.
    pub fn from_file(auth_file: PathBuf) -> anyhow::Result<(Self, Watcher<Accounts>)> {
        let files = vec![auth_file.clone()];
        let is_loaded = AtomicBool::new(false);
        let (accounts, watcher) = Watcher::new("auth file", files, move |contents| {
            let phase =
                if is_loaded.swap(true, Ordering::Relaxed) { LoadPhase::Reload } else { LoadPhase::Startup };
            auth_file::accounts(&auth_file, contents.first().map_or(&[], Vec::as_slice), phase)
        })?;
        let guesses = RateLimiter::new(GUESSES_PER_SECOND, GUESS_BURST);
        Ok((Self { accounts, verifying: Arc::default(), guesses }, watcher))
    }

    /// Resolves an `Authorization` header to a principal.
    pub async fn authenticate(&self, header: Option<&[u8]>, from: IpAddr) -> Result<Arc<Principal>, Refusal> {
        let accounts = self.accounts.current();
        let Some(header) = header else {
            return accounts.anonymous().cloned().ok_or(Refusal::Unknown);
        };
        let credentials = Credentials::parse(header).ok_or(Refusal::Unknown)?;
        let tag = accounts.tag(&credentials);
        if let Some(principal) = accounts.remembered(&tag) {
            return Ok(principal);
        }
        let mut verdict = self.verification(accounts, credentials, tag, from)?;
        let verdict = verdict.wait_for(Option::is_some).await;
        let principal = verdict.map_err(|_| Refusal::Busy)?.clone().flatten();
        principal.ok_or(Refusal::Unknown)
    }

    /// Captures the current version of the accounts. Call this before authenticating the request.
    pub fn rights(&self) -> Rights {
        Rights { accounts: self.accounts.clone(), then: self.accounts.current() }
    }

    /// Joins the in-flight verification of these credentials, or starts a new one.
    fn verification(
        &self,
        accounts: Arc<Accounts>,
        credentials: Credentials,
        tag: Tag,
        from: IpAddr,
    ) -> Result<watch::Receiver<Verdict>, Refusal> {
        let mut verifying = lock(&self.verifying);
        if let Some((_, verdict)) = verifying.get(&tag.prefix()).filter(|(other, _)| other.equals(&tag)) {
            return Ok(verdict.clone());
        }
        if verifying.len() >= MAX_VERIFICATIONS {
            return Err(Refusal::Busy);
        }
        self.guesses.check(from).map_err(Refusal::TooManyGuesses)?;
        let (sender, verdict) = watch::channel(None);
        verifying.insert(tag.prefix(), (tag, verdict.clone()));
        drop(verifying);
        let place = Place { verifying: self.verifying.clone(), tag };
        // Spawn a task, because other requests may still be waiting for the result if this one is canceled.
        tokio::spawn(async move {
            let name = credentials.name.clone();
            let verified = blocking(move || accounts.verify(&credentials, tag)).await;
            drop(place);
            if let Ok(principal) = verified {
                if principal.is_none() {
                    tracing::warn!(target: rs_registry_support::logging::AUDIT_TARGET, who = name.as_str(), %from, "wrong credentials");
                }
                sender.send_replace(Some(principal));
            }
        });
        Ok(verdict)
    }
}

/// Detects whether the auth file was reloaded after a request was authenticated. Streams are closed when that
/// happens, which forces their clients to authenticate again.
#[derive(Clone)]
pub struct Rights {
    accounts: Watched<Accounts>,
    then: Arc<Accounts>,
}

impl Rights {
    pub fn hold(&self) -> bool {
        Arc::ptr_eq(&self.accounts.current(), &self.then)
    }
}

/// One of the limited verification slots. Released on drop, however the verification ends.
struct Place {
    verifying: Arc<Mutex<Verifying>>,
    tag: Tag,
}

impl Drop for Place {
    fn drop(&mut self) {
        lock(&self.verifying).remove(&self.tag.prefix());
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;
    use futures_util::future::join_all;

    use super::*;
    use crate::auth::password_hash::hash;

    const FROM: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const SECRET: &str = "long enough";

    fn open(anonymous: &str) -> Authenticator {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("auth.toml");
        let hash = hash(SECRET.as_bytes()).unwrap();
        let user = format!("[[user]]\nname = \"eve\"\npassword_hash = \"{hash}\"\nrole = \"write\"\n");
        std::fs::write(&file, format!("anonymous = \"{anonymous}\"\n{user}")).unwrap();
        Authenticator::from_file(file).unwrap().0
    }

    fn basic(secret: &str) -> Vec<u8> {
        format!("Basic {}", BASE64_STANDARD.encode(format!("eve:{secret}"))).into_bytes()
    }

    #[tokio::test]
    async fn many_with_the_same_credentials_share_one_verification() {
        let (authenticator, right) = (open("none"), basic(SECRET));
        let many = 2 * GUESS_BURST.get();
        let all = join_all((0..many).map(|_| authenticator.authenticate(Some(&right), FROM))).await;
        assert!(
            all.iter().all(|result| result.as_ref().is_ok_and(|principal| &*principal.name == "eve")),
            "{all:?}"
        );
    }

    #[tokio::test]
    async fn only_a_few_guesses_are_verified_at_once() {
        let authenticator = open("none");
        let guesses: Vec<_> = (0..10).map(|n| basic(&format!("guess {n}"))).collect();
        let all = join_all(guesses.iter().map(|guess| authenticator.authenticate(Some(guess), FROM))).await;
        let count =
            |refusal: &Refusal| all.iter().filter(|result| result.as_ref().err() == Some(refusal)).count();
        assert_eq!(count(&Refusal::Unknown), MAX_VERIFICATIONS);
        assert_eq!(count(&Refusal::Busy), all.len() - MAX_VERIFICATIONS);
        assert!(
            authenticator.authenticate(Some(&basic(SECRET)), FROM).await.is_ok(),
            "verification permits were not released"
        );
    }

    #[tokio::test]
    async fn guesses_of_an_address_are_limited_and_verified_credentials_are_not() {
        let (authenticator, right) = (open("none"), basic(SECRET));
        assert!(authenticator.authenticate(Some(&right), FROM).await.is_ok());
        while authenticator.guesses.check(FROM).is_ok() {}
        let refusal = authenticator.authenticate(Some(&basic("wrong")), FROM).await.unwrap_err();
        assert!(matches!(refusal, Refusal::TooManyGuesses(_)), "{refusal:?}");
        assert!(authenticator.authenticate(Some(&right), FROM).await.is_ok());
    }

    #[tokio::test]
    async fn only_requests_without_credentials_are_anonymous() {
        assert_eq!(open("none").authenticate(None, FROM).await.err(), Some(Refusal::Unknown));
        let authenticator = open("read");
        assert_eq!(authenticator.authenticate(None, FROM).await.unwrap().role, crate::auth::Role::Read);
        assert_eq!(
            authenticator.authenticate(Some(&basic("wrong")), FROM).await.err(),
            Some(Refusal::Unknown)
        );
    }
}
