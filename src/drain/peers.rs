//! The wait for the clients of Eureka peers and other sites.
//!
//! This cluster cannot observe their reads. So it waits until each peer has accepted the change, and then for the
//! worst-case delay under default settings, and reports them as unconfirmed.

use std::time::Duration;

use rs_registry_api::readers::PeerWaitStatus;
use rs_registry_core::eureka::negotiate::LANE;
use rs_registry_core::registry::PeerProgress;
use rs_registry_support::runtime::millis;

use crate::config::EurekaPeer;

/// The default of `eureka.client.registry-fetch-interval-seconds`.
const FETCH_INTERVAL: Duration = Duration::from_secs(30);
/// The default of `eureka.server.response-cache-update-interval-ms`. Remote sites have no such cache.
const RESPONSE_CACHE_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerWait {
    /// The time until every client of every peer has fetched a change that the peer has.
    worst_case: Duration,
    requested: Duration,
    timeout: Duration,
    /// The log time up to which each peer must have received all changes.
    changed_ms: i64,
    /// The peers that lack the change.
    pub unaccepted: Vec<String>,
    /// When a peer last lacked the change, from the start of the drain.
    accepted_after: Duration,
}

impl PeerWait {
    /// Returns `None` without peers. A `requested` wait of zero ignores them altogether.
    pub(crate) fn new(
        peers: &[EurekaPeer],
        changed_ms: i64,
        requested: Option<Duration>,
        timeout: Duration,
    ) -> Option<Self> {
        let worst_case = peers.iter().map(worst_case).max()?;
        let requested = requested.unwrap_or(worst_case);
        let unaccepted =
            if requested.is_zero() { Vec::new() } else { peers.iter().map(EurekaPeer::name).collect() };
        Some(Self { worst_case, requested, timeout, changed_ms, unaccepted, accepted_after: Duration::ZERO })
    }

    /// `progress` holds the checkpoints that the leader has committed.
    pub(crate) fn record(&mut self, progress: &PeerProgress, elapsed: Duration) {
        if !self.unaccepted.is_empty() {
            self.accepted_after = elapsed;
            self.unaccepted.retain(|peer| progress.get(peer.as_str()).is_none_or(|ms| *ms < self.changed_ms));
        }
    }

    /// Ends within the timeout, so a drain still ends within its timeout plus its settle time, which is what termination
    /// grace periods are sized for.
    fn duration(&self) -> Duration {
        self.requested.min(self.timeout.saturating_sub(self.accepted_after))
    }

    /// Measured from the start of the drain. The settle time follows it.
    pub(crate) fn ends_after(&self) -> Duration {
        self.accepted_after + self.duration()
    }

    /// The `peers` field of a response.
    pub(crate) fn status(&self, elapsed: Duration) -> PeerWaitStatus {
        let warning = if self.duration() < self.worst_case {
            "clients of Eureka peers and other sites are not covered: the wait is shorter than their worst \
             case"
        } else {
            "clients of Eureka peers and other sites are not confirmed: the wait assumes default intervals \
             and working replication"
        };
        let left = if self.unaccepted.is_empty() {
            self.ends_after().saturating_sub(elapsed)
        } else {
            self.requested
        };
        PeerWaitStatus {
            worst_case_ms: millis(self.worst_case),
            wait_ms: millis(self.duration()),
            left_ms: millis(left),
            unaccepted: self.unaccepted.clone(),
            accepted_after_ms: millis(self.accepted_after),
            warning: warning.to_owned(),
        }
    }
}

fn worst_case(peer: &EurekaPeer) -> Duration {
    // Only another rs-registry cluster accepts a lane in its URL.
    let is_site = peer.urls.iter().all(|url| url.path().split('/').any(|segment| segment.starts_with(LANE)));
    if is_site { FETCH_INTERVAL } else { RESPONSE_CACHE_INTERVAL + FETCH_INTERVAL }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::EurekaPeers;

    const CHANGED_MS: i64 = 5000;

    fn wait(urls: &str, requested: Option<u64>, timeout: u64) -> PeerWait {
        let peers: EurekaPeers = urls.parse().expect("URLs");
        PeerWait::new(&peers, CHANGED_MS, requested.map(Duration::from_secs), Duration::from_secs(timeout))
            .expect("peers")
    }

    fn wait_secs(urls: &str, requested: Option<u64>, timeout: u64) -> u64 {
        wait(urls, requested, timeout).ends_after().as_secs()
    }

    #[test]
    fn the_slowest_peer_determines_the_wait() {
        assert_eq!(PeerWait::new(&[], CHANGED_MS, Some(FETCH_INTERVAL), FETCH_INTERVAL), None);
        assert_eq!(wait_secs("http://us/eureka/lane-eu/", None, 120), 30);
        assert_eq!(wait_secs("http://us/eureka/lane-eu/,http://lane-1/eureka", None, 120), 60);
    }

    #[test]
    fn the_wait_is_configurable_and_capped_by_the_timeout() {
        assert_eq!(wait_secs("http://eureka", Some(0), 120), 0);
        assert_eq!(wait_secs("http://eureka", Some(90), 120), 90);
        assert_eq!(wait_secs("http://eureka", None, 10), 10);
    }

    #[test]
    fn the_wait_starts_when_the_peer_has_accepted_the_change() {
        assert!(wait("http://eureka", Some(0), 120).unaccepted.is_empty());
        let mut wait = wait("http://eureka", None, 120);
        let peer: Box<str> = wait.unaccepted[0].as_str().into();
        for (received_ms, secs, is_accepted, ends_after) in
            [(CHANGED_MS - 1, 10, false, 70), (CHANGED_MS, 20, true, 80), (CHANGED_MS, 30, true, 80)]
        {
            wait.record(&[(peer.clone(), received_ms)].into(), Duration::from_secs(secs));
            assert_eq!((wait.unaccepted.is_empty(), wait.ends_after().as_secs()), (is_accepted, ends_after));
        }
    }
}
