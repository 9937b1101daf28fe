//! Schedules the renewals of imported leases.

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use rs_registry_core::registry::InstanceKey;

/// Leases ordered by next renewal time.
#[derive(Debug, Default)]
pub(crate) struct RenewalSchedule {
    due: BTreeSet<(Instant, InstanceKey)>,
    at: HashMap<InstanceKey, Instant>,
}

impl RenewalSchedule {
    /// Schedules a lease's first renewal within one interval from now. Leases that start together are spread
    /// over the interval.
    pub(crate) fn schedule(&mut self, key: &InstanceKey, interval: Duration, now: Instant) {
        self.set(key, now + interval.mul_f64(jitter_fraction(key)));
    }

    /// Schedules the next renewal one interval after the last deadline, or resets the schedule if overdue.
    pub(crate) fn reschedule(&mut self, key: &InstanceKey, interval: Duration, now: Instant) {
        match self.at.get(key).map(|at| *at + interval) {
            Some(next) if next > now => self.set(key, next),
            _ => self.schedule(key, interval, now),
        }
    }

    pub(crate) fn remove(&mut self, key: &InstanceKey) {
        if let Some(at) = self.at.remove(key) {
            self.due.remove(&(at, key.clone()));
        }
    }

    /// Due leases, oldest first. They stay due until [`Self::reschedule`] or [`Self::remove`] is called.
    pub(crate) fn due(&self, now: Instant) -> impl Iterator<Item = &InstanceKey> {
        self.due.iter().take_while(move |(at, _)| *at <= now).map(|(_, key)| key)
    }

    pub(crate) fn len(&self) -> usize {
        self.at.len()
    }

    fn set(&mut self, key: &InstanceKey, at: Instant) {
        self.remove(key);
        self.due.insert((at, key.clone()));
        self.at.insert(key.clone(), at);
    }
}

/// A deterministic fraction in `0..=1` that places a lease's renewals within the interval.
fn jitter_fraction(key: &InstanceKey) -> f64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    // Use the upper 32 bits, which an `f64` represents exactly.
    f64::from((hasher.finish() >> 32) as u32) / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{AppName, InstanceId};

    use super::*;

    const INTERVAL: Duration = Duration::from_secs(30);

    fn key(number: usize) -> InstanceKey {
        let id = InstanceId::parse(&format!("i-{number}")).expect("an id");
        InstanceKey::new(AppName::parse("APP").expect("a name"), id)
    }

    #[test]
    fn simultaneous_leases_are_spread_over_the_interval() {
        let now = Instant::now();
        let mut renewals = RenewalSchedule::default();
        (0..3_000).for_each(|number| renewals.schedule(&key(number), INTERVAL, now));
        for second in 1..=30 {
            let due = renewals.due(now + Duration::from_secs(second)).count();
            let even = usize::try_from(second * 100).expect("few");
            assert!(due.abs_diff(even) < 150, "{due} due after {second} s");
        }
        assert_eq!(renewals.due(now + INTERVAL).count(), 3_000);
    }

    #[test]
    fn next_renewal_is_one_interval_after_the_previous_deadline() {
        let now = Instant::now();
        let mut renewals = RenewalSchedule::default();
        renewals.schedule(&key(1), INTERVAL, now);
        let first = *renewals.at.get(&key(1)).expect("a time");
        assert_eq!(renewals.due(first).collect::<Vec<_>>(), [&key(1)]);
        renewals.reschedule(&key(1), INTERVAL, first + Duration::from_secs(3));
        assert_eq!(renewals.at.get(&key(1)), Some(&(first + INTERVAL)));
        assert_eq!(renewals.due(first + Duration::from_secs(29)).count(), 0);
        // After an outage all leases are overdue, and must not stay synchronized.
        let late = first + INTERVAL * 10;
        renewals.reschedule(&key(1), INTERVAL, late);
        let next = *renewals.at.get(&key(1)).expect("a time");
        assert!(next >= late && next <= late + INTERVAL);
    }

    #[test]
    fn removed_lease_is_never_due() {
        let now = Instant::now();
        let mut renewals = RenewalSchedule::default();
        renewals.schedule(&key(1), INTERVAL, now);
        renewals.remove(&key(1));
        renewals.remove(&key(2));
        assert_eq!((renewals.due(now + INTERVAL).count(), renewals.len()), (0, 0));
    }
}
