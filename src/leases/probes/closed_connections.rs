//! Notices when a client closes the connection that it had kept open for its heartbeats. A killed process does that
//! long before its next heartbeat is due. So does a restarted proxy, so this is only a reason to probe. A dead host
//! closes nothing, so these connections use TCP keepalive, whose timeout closes them.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use rs_registry_core::registry::{AppName, InstanceId, InstanceKey};
use rs_registry_support::runtime::lock;
use tokio::time::Instant;

/// The time for a client to renew or deregister on another connection.
const RECONNECT_GRACE: Duration = Duration::from_secs(1);

/// The sequence number of each instance's last renewal on the connection that closed.
pub(super) type LastRenewals = BTreeMap<InstanceId, u64>;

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
    pub(super) fn repeated_renewal(&self) -> Option<(InstanceKey, u64)> {
        match &*lock(&self.0) {
            Heartbeats::Repeated { key, renew_seq } => Some((key.clone(), *renew_seq)),
            _ => None,
        }
    }
}

/// The closed connections that await an investigation: at most one per instance.
#[derive(Debug, Default)]
pub(super) struct ClosedConnections(BTreeMap<InstanceKey, (u64, Instant)>);

impl ClosedConnections {
    pub(super) fn insert(&mut self, key: InstanceKey, renew_seq: u64) {
        self.0.insert(key, (renew_seq, Instant::now() + RECONNECT_GRACE));
    }

    /// Removes those that are due, except in applications that must wait.
    pub(super) fn take_due(&mut self, must_wait: impl Fn(&AppName) -> bool) -> Vec<(InstanceKey, u64)> {
        let now = Instant::now();
        let mut due = Vec::new();
        self.0.retain(|key, (renew_seq, due_at)| {
            let is_due = *due_at <= now && !must_wait(&key.app);
            if is_due {
                due.push((key.clone(), *renew_seq));
            }
            !is_due
        });
        due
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
    async fn client_gets_time_to_reconnect() {
        let mut closed = ClosedConnections::default();
        closed.insert(key_of("ORDERS", "a"), 7);
        assert_eq!(closed.take_due(|_| false), []);
        tokio::time::advance(RECONNECT_GRACE).await;
        assert_eq!(closed.take_due(|_| true), []);
        assert_eq!(closed.take_due(|_| false), [(key_of("ORDERS", "a"), 7)]);
        assert_eq!(closed.take_due(|_| false), []);
    }
}
