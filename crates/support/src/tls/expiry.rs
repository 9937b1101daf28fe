//! Warns before certificates expire.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::metrics::{CertificateExpiry, Metrics, WarningKind};
use crate::runtime::WallClock;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The time before its expiry at which the warnings for a certificate begin.
const WARNING_PERIOD: Duration = Duration::from_secs(30 * 24 * 3600);
/// The time before its expiry at which a certificate needs somebody.
const URGENT_PERIOD: Duration = Duration::from_secs(7 * 24 * 3600);
/// The interval at which the dates are checked. A new certificate stops the warnings about the old one.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Logs a warning once a day for each certificate that expires soon or has expired. Runs until it is dropped.
pub async fn warn_before_expiry(metrics: Arc<Metrics>, clock: WallClock) {
    let mut warned: BTreeMap<&'static str, (CertificateExpiry, Instant)> = BTreeMap::new();
    loop {
        let now = since_epoch(&clock);
        for (purpose, end) in metrics.certificates.expiries() {
            let was_logged =
                warned.get(purpose).is_some_and(|(logged, at)| *logged == end && at.elapsed() < DAY);
            let is_urgent = Duration::from_secs(end.at) < now + URGENT_PERIOD;
            let urgent = warning(purpose, &end, now).filter(|_| is_urgent);
            metrics.warnings.set(WarningKind::Certificate, purpose, urgent);
            if let Some(warning) = warning(purpose, &end, now).filter(|_| !was_logged) {
                tracing::warn!(target: "rs_registry::tls::expiry", "{warning}");
                warned.insert(purpose, (end, Instant::now()));
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// The certificates of a node that are refused because they have ended, each with what to do.
pub fn ended_certificates(metrics: &Metrics, clock: &WallClock) -> Vec<String> {
    let now = since_epoch(clock);
    let expiries = metrics.certificates.expiries().into_iter();
    let ended = expiries.filter(|(_, end)| Duration::from_secs(end.at) < now);
    ended.filter_map(|(purpose, end)| warning(purpose, &end, now)).collect()
}

fn since_epoch(clock: &WallClock) -> Duration {
    Duration::from_millis(u64::try_from(clock.epoch_ms()).unwrap_or(0))
}

/// Says that a certificate is refused since this time, in seconds since 1970, to follow its name.
pub(super) fn has_ended(at: Duration) -> String {
    format!("has ended on {}, and is refused", httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + at))
}

/// Returns the warning for a certificate; `None` while there is enough time. `now` is the time since 1970.
fn warning(purpose: &str, end: &CertificateExpiry, now: Duration) -> Option<String> {
    let at = Duration::from_secs(end.at);
    if at > now + WARNING_PERIOD {
        return None;
    }
    let when = match at.checked_sub(now) {
        Some(left) => {
            let date = httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + at);
            format!("ends in {} days, on {date}", left.as_secs() / DAY.as_secs())
        }
        None => has_ended(at),
    };
    let file = &end.file;
    Some(match purpose {
        "peers_authority" => format!(
            "the authority of the peers' certificates in {file} {when}: add a new one to this file at every node, then \
             give each node a certificate of the new one; nodes take both up by themselves"
        ),
        _ => format!(
            "the certificate for {purpose} in {file} {when}: put a new one in its place, which this node takes up by \
             itself"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);

    fn end(at: Duration) -> CertificateExpiry {
        CertificateExpiry { at: at.as_secs(), file: "node.pem".to_owned() }
    }

    #[test]
    fn there_is_a_warning_from_thirty_days_before_the_end_on() {
        assert_eq!(warning("clients", &end(NOW + 31 * DAY), NOW), None);
        let soon = warning("clients", &end(NOW + 29 * DAY), NOW).unwrap();
        assert!(soon.contains("clients in node.pem ends in 29 days, on Sat, 13 Feb 2027"), "{soon}");
        let over = warning("peers", &end(NOW - DAY), NOW).unwrap();
        assert!(over.contains("has ended on Thu, 14 Jan 2027"), "{over}");
    }
}
