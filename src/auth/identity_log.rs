//! Logs which permissions a certificate or token got, or why it got none, without flooding the log.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rs_registry_support::logging::{AUDIT_TARGET, DistinctLogThrottle};
use rs_registry_support::runtime::lock;
use xxhash_rust::xxh3::xxh3_64;

use super::{AuthError, Principal};

const REJECTION_INTERVAL: Duration = Duration::from_secs(60);
/// Beyond this, further identities are logged at debug level until the auth file changes.
const MAX_LOGGED_IDENTITIES: usize = 10_000;

/// Belongs to one version of the auth file.
pub(super) struct IdentityLog {
    accepted: Mutex<HashSet<u64>>,
    rejections: Mutex<DistinctLogThrottle>,
}

impl IdentityLog {
    pub(super) fn new() -> Self {
        Self {
            accepted: Mutex::default(),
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
        let mut accepted = lock(&self.accepted);
        if accepted.len() < MAX_LOGGED_IDENTITIES && accepted.insert(key) {
            tracing::info!(target: AUDIT_TARGET, who, source, issuer, role, applications, %from, "identity accepted");
        } else {
            tracing::debug!(target: AUDIT_TARGET, who, source, issuer, role, applications, %from, "identity accepted");
        }
    }
}
