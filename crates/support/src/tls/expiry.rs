//! Warns before certificates expire.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::metrics::{CertificateExpiry, Metrics, WarningKind};
use crate::runtime::WallClock;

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
            "the peer CA certificate in {file} {when}: add a new CA to this file on every node, then \
             issue each node a certificate from it; both are reloaded automatically"
        ),
        _ => format!(
            "the certificate for {purpose} in {file} {when}: replace it; the node reloads the file \
             automatically"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);

    fn expiry(at: Duration) -> CertificateExpiry {
        CertificateExpiry { expires_at: at.as_secs(), file: "node.pem".to_owned() }
    }

    #[test]
    fn warns_starting_thirty_days_before_expiry() {
        assert_eq!(warning("clients", &expiry(NOW + 31 * DAY), NOW), None);
        let soon = warning("clients", &expiry(NOW + 29 * DAY), NOW).unwrap();
        assert!(soon.contains("clients in node.pem expires in 29 days, on Sat, 13 Feb 2027"), "{soon}");
        let expired = warning("peers", &expiry(NOW - DAY), NOW).unwrap();
        assert!(expired.contains("expired on Thu, 14 Jan 2027"), "{expired}");
    }
}
