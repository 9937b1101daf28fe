//! How long a lease really lasts, given the renewal interval and duration that its client declared.
//!
//! Eureka adds the duration twice when it renews a lease, and widely copied settings such as a 5 s interval with a 5 s
//! duration depend on that. Doubling every lease would leave dead instances listed for 3 minutes with the default settings,
//! so only short leases are extended: up to Eureka's `2 × duration`, and no further than three intervals.
//!
//! These values are derived on demand and never stored, so they do not depend on the storage format.

use super::instance::Instance;
use super::lease::Registration;

/// The renewal interval and lease duration that a client declared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseTerms {
    pub interval_ms: u64,
    pub duration_ms: u64,
}

impl LeaseTerms {
    pub fn from_secs(interval_secs: u32, duration_secs: u32) -> Self {
        Self { interval_ms: u64::from(interval_secs) * 1000, duration_ms: u64::from(duration_secs) * 1000 }
    }

    /// The time from a renewal until the lease expires.
    pub fn effective_ms(self) -> u64 {
        let (doubled_ms, three_intervals_ms) = (self.doubled_ms(), self.interval_ms.saturating_mul(3));
        if self.duration_ms < three_intervals_ms && !self.expires_between_heartbeats() {
            doubled_ms.min(three_intervals_ms)
        } else {
            self.duration_ms
        }
    }

    /// Whether even Eureka's doubled lease is over before the next heartbeat is due.
    pub fn expires_between_heartbeats(self) -> bool {
        self.interval_ms >= self.doubled_ms()
    }

    /// Whether a single lost heartbeat is enough to expire the lease.
    pub fn is_interval_too_long(self) -> bool {
        self.interval_ms >= self.duration_ms
    }

    /// The time from a renewal until the next heartbeat has clearly been missed. `None` if the lease expires first.
    pub fn missed_heartbeat_ms(self) -> Option<u64> {
        let slack_ms = self.effective_ms().checked_sub(self.interval_ms).filter(|ms| *ms > 0)?;
        Some(self.interval_ms + slack_ms.min(self.interval_ms) / 2)
    }

    /// The time from a renewal until the instance is reported as overdue: two thirds of the lease, but never before it has
    /// missed a heartbeat.
    pub fn overdue_after_ms(self) -> u64 {
        let effective_ms = self.effective_ms();
        self.missed_heartbeat_ms().map_or(effective_ms, |missed_ms| missed_ms.max(effective_ms / 3 * 2))
    }

    fn doubled_ms(self) -> u64 {
        self.duration_ms.saturating_mul(2)
    }
}

impl Instance {
    pub fn lease_terms(&self) -> LeaseTerms {
        LeaseTerms::from_secs(self.renewal_interval_secs, self.duration_secs)
    }
}

impl Registration {
    /// Decodes part of the document, so keep it off the renewal path.
    pub fn lease_terms(&self) -> LeaseTerms {
        let interval_ms = u64::from(self.instance.declared().renewal_interval_secs) * 1000;
        LeaseTerms { interval_ms, duration_ms: self.lease.duration_ms }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn short_leases_are_extended() {
        for (interval, duration, effective_secs) in [
            (30, 90, 90),
            (5, 5, 10),
            (5, 10, 15),
            (1, 2, 3),
            (30, 40, 80),
            (3, 2, 4),
            (30, 10, 10),
            (4, 2, 2),
        ] {
            let terms = LeaseTerms::from_secs(interval, duration);
            assert_eq!(terms.effective_ms(), effective_secs * 1000, "{interval}/{duration}");
        }
    }

    #[test]
    fn an_instance_is_overdue_after_two_thirds_of_its_lease_and_a_missed_heartbeat() {
        for (interval, duration, overdue_ms) in
            [(30, 90, 60_000), (12, 16, 21_332), (5, 5, 7_500), (3, 2, 3_500), (30, 10, 10_000)]
        {
            let terms = LeaseTerms::from_secs(interval, duration);
            assert_eq!(terms.overdue_after_ms(), overdue_ms, "{interval}/{duration}");
        }
    }

    proptest! {
        #[test]
        fn a_client_that_eureka_keeps_is_never_overdue_or_expired(interval in 1..200_u32, duration in 1..400_u32) {
            let terms = LeaseTerms::from_secs(interval, duration);
            prop_assert!((terms.duration_ms..=2 * terms.duration_ms).contains(&terms.effective_ms()));
            prop_assert!(terms.overdue_after_ms() <= terms.effective_ms());
            if interval < 2 * duration {
                prop_assert!(terms.interval_ms < terms.overdue_after_ms());
            }
            let survives_a_lost_heartbeat = terms.effective_ms() > 2 * terms.interval_ms;
            prop_assert_eq!(terms.is_interval_too_long(), !survives_a_lost_heartbeat);
        }
    }
}
