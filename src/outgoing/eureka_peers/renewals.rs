//! Finds renewed leases by scanning the view, because the change feed omits renewals.
//!
//! A renewal is identified by its sequence number, never by its timestamp: log time may not change between
//! two entries.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use rs_registry_core::registry::InstanceKey;
use rs_registry_core::view::View;

/// Tracks which renewals have been reported.
#[derive(Debug, Default)]
pub(crate) struct RenewalScanner {
    /// Every renewal up to and including this sequence has been reported.
    scanned_seq: u64,
    /// Renewals after `scanned_seq` that have already been reported.
    reported: HashMap<InstanceKey, u64, RandomState>,
}

impl RenewalScanner {
    /// Starts after `sequence`, or early enough to include the renewals since the log time `resend_from_ms`.
    pub(crate) fn resume(view: &View, sequence: u64, resend_from_ms: i64) -> Self {
        let instances = view.applications().flat_map(|app| app.instances()).map(|(_, instance)| instance);
        let recent = instances.filter(|instance| instance.renewed_ms() >= resend_from_ms);
        let scanned_seq =
            recent.map(|instance| instance.renew_seq().saturating_sub(1)).fold(sequence, u64::min);
        Self { scanned_seq, reported: HashMap::default() }
    }

    /// Records a renewal that the peer receives another way, such as with a registration.
    pub(crate) fn mark_sent(&mut self, key: &InstanceKey, renew_seq: u64) {
        self.reported.insert(key.clone(), renew_seq);
    }

    /// Returns the instances with an unreported renewal. The view must include every renewal up to
    /// `sequence`, and may include later ones.
    pub(crate) fn scan(&mut self, view: &View, sequence: u64) -> Vec<InstanceKey> {
        let mut renewed = Vec::new();
        for app in view.applications().filter(|app| app.lane().is_none()) {
            for (id, instance) in app.instances() {
                let renew_seq = instance.renew_seq();
                if renew_seq <= self.scanned_seq {
                    continue;
                }
                let key = InstanceKey { app: app.name().clone(), id: id.clone() };
                if self.reported.get(&key) != Some(&renew_seq) {
                    renewed.push(key.clone());
                }
                if renew_seq > sequence {
                    self.reported.insert(key, renew_seq);
                }
            }
        }
        self.scanned_seq = sequence;
        self.reported.retain(|_, renew_seq| *renew_seq > sequence);
        renewed
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{Origin, Registry};
    use rs_registry_testkit::arbitrary::{START_MS, key_of, plain_instance};

    use super::*;

    fn registered() -> (Registry, View, [InstanceKey; 3]) {
        let (mut registry, mut changes) = (Registry::default(), Vec::new());
        let keys = [key_of("A", "1"), key_of("B", "1"), key_of("B", "2")];
        registry.advance_time(START_MS, &mut changes);
        for key in &keys {
            registry.register(key.clone(), plain_instance(key).into(), None, Origin::Client, &mut changes);
        }
        let view = View::from_registry(&registry, 1);
        (registry, view, keys)
    }

    fn renew(registry: &mut Registry, view: &View, key: &InstanceKey) {
        let mut changes = Vec::new();
        registry.renew(key, None, None, None, Origin::Client, &mut changes);
        view.apply_renewals(&changes);
    }

    #[test]
    fn each_renewal_is_reported_once_even_if_log_time_does_not_change() {
        let (mut registry, view, keys) = registered();
        let mut renewals = RenewalScanner::default();
        renewals.mark_sent(&keys[0], registry.get(&keys[0]).unwrap().lease.renew_seq);
        assert_eq!(renewals.scan(&view, registry.sequence()), keys[1..]);
        for _ in 0..3 {
            assert_eq!(renewals.scan(&view, registry.sequence()), []);
            renew(&mut registry, &view, &keys[0]);
            renew(&mut registry, &view, &keys[1]);
            assert_eq!(renewals.scan(&view, registry.sequence()), keys[..2]);
        }
    }

    #[test]
    fn renewal_applied_during_scan_is_reported_once() {
        let (mut registry, view, keys) = registered();
        let before = registry.sequence();
        let mut renewals = RenewalScanner::resume(&view, before, i64::MAX);
        renew(&mut registry, &view, &keys[1]);
        assert_eq!(renewals.scan(&view, before), keys[1..2]);
        assert_eq!(renewals.scan(&view, registry.sequence()), []);
    }

    #[test]
    fn new_leader_resends_only_recent_renewals() {
        let (mut registry, view, keys) = registered();
        registry.advance_time(START_MS + 5000, &mut Vec::new());
        renew(&mut registry, &view, &keys[1]);
        let mut renewals = RenewalScanner::resume(&view, registry.sequence(), START_MS + 4000);
        assert_eq!(renewals.scan(&view, registry.sequence()), keys[1..2]);
    }
}
