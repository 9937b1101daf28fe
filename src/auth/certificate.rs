//! Identifies a connection by its client certificate.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use rs_registry_support::input::{matches_wildcard, printable};
use rs_registry_support::runtime::lock;
use rs_registry_support::tls::ClientTlsConfigs;
use rustls::pki_types::CertificateDer;

use super::grants::{self, CertificateRule, Grant};
use super::{Accounts, AuthError, IdentitySource, Principal, epoch_secs, join_truncated};

/// How long a rejection is cached. A certificate that is not valid yet can become valid.
const REJECTION_SECS: u64 = 10;

/// A connection is closed this long before its certificate expires. Two default heartbeats fit in, so none fails.
const RECONNECT_SECS: u64 = 60;

pub(super) type CertificateResult = Result<Arc<Principal>, AuthError>;

/// The chain that a client presented. It is unverified until a request relies on it.
pub struct ClientCertificate {
    chain: Vec<CertificateDer<'static>>,
    cached: Mutex<Option<CachedResult>>,
    is_retired: AtomicBool,
}

/// Valid for one version of the auth file and of the CA.
struct CachedResult {
    accounts: Weak<Accounts>,
    tls: Weak<ClientTlsConfigs>,
    until_secs: u64,
    result: CertificateResult,
}

impl fmt::Debug for ClientCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCertificate").finish_non_exhaustive()
    }
}

impl ClientCertificate {
    pub fn new(chain: Vec<CertificateDer<'static>>) -> Self {
        Self { chain, cached: Mutex::default(), is_retired: false.into() }
    }

    /// Returns whether the connection must close after this response. Only a new handshake lets the client present a
    /// renewed certificate.
    pub fn retire_if_stale(&self, is_denied: bool) -> bool {
        let is_stale = lock(&self.cached).as_ref().is_some_and(|cached| match &cached.result {
            Ok(principal) => principal.expires_at.is_some_and(|secs| secs <= epoch_secs() + RECONNECT_SECS),
            Err(error) => is_denied && matches!(error, AuthError::Rejected(_)),
        });
        self.is_retired.fetch_or(is_stale, Ordering::Relaxed) || is_stale
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    /// Calls `on_new` unless the result is cached.
    pub(super) fn identify(
        &self,
        accounts: &Arc<Accounts>,
        tls: &Arc<ClientTlsConfigs>,
        on_new: impl FnOnce(&CertificateResult),
    ) -> CertificateResult {
        let (mut cached, now_secs) = (lock(&self.cached), epoch_secs());
        let is_current = |it: &&CachedResult| {
            it.accounts.as_ptr() == Arc::as_ptr(accounts)
                && it.tls.as_ptr() == Arc::as_ptr(tls)
                && now_secs <= it.until_secs
        };
        if let Some(cached) = cached.as_ref().filter(is_current) {
            return cached.result.clone();
        }
        let result = self.verify(&accounts.certificates, tls).map(Arc::new);
        on_new(&result);
        let until_secs =
            result.as_ref().ok().and_then(|it| it.expires_at).unwrap_or(now_secs + REJECTION_SECS);
        let (accounts, tls) = (Arc::downgrade(accounts), Arc::downgrade(tls));
        cached.insert(CachedResult { accounts, tls, until_secs, result }).result.clone()
    }

    fn verify(&self, rules: &[CertificateRule], tls: &ClientTlsConfigs) -> Result<Principal, AuthError> {
        let verified = tls.client_ca.as_ref().ok_or(AuthError::MissingCredentials)?.verify(&self.chain);
        let verified =
            verified.map_err(|problem| AuthError::Rejected(format!("the client certificate {problem}")))?;
        let names = &verified.names;
        let rules: Vec<&CertificateRule> =
            rules.iter().filter(|rule| names.iter().any(|name| matches(rule, name))).collect();
        let name = names.iter().find(|name| rules.iter().any(|rule| matches(rule, name)));
        let grants: Vec<&Grant> = rules.iter().map(|rule| &rule.grant).collect();
        let principal = name.map(|name| grants::principal(name, IdentitySource::Certificate, &grants));
        let principal = principal.transpose()?.flatten().ok_or_else(|| {
            let names = printable(&join_truncated(names));
            AuthError::NoGrant(format!(
                "no [[certificate]] in the auth file matches the client certificate's names: [{names}]"
            ))
        })?;
        Ok(Principal { expires_at: verified.expires_at, ..principal })
    }
}

/// A DNS pattern such as `*.shop.internal` must not match a URI whose path ends that way.
fn matches(rule: &CertificateRule, name: &str) -> bool {
    let allows_uri = rule.pattern == "*" || rule.pattern.contains(':');
    (allows_uri || !name.contains("://")) && matches_wildcard(&rule.pattern, name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Role;

    #[test]
    fn dns_pattern_does_not_match_a_uri() {
        let uri = "spiffe://example.org/ns/other/sa/x.shop.internal";
        let matched = [
            ("*.shop.internal", "x.shop.internal"),
            ("*.shop.internal", uri),
            ("spiffe://*", uri),
            ("*", uri),
        ]
        .map(|(pattern, name)| {
            let grant = Grant { role: Role::Read, scope: None };
            matches(&CertificateRule { pattern: pattern.into(), grant }, name)
        });
        assert_eq!(matched, [true, false, true, true]);
    }
}
