//! The stops of the whole cluster that leaders before 0.10.0 record. No rule reads them, but they are hashed, so every
//! version must apply and store them alike.

use crate::registry::{CommandOutcome, Registry};

/// Maximum number of recorded outages. The oldest is dropped first.
const MAX_OUTAGES: usize = 8;

/// A period during which the cluster was stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterOutage {
    /// Log time of the last entry before the outage.
    pub since_ms: i64,
    pub duration_ms: u64,
}

impl ClusterOutage {
    /// Whether this outage outlasted every lease that `other` did.
    fn covers(&self, other: &Self) -> bool {
        self.since_ms >= other.since_ms && self.duration_ms >= other.duration_ms
    }
}

impl Registry {
    /// The recorded outages, oldest first.
    pub fn outages(&self) -> &[ClusterOutage] {
        &self.outages
    }

    /// Records an outage, and drops those that it makes redundant.
    pub fn record_outage(&mut self, outage: ClusterOutage) -> CommandOutcome {
        self.outages.retain(|older| !outage.covers(older));
        if self.outages.len() == MAX_OUTAGES {
            self.outages.remove(0);
        }
        self.outages.push(outage);
        CommandOutcome::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::{decode_header, encode_header};

    fn outage(since_ms: i64, duration_ms: u64) -> ClusterOutage {
        ClusterOutage { since_ms, duration_ms }
    }

    #[test]
    fn short_outage_does_not_replace_a_long_one() {
        let mut registry = Registry::default();
        for (since_ms, duration_ms) in [(1, 50), (2, 900), (3, 10), (3, 10), (4, 20)] {
            registry.record_outage(outage(since_ms, duration_ms));
        }
        assert_eq!(registry.outages(), [outage(2, 900), outage(4, 20)]);
    }

    #[test]
    fn outages_are_bounded_stored_and_hashed() {
        let mut registry = Registry::default();
        for step in 0..20 {
            let before = registry.state_hash();
            registry.record_outage(outage(step, 100 - step.cast_unsigned()));
            assert_ne!(registry.state_hash(), before);
        }
        assert_eq!((registry.outages().len(), registry.outages()[0]), (MAX_OUTAGES, outage(12, 88)));
        let loaded = Registry::from_snapshot(decode_header(&encode_header(&registry)).unwrap()).unwrap();
        assert_eq!(loaded.outages(), registry.outages());
    }
}
