//! Self-checks for a node's own certificates: when they expire and whether peers will accept them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use rustls::client::danger::ServerCertVerifier;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, Error, RootCertStore};
use tokio::time::Instant;

use super::CaVerifier;
use super::fields::CertificateFields;
use crate::metrics::{CertificateExpiry, Metrics, WarningKind};
use crate::runtime::WallClock;
use crate::tls::crypto_provider;

/// Verifies a server certificate chain as a client would, except for the host name check.
fn verify(certs: &[CertificateDer], roots: &RootCertStore, now: UnixTime) -> Result<(), Error> {
    let Some((leaf, intermediates)) = certs.split_first() else {
        return Err(Error::NoCertificatesPresented);
    };
    let algorithms = crypto_provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(
        &ParsedCertificate::try_from(leaf)?,
        roots,
        intermediates,
        now,
        algorithms,
    )
}

/// Returns a certificate's expiry time in seconds since the Unix epoch, or `None` if it cannot be parsed.
pub(crate) fn expiry(cert: &CertificateDer) -> Option<u64> {
    CertificateFields::parse(cert).ok().map(|fields| fields.expiry())
}

/// Returns the earliest expiry time in a chain.
pub(crate) fn chain_expiry(certs: &[CertificateDer]) -> Option<u64> {
    certs.iter().filter_map(expiry).min()
}

/// Returns the expiry time of the CA that issued `certs`. The CA file holds several CAs during a rotation.
pub(crate) fn ca_expiry(ca_certs: &[CertificateDer], certs: &[CertificateDer]) -> Option<u64> {
    // Verify at a time when the chain is still valid; an expired chain would match no issuer.
    let valid = UnixTime::since_unix_epoch(Duration::from_secs(chain_expiry(certs)?));
    let is_issuer = |ca: &&CertificateDer| {
        let mut roots = RootCertStore::empty();
        roots.add((**ca).clone().into_owned()).is_ok() && verify(certs, &roots, valid).is_ok()
    };
    let issuer = ca_certs.iter().filter(is_issuer).filter_map(expiry).max();
    issuer.or_else(|| ca_certs.iter().filter_map(expiry).max())
}

/// Checks that peers will accept `certs`, both as the server certificate for `peer_addr` and as a client
/// certificate. Returns the error that a peer would see.
pub(crate) fn verify_as_peer(
    certs: &[CertificateDer],
    verifier: &CaVerifier,
    peer_addr: &str,
) -> Result<(), Error> {
    let now = UnixTime::now();
    let Some((leaf, intermediates)) = certs.split_first() else {
        return Err(Error::NoCertificatesPresented);
    };
    let host = peer_addr.rsplit_once(':').map_or(peer_addr, |(host, _)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host).map_err(|error| Error::General(error.to_string()))?;
    verifier.verify_server_cert(leaf, intermediates, &name, &[], now)?;
    verifier.verify_client_cert(leaf, intermediates, now).map(drop)
}

/// Checks what every client checks. The node knows neither their CAs nor the host names that they use.
pub(super) fn verify_as_server(certs: &[CertificateDer]) -> Result<(), Error> {
    use CertificateError::{ExpiredContext, InvalidPurposeContext, NotValidYetContext};
    match verify(certs, &RootCertStore::empty(), UnixTime::now()) {
        Err(Error::InvalidCertificate(
            problem @ (ExpiredContext { .. } | NotValidYetContext { .. } | InvalidPurposeContext { .. }),
        )) => Err(problem.into()),
        _ => Ok(()),
    }
}

/// Keeps a certificate that others would reject from replacing a usable one. If the node has no usable one, as at
/// startup, it is loaded with a warning.
pub(super) struct ReloadGate {
    setting: &'static str,
    has_usable: AtomicBool,
    metrics: Arc<Metrics>,
}

impl ReloadGate {
    pub(super) fn new(setting: &'static str, metrics: Arc<Metrics>) -> Self {
        Self { setting, has_usable: false.into(), metrics }
    }

    pub(super) fn admit(&self, problem: Option<String>) -> anyhow::Result<()> {
        let had_usable = self.has_usable.fetch_or(problem.is_none(), Ordering::Relaxed);
        if had_usable && let Some(problem) = problem {
            anyhow::bail!(problem);
        }
        self.metrics.warnings.set(WarningKind::UnusableCertificate, self.setting, problem);
        Ok(())
    }
}

const DAY: Duration = Duration::from_secs(24 * 3600);
/// How long before expiry to start logging warnings.
const WARNING_PERIOD: Duration = Duration::from_secs(30 * 24 * 3600);
/// How long before expiry to raise a node warning that requires operator action.
const URGENT_PERIOD: Duration = Duration::from_secs(7 * 24 * 3600);
/// How often expiry times are checked. Rotating a certificate clears its warnings at the next check.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Logs a daily warning for each certificate that has expired or will expire soon. Runs until dropped.
pub async fn warn_before_expiry(metrics: Arc<Metrics>, clock: WallClock) {
    let mut warned: BTreeMap<&'static str, (CertificateExpiry, Instant)> = BTreeMap::new();
    loop {
        let now = since_epoch(&clock);
        for (purpose, expiry) in metrics.certificates.expiries() {
            let was_logged =
                warned.get(purpose).is_some_and(|(logged, at)| *logged == expiry && at.elapsed() < DAY);
            let is_urgent = Duration::from_secs(expiry.expires_at) < now + URGENT_PERIOD;
            let urgent = warning(purpose, &expiry, now).filter(|_| is_urgent);
            metrics.warnings.set(WarningKind::Certificate, purpose, urgent);
            if let Some(warning) = warning(purpose, &expiry, now).filter(|_| !was_logged) {
                tracing::warn!(target: "rs_registry::tls::expiry", "{warning}");
                warned.insert(purpose, (expiry, Instant::now()));
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Returns a message, including the fix, for each of this node's expired certificates.
pub fn expired_certificates(metrics: &Metrics, clock: &WallClock) -> Vec<String> {
    let now = since_epoch(clock);
    let expiries = metrics.certificates.expiries().into_iter();
    let expired = expiries.filter(|(_, expiry)| Duration::from_secs(expiry.expires_at) < now);
    expired.filter_map(|(purpose, expiry)| warning(purpose, &expiry, now)).collect()
}

fn since_epoch(clock: &WallClock) -> Duration {
    Duration::from_millis(u64::try_from(clock.epoch_ms()).unwrap_or(0))
}

/// Formats the phrase that follows a certificate's name once it has expired. `at` is relative to the epoch.
pub(super) fn describe_expired(at: Duration) -> String {
    format!("expired on {} and is no longer accepted", httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + at))
}

/// Returns the warning for a certificate, or `None` if expiry is still far off. `now` is relative to the
/// epoch.
fn warning(purpose: &str, expiry: &CertificateExpiry, now: Duration) -> Option<String> {
    let at = Duration::from_secs(expiry.expires_at);
    if at > now + WARNING_PERIOD {
        return None;
    }
    let when = match at.checked_sub(now) {
        Some(remaining) => {
            let date = httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + at);
            format!("expires in {} days, on {date}", remaining.as_secs() / DAY.as_secs())
        }
        None => describe_expired(at),
    };
    let file = &expiry.file;
    Some(match purpose {
        "peers_authority" => format!(
            "the peer CA certificate in {file} {when}: add a new CA to this file on every node and to \
             every client that trusts the old one, then issue each node a certificate from it; nodes reload \
             both automatically"
        ),
        _ => format!(
            "the certificate for {purpose} in {file} {when}: replace it; the node reloads the file \
             automatically"
        ),
    })
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use rs_registry_testkit::test_ca::TestCa;
    use rustls::pki_types::pem::PemObject;

    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    fn der(pem: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
    }

    fn seconds(time: SystemTime) -> u64 {
        time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs()
    }

    fn check(ca: &TestCa, cert: &str, peer_addr: &str) -> Result<(), Error> {
        let verifier = CaVerifier::parse("ca.pem".as_ref(), ca.pem().as_bytes()).unwrap();
        verify_as_peer(&[der(cert)], &verifier, peer_addr)
    }

    #[test]
    fn reads_expiry_of_valid_and_expired_certificates() {
        for not_after in [SystemTime::now() + 10 * DAY, SystemTime::now() - 10 * DAY] {
            let ca = TestCa::expiring_at(not_after + DAY);
            let cert = der(&ca.issue_until("node", not_after).cert);
            assert_eq!(expiry(&cert), Some(seconds(not_after)));
            let (newer, issuer) = (TestCa::new(), der(&ca.pem()));
            assert_eq!(expiry(&issuer), Some(seconds(not_after + DAY)));
            assert_eq!(ca_expiry(&[der(&newer.pem()), issuer], &[cert]), Some(seconds(not_after + DAY)));
        }
        assert_eq!(expiry(&CertificateDer::from(vec![1, 2, 3])), None);
    }

    #[test]
    fn detects_certificates_that_peers_would_reject() {
        let ca = TestCa::new();
        let leaf = ca.issue("node1.internal").cert;
        assert_eq!(check(&ca, &leaf, "node1.internal:9761"), Ok(()));
        assert_eq!(check(&ca, &ca.issue("::1").cert, "[::1]:9761"), Ok(()));
        let error = check(&ca, &leaf, "10.0.0.1:9761").unwrap_err().to_string();
        assert!(error.contains("10.0.0.1") && error.contains("node1.internal"), "{error}");
        let error = check(&TestCa::new(), &leaf, "node1.internal:9761").unwrap_err().to_string();
        assert!(error.contains("BadSignature"), "{error}");
        let expired = ca.issue_until("node1.internal", SystemTime::now() - DAY).cert;
        let error = check(&ca, &expired, "node1.internal:9761").unwrap_err().to_string();
        assert!(error.contains("expired"), "{error}");
    }

    const NOW: Duration = Duration::from_secs(1_800_000_000);

    fn expiring_at(at: Duration) -> CertificateExpiry {
        CertificateExpiry { expires_at: at.as_secs(), file: "node.pem".to_owned() }
    }

    #[test]
    fn warns_starting_thirty_days_before_expiry() {
        assert_eq!(warning("clients", &expiring_at(NOW + 31 * DAY), NOW), None);
        let soon = warning("clients", &expiring_at(NOW + 29 * DAY), NOW).unwrap();
        assert!(soon.contains("clients in node.pem expires in 29 days, on Sat, 13 Feb 2027"), "{soon}");
        let expired = warning("peers", &expiring_at(NOW - DAY), NOW).unwrap();
        assert!(expired.contains("expired on Thu, 14 Jan 2027"), "{expired}");
    }
}
