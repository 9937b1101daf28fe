//! Logs which permissions a certificate or token got, or why it got none, without flooding the log.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_support::logging::{AUDIT_TARGET, DistinctLogThrottle};
use rs_registry_support::runtime::lock;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::{AuthError, Principal};

const REJECTION_INTERVAL: Duration = Duration::from_secs(60);
/// Beyond this many per [`MIN_RETENTION`], further identities are logged at debug level.
const MAX_LOGGED_IDENTITIES: usize = 10_000;
/// A full set is retained until it is this old, or a larger fleet would log every authentication.
const MIN_RETENTION: Duration = Duration::from_secs(3600);

/// The hashes of the identities that have been logged.
struct LoggedIdentities {
    hashes: HashSet<u64>,
    since: Instant,
}

impl LoggedIdentities {
    fn new() -> Self {
        Self { hashes: HashSet::new(), since: Instant::now() }
    }

    /// Returns whether to log the identity.
    fn insert(&mut self, hash: u64) -> bool {
        if self.hashes.len() >= MAX_LOGGED_IDENTITIES {
            if self.hashes.contains(&hash) || self.since.elapsed() < MIN_RETENTION {
                return false;
            }
            *self = Self::new();
        }
        self.hashes.insert(hash)
    }
}

/// Belongs to one version of the auth file.
pub(super) struct IdentityLog {
    accepted: Mutex<LoggedIdentities>,
    rejections: Mutex<DistinctLogThrottle>,
}

impl IdentityLog {
    pub(super) fn new() -> Self {
        Self {
            accepted: Mutex::new(LoggedIdentities::new()),
            rejections: Mutex::new(DistinctLogThrottle::new(REJECTION_INTERVAL)),
        }
    }

    pub(super) fn record_sign_in_failure(&self, reason: &str) {
        if let Some(suppressed) = lock(&self.rejections).try_acquire(reason) {
            tracing::warn!(target: AUDIT_TARGET, reason, suppressed, "dashboard sign-in failed");
        }
    }

    pub(super) fn record(&self, result: &Result<Arc<Principal>, AuthError>, from: IpAddr) {
        let principal = match result {
            Ok(principal) => principal,
            Err(error) => {
                let reason = error.to_string();
                if let Some(suppressed) = lock(&self.rejections).try_acquire(&reason) {
                    tracing::warn!(target: AUDIT_TARGET, %from, reason, suppressed, "identity rejected");
                }
                return;
            }
        };
        let (who, source, role) = (&*principal.name, principal.source.as_str(), principal.role.as_str());
        let applications = principal.scope.as_ref().map(|scope| scope.applications.to_string());
        let issuer = principal.issuer.as_deref();
        let key = xxh3_64(format!("{:?}", (who, source, role, &applications, issuer)).as_bytes());
        let is_new = lock(&self.accepted).insert(key);
        if is_new {
            tracing::info!(target: AUDIT_TARGET, who, source, issuer, role, applications, %from, "identity accepted");
        } else {
            tracing::debug!(target: AUDIT_TARGET, who, source, issuer, role, applications, %from, "identity accepted");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn new_identities_are_logged_indefinitely_at_a_limited_rate() {
        let mut logged = LoggedIdentities::new();
        for hour in 0..3 {
            let first = hour * 100_000;
            let count = (first..first + 15_000).filter(|hash| logged.insert(*hash)).count();
            assert_eq!(count, 10_000, "hour {hour}");
            tokio::time::advance(MIN_RETENTION).await;
            assert!(!logged.insert(first), "a known identity is logged once");
        }
    }
}
