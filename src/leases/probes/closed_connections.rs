//! Notices when a client closes the connection that it had kept open for its heartbeats. A killed process does that
//! long before its next heartbeat is due. So does a restarted proxy, so this is only a reason to probe. A dead host
//! closes nothing, so these connections use TCP keepalive, whose timeout closes them.
//!
//! A follower passes them on to the leader. The leader probes each instance once, the newest first, so that a crash does
//! not wait behind the connections of a large outage, and refers those that fail to an investigation.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::from_fn;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rs_registry_core::registry::{InstanceKey, ProbeResult};
use rs_registry_support::runtime::{self, lock};
use tokio::time::{Instant, sleep};

use super::Prober;
use super::investigation::Suspect;

/// The time for a client to renew or deregister on another connection.
const RECONNECT_GRACE: Duration = Duration::from_secs(1);
const SCAN_INTERVAL: Duration = Duration::from_millis(250);
/// Bounds the size of a request to the leader.
const MAX_PER_REPORT: usize = 1000;

/// The successful heartbeats of one client connection.
#[derive(Debug, Default)]
pub struct ConnectionHeartbeats(Mutex<Heartbeats>);

#[derive(Debug, Default)]
enum Heartbeats {
    #[default]
    None,
    /// Many clients open a connection for each heartbeat.
    First(InstanceKey),
    Repeated {
        key: InstanceKey,
        renew_seq: u64,
    },
    /// Several instances have used it, so it comes from a proxy.
    Shared,
}

impl ConnectionHeartbeats {
    /// Returns whether this heartbeat is the first to show that one instance keeps the connection open.
    pub(super) fn record(&self, key: InstanceKey, renew_seq: u64) -> bool {
        let mut heartbeats = lock(&self.0);
        let is_first_reuse = matches!(&*heartbeats, Heartbeats::First(known) if *known == key);
        *heartbeats = match &*heartbeats {
            Heartbeats::None => Heartbeats::First(key),
            Heartbeats::First(known) | Heartbeats::Repeated { key: known, .. } if *known == key => {
                Heartbeats::Repeated { key, renew_seq }
            }
            _ => Heartbeats::Shared,
        };
        is_first_reuse
    }

    /// The last renewal, if one instance kept this connection open from one heartbeat to the next.
    fn repeated_renewal(&self) -> Option<(InstanceKey, u64)> {
        match &*lock(&self.0) {
            Heartbeats::Repeated { key, renew_seq } => Some((key.clone(), *renew_seq)),
            _ => None,
        }
    }
}

/// The closed connections that await a probe, with the last renewal on each: at most one per instance.
#[derive(Debug, Default)]
pub(super) struct ClosedConnections {
    by_instance: BTreeMap<InstanceKey, (u64, Instant)>,
    by_due_time: BTreeSet<(Instant, InstanceKey)>,
}

impl ClosedConnections {
    fn insert(&mut self, key: InstanceKey, renew_seq: u64, delay: Duration) {
        if let Some((known_seq, due_at)) = self.by_instance.get(&key) {
            if *known_seq >= renew_seq {
                return;
            }
            self.by_due_time.remove(&(*due_at, key.clone()));
        }
        let due_at = Instant::now() + delay;
        self.by_due_time.insert((due_at, key.clone()));
        self.by_instance.insert(key, (renew_seq, due_at));
    }

    fn pop_newest_due(&mut self) -> Option<(InstanceKey, u64)> {
        let now = Instant::now();
        let newest = self.by_due_time.iter().rfind(|(due_at, _)| *due_at <= now)?.clone();
        self.by_due_time.remove(&newest);
        let (key, (renew_seq, _)) = self.by_instance.remove_entry(&newest.1)?;
        Some((key, renew_seq))
    }
}

impl Prober {
    /// Call this when a connection has ended, unless this node closed it in order to stop.
    pub fn record_close(&self, connection: &ConnectionHeartbeats) {
        if let Some((key, renew_seq)) = connection.repeated_renewal() {
            self.queue_closed_connection(key, renew_seq, RECONNECT_GRACE);
        }
    }

    /// A follower's report. Its client has had the time to reconnect.
    pub(crate) fn record_reported_close(&self, key: InstanceKey, renew_seq: u64) {
        self.queue_closed_connection(key, renew_seq, Duration::ZERO);
    }

    fn queue_closed_connection(&self, key: InstanceKey, renew_seq: u64, delay: Duration) {
        if self.is_last_renewal(&key, renew_seq) {
            lock(&self.closed_connections).insert(key, renew_seq, delay);
        }
    }

    fn next_closed_connection(&self) -> Option<(InstanceKey, u64)> {
        loop {
            let (key, renew_seq) = lock(&self.closed_connections).pop_newest_due()?;
            if self.is_last_renewal(&key, renew_seq) {
                return Some((key, renew_seq));
            }
        }
    }

    fn is_last_renewal(&self, key: &InstanceKey, renew_seq: u64) -> bool {
        let view = self.machine.view();
        let instance = view.application(&key.app).and_then(|app| app.instance(key.id.as_str()));
        instance.is_some_and(|instance| instance.renew_seq() == renew_seq)
    }

    /// Runs until dropped.
    pub(super) async fn report_closed_connections(&self) {
        loop {
            sleep(SCAN_INTERVAL).await;
            if lock(&self.closed_connections).by_instance.is_empty() {
                continue;
            }
            let status = self.consensus.status();
            let Some(leader) = status.leader_id.filter(|leader| *leader != status.node_id) else { continue };
            let closed: Vec<_> = from_fn(|| self.next_closed_connection()).take(MAX_PER_REPORT).collect();
            if !closed.is_empty() && !self.peers.report_closed(leader, &closed).await {
                for (key, renew_seq) in closed {
                    self.queue_closed_connection(key, renew_seq, Duration::ZERO);
                }
            }
        }
    }

    /// Must run while this node is the leader; runs until dropped.
    pub(super) async fn probe_closed_connections(&self) {
        let mut probes = FuturesUnordered::new();
        let mut scans = runtime::interval(SCAN_INTERVAL);
        loop {
            tokio::select! {
                biased;
                Some(()) = probes.next() => {}
                _ = scans.tick() => {}
            }
            while probes.len() < self.closed_connector.connections
                && self.can_judge()
                && let Some((key, renew_seq)) = self.next_closed_connection()
            {
                probes.push(self.probe_disconnected(key, renew_seq));
            }
        }
    }

    async fn probe_disconnected(&self, key: InstanceKey, renew_seq: u64) {
        let target = lock(&self.targets).get(&key.app, &key.id);
        let Some(target) = target.filter(|target| target.has_baseline) else { return };
        let started_at = Instant::now();
        let Some((result, _)) = self.probe_if_permitted(&self.closed_connector, &key, target).await else {
            return;
        };
        let queue = match result {
            ProbeResult::Refused => &self.refusals,
            ProbeResult::TimedOut => &self.silences,
            ProbeResult::Accepted | ProbeResult::LocalError => return,
        };
        queue.refer(key, Suspect::after_failure(renew_seq, result, started_at).disconnected());
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_testkit::arbitrary::key_of;

    use super::*;

    #[test]
    fn only_a_connection_that_one_instance_reused_counts() {
        for (ids, expected) in
            [("", None), ("a", None), ("aa", Some(2)), ("aaa", Some(3)), ("aab", None), ("abbb", None)]
        {
            let connection = ConnectionHeartbeats::default();
            for (renew_seq, id) in (1..).zip(ids.chars()) {
                connection.record(key_of("ORDERS", &id.to_string()), renew_seq);
            }
            assert_eq!(connection.repeated_renewal().map(|(_, renew_seq)| renew_seq), expected, "{ids}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn newest_connection_goes_first_once_its_client_has_had_time_to_reconnect() {
        let mut closed = ClosedConnections::default();
        closed.insert(key_of("ORDERS", "b"), 7, RECONNECT_GRACE);
        assert_eq!(closed.pop_newest_due(), None);
        tokio::time::advance(RECONNECT_GRACE / 2).await;
        for renew_seq in [8, 9, 3] {
            closed.insert(key_of("ORDERS", "a"), renew_seq, RECONNECT_GRACE);
        }
        tokio::time::advance(RECONNECT_GRACE).await;
        let due: Vec<_> = from_fn(|| closed.pop_newest_due()).collect();
        assert_eq!(due, [(key_of("ORDERS", "a"), 9), (key_of("ORDERS", "b"), 7)]);
    }
}
