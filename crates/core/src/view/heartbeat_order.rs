//! Finds an application's oldest heartbeat without a scan, so that periodic checks can skip the applications whose
//! instances are all on time.
//!
//! A renewal does not update the order, which keeps it cheap. Heartbeat times only increase, so a queued time is a lower
//! bound, and is corrected when it reaches the front: at most once per renewal.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::sync::{Arc, Mutex};

use super::instance::InstanceView;
use crate::lock;

#[derive(Debug)]
pub(super) struct HeartbeatOrder {
    queue: Mutex<BinaryHeap<QueuedInstance>>,
    pub shortest_lease_ms: u64,
}

/// The oldest heartbeat is the greatest.
#[derive(Debug)]
struct QueuedInstance {
    heartbeat_ms: i64,
    instance: Arc<InstanceView>,
}

impl HeartbeatOrder {
    pub(super) fn new<'v>(instances: impl ExactSizeIterator<Item = &'v Arc<InstanceView>>) -> Self {
        let mut queue = Vec::with_capacity(instances.len());
        let mut shortest_lease_ms = u64::MAX;
        for instance in instances {
            shortest_lease_ms = shortest_lease_ms.min(instance.registration().lease.duration_ms);
            queue.push(QueuedInstance { heartbeat_ms: heartbeat_ms(instance), instance: instance.clone() });
        }
        Self { queue: Mutex::new(queue.into()), shortest_lease_ms }
    }

    pub(super) fn oldest_ms(&self) -> i64 {
        let mut queue = lock(&self.queue);
        while let Some(mut oldest) = queue.peek_mut() {
            let current_ms = heartbeat_ms(&oldest.instance);
            if current_ms <= oldest.heartbeat_ms {
                return current_ms;
            }
            oldest.heartbeat_ms = current_ms;
        }
        i64::MAX
    }
}

fn heartbeat_ms(instance: &InstanceView) -> i64 {
    instance.recorded_heartbeat_ms().unwrap_or(i64::MAX).min(instance.renewed_ms())
}

impl Ord for QueuedInstance {
    fn cmp(&self, other: &Self) -> Ordering {
        other.heartbeat_ms.cmp(&self.heartbeat_ms)
    }
}

impl PartialOrd for QueuedInstance {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for QueuedInstance {
    fn eq(&self, other: &Self) -> bool {
        self.heartbeat_ms == other.heartbeat_ms
    }
}

impl Eq for QueuedInstance {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use crate::cluster::StorageFormat;
    use crate::command::Command;
    use crate::registry::arbitrary::{key_of, plain_instance};
    use crate::registry::{Origin, Registry};
    use crate::view::View;

    proptest! {
        #[test]
        fn oldest_heartbeat_follows_renewals_and_registrations(
            steps in prop::collection::vec((0..8_u8, prop::bool::weighted(0.1), any::<bool>()), 1..200),
        ) {
            let mut registry = Registry::default();
            Command::RaiseFormat { to: StorageFormat::HEARTBEATS }.apply(&mut registry, &mut Vec::new());
            let mut view = View::default();
            let mut keys = BTreeSet::new();
            for (now_ms, (id, registers_again, is_checked)) in (1_i64..).zip(steps) {
                let key = key_of("ORDERS", &id.to_string());
                let mut changes = Vec::new();
                registry.advance_time(now_ms, &mut changes);
                let is_new = keys.insert(key.clone());
                if is_new || registers_again {
                    registry.register(key.clone(), plain_instance(&key).into(), None, Origin::Client, &mut changes);
                } else {
                    registry.renew(&key, None, None, None, Origin::Client, &mut changes);
                }
                view = view.update(&changes, now_ms.unsigned_abs());
                if is_checked {
                    let app = view.application("ORDERS").unwrap();
                    let heartbeats = keys.iter().map(|key| registry.get(key).unwrap().lease.heartbeat.unwrap());
                    let oldest_ms = heartbeats.map(|heartbeat| heartbeat.at_ms).min();
                    prop_assert_eq!(Some(app.oldest_heartbeat_ms()), oldest_ms);
                }
            }
        }
    }
}
