//! Verifies credentials that are not known to be valid, within a per-address rate limit.
//!
//! Verification is slow, so only a few run concurrently. Only distinct credentials count toward the limits:
//! concurrent requests share one verification, and a failure is cached, because a client with a stale password
//! repeats it with every request.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_support::logging::{AUDIT_TARGET, LogThrottle};
use rs_registry_support::runtime::{blocking, lock};
use tokio::sync::watch;

use super::AuthError;
use super::credentials::Credentials;
use super::rate_limiter::RateLimiter;
use super::stored_secret::{AccountSecrets, CredentialTag};

pub(super) const MAX_CONCURRENT_VERIFICATIONS: usize = 2;
/// Per-address rate and burst limits on verifications, which slow down password guessing.
const VERIFICATIONS_PER_SECOND: NonZeroU32 = NonZeroU32::new(5).expect("nonzero");
pub(super) const VERIFICATION_BURST: NonZeroU32 = NonZeroU32::new(50).expect("nonzero");
const MAX_CACHED_FAILURES: usize = 8192;
/// Minimum interval between warnings about credentials that have failed before.
const REPEAT_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Whether the credentials are valid; `None` while the verification is in flight.
type VerificationResult = watch::Receiver<Option<bool>>;

pub(super) struct Verifier {
    verifications: Arc<Mutex<Verifications>>,
    guesses: RateLimiter,
    repeat_warning: Mutex<LogThrottle>,
}

#[derive(Default)]
struct Verifications {
    in_flight: HashMap<CredentialTag, VerificationResult>,
    failed: FailureCache,
}

impl Verifier {
    pub(super) fn new() -> Self {
        Self {
            verifications: Arc::default(),
            guesses: RateLimiter::new(VERIFICATIONS_PER_SECOND, VERIFICATION_BURST),
            repeat_warning: Mutex::new(LogThrottle::new(REPEAT_LOG_INTERVAL)),
        }
    }

    /// Fails immediately with [`AuthError::Busy`] or [`AuthError::RateLimited`] if a limit is reached.
    pub(super) async fn verify(
        &self,
        secrets: &AccountSecrets,
        credentials: &Arc<Credentials>,
        from: IpAddr,
    ) -> Result<(), AuthError> {
        let mut result = self.join_or_start(secrets, credentials, from)?;
        let is_valid = *result.wait_for(Option::is_some).await.map_err(|_| AuthError::Busy)? == Some(true);
        is_valid.then_some(()).ok_or(AuthError::InvalidCredentials)
    }

    fn join_or_start(
        &self,
        secrets: &AccountSecrets,
        credentials: &Arc<Credentials>,
        from: IpAddr,
    ) -> Result<VerificationResult, AuthError> {
        let tag = secrets.tag(credentials);
        let mut verifications = lock(&self.verifications);
        if verifications.failed.touch(tag) {
            drop(verifications);
            let suppressed = lock(&self.repeat_warning).try_acquire();
            if suppressed.is_some() {
                log_failure(credentials, from, suppressed);
            }
            return Err(AuthError::InvalidCredentials);
        }
        if let Some(result) = verifications.in_flight.get(&tag) {
            return Ok(result.clone());
        }
        if verifications.in_flight.len() >= MAX_CONCURRENT_VERIFICATIONS {
            return Err(AuthError::Busy);
        }
        self.guesses.check(from).map_err(AuthError::RateLimited)?;
        let (sender, result) = watch::channel(None);
        verifications.in_flight.insert(tag, result.clone());
        drop(verifications);
        let permit = VerificationPermit { verifications: self.verifications.clone(), tag };
        let secrets = secrets.clone();
        let credentials = credentials.clone();
        // Spawn a task, because other requests may still be waiting for the result if this one is canceled.
        tokio::spawn(async move {
            let candidate = credentials.clone();
            let Ok(is_valid) = blocking(move || secrets.verify(&candidate)).await else {
                return;
            };
            if !is_valid {
                lock(&permit.verifications).failed.insert(tag);
                log_failure(&credentials, from, None);
            }
            drop(permit);
            sender.send_replace(Some(is_valid));
        });
        Ok(result)
    }
}

/// `suppressed` counts the repeated failures, of any client, that were not logged since the last such line.
pub(super) fn log_failure(credentials: &Credentials, from: IpAddr, suppressed: Option<u64>) {
    tracing::warn!(target: AUDIT_TARGET, who = credentials.name.as_str(), %from, suppressed, "wrong credentials");
}

/// One of the limited verification slots. Released on drop, however the verification ends.
struct VerificationPermit {
    verifications: Arc<Mutex<Verifications>>,
    tag: CredentialTag,
}

impl Drop for VerificationPermit {
    fn drop(&mut self) {
        lock(&self.verifications).in_flight.remove(&self.tag);
    }
}

/// Recently used invalid credentials. When the current generation is full, it replaces the previous one.
#[derive(Default)]
struct FailureCache {
    current: HashSet<CredentialTag>,
    previous: HashSet<CredentialTag>,
}

impl FailureCache {
    fn insert(&mut self, tag: CredentialTag) {
        if self.current.len() >= MAX_CACHED_FAILURES / 2 {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert(tag);
    }

    /// Returns whether `tag` is cached, and marks it as recently used.
    fn touch(&mut self, tag: CredentialTag) -> bool {
        if self.previous.remove(&tag) {
            self.insert(tag);
        }
        self.current.contains(&tag)
    }
}

#[cfg(test)]
impl Verifier {
    /// Creates a verifier that allows each address `burst` verifications, and then one per second.
    pub(super) fn with_burst(burst: u32) -> Self {
        let burst = NonZeroU32::new(burst).expect("nonzero");
        Self { guesses: RateLimiter::new(NonZeroU32::MIN, burst), ..Self::new() }
    }

    pub(super) fn exhaust_rate_limit(&self, from: IpAddr) {
        while self.guesses.check(from).is_ok() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::credentials::CredentialKind;

    #[test]
    fn failure_cache_is_bounded_and_retains_repeated_failures() {
        let secrets = AccountSecrets::new(String::new(), None).unwrap();
        let tag = |n: usize| {
            secrets.tag(&Credentials { kind: CredentialKind::User, name: n.to_string(), secret: Vec::new() })
        };
        let (mut cache, repeated) = (FailureCache::default(), tag(0));
        cache.insert(repeated);
        for n in 1..3 * MAX_CACHED_FAILURES {
            cache.insert(tag(n));
            assert!(n % 1000 != 0 || cache.touch(repeated), "evicted after {n} others");
            assert!(cache.current.len() + cache.previous.len() <= MAX_CACHED_FAILURES);
        }
        assert!(!cache.touch(tag(1)));
    }
}
