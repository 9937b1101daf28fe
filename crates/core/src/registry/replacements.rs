//! Detects expiring leases whose instances were replaced: another instance of the same application started
//! when they stopped renewing, or shortly before. This distinguishes a deployment from a network partition,
//! during which no new instance can register.
use std::collections::BTreeMap;
use std::ops::Bound;

use super::replaceable_from_ms;

/// A fleet can take longer to start than a short renewal interval. Mistaking that for a deployment would expire live leases.
const MIN_START_GAP_MS: u64 = 30_000;

/// A lease's role in replacement matching. Timestamps are in seconds of log time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplacementRole {
    /// Excluded from matching: it is not `UP`, or not known to be either renewed or expiring.
    None,
    /// Renewed, and `UP` since this time.
    Started(i64),
    /// Expiring. An instance that started after this time can replace it.
    Stopped(i64),
}

impl ReplacementRole {
    /// Returns the role of a renewed lease. `up_ms` is 0 if the instance was never `UP`.
    pub(super) fn renewed(up_ms: i64) -> Self {
        if up_ms == 0 { Self::None } else { Self::Started(up_ms.div_euclid(1000)) }
    }

    pub(super) fn expiring(up_ms: i64, heartbeat_ms: i64, interval_ms: u64) -> Self {
        let min_gap_ms = interval_ms.max(MIN_START_GAP_MS);
        Self::Stopped(replaceable_from_ms(up_ms, heartbeat_ms, min_gap_ms).div_euclid(1000))
    }
}

/// The leases of one application, indexed by [`ReplacementRole`].
#[derive(Debug, Default)]
pub(super) struct ReplacementTracker {
    started: BTreeMap<i64, Started>,
    stopped: BTreeMap<i64, u32>,
}

/// Leases that started in the same second.
#[derive(Debug, Default)]
struct Started {
    leases: u32,
    /// How many of these leases have already replaced a removed lease. Each can replace only one.
    used: u32,
}

impl ReplacementTracker {
    /// Records that a lease was added (`before` is `None`), removed (`after` is `None`) or changed its role.
    pub(super) fn update(&mut self, before: Option<ReplacementRole>, after: Option<ReplacementRole>) {
        match before {
            Some(ReplacementRole::Started(at)) => self.remove_started(at),
            Some(ReplacementRole::Stopped(at)) => self.remove_stopped(at),
            Some(ReplacementRole::None) | None => {}
        }
        match (before, after) {
            (_, Some(ReplacementRole::Started(at))) => self.started.entry(at).or_default().leases += 1,
            (_, Some(ReplacementRole::Stopped(at))) => *self.stopped.entry(at).or_default() += 1,
            (Some(ReplacementRole::Stopped(at)), None) => self.consume_replacement(at),
            _ => {}
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.started.is_empty() && self.stopped.is_empty()
    }

    /// Returns the number of expiring leases that can each be matched to a distinct replacement.
    pub(super) fn count(&self) -> u32 {
        let Some((first, _)) = self.stopped.first_key_value() else {
            return 0;
        };
        let mut started = self.started_after(*first).rev().peekable();
        if started.peek().is_none() {
            return 0;
        }
        // Greedy matching: the lease that stopped last has the fewest candidates, so it goes first.
        let (mut free, mut replaced) = (0, 0);
        for (stopped, leases) in self.stopped.iter().rev() {
            while let Some((_, later)) = started.next_if(|(started, _)| *started > stopped) {
                free += later.leases - later.used;
            }
            let matched = free.min(*leases);
            free -= matched;
            replaced += matched;
        }
        replaced
    }

    fn started_after(&self, stopped: i64) -> impl DoubleEndedIterator<Item = (&i64, &Started)> {
        self.started.range((Bound::Excluded(stopped), Bound::Unbounded))
    }

    fn consume_replacement(&mut self, stopped: i64) {
        let mut later = self.started.range_mut((Bound::Excluded(stopped), Bound::Unbounded));
        if let Some((_, first)) = later.find(|(_, started)| started.used < started.leases) {
            first.used += 1;
        }
    }

    fn remove_started(&mut self, at: i64) {
        if let Some(started) = self.started.get_mut(&at) {
            started.leases -= 1;
            started.used = started.used.min(started.leases);
            if started.leases == 0 {
                self.started.remove(&at);
            }
        }
    }

    fn remove_stopped(&mut self, at: i64) {
        if let Some(leases) = self.stopped.get_mut(&at) {
            *leases -= 1;
            if *leases == 0 {
                self.stopped.remove(&at);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn replacements(started: &[i64], stopped: &[i64]) -> ReplacementTracker {
        let mut replacements = ReplacementTracker::default();
        started.iter().for_each(|at| replacements.update(None, Some(ReplacementRole::Started(*at))));
        stopped.iter().for_each(|at| replacements.update(None, Some(ReplacementRole::Stopped(*at))));
        replacements
    }

    /// Computes the maximum matching by brute force.
    fn max_matching(started: &[i64], stopped: &[i64]) -> u32 {
        let Some((first, others)) = stopped.split_first() else {
            return 0;
        };
        let choices = (0..started.len()).filter(|index| started[*index] > *first).map(|index| {
            let mut remaining = started.to_vec();
            remaining.remove(index);
            1 + max_matching(&remaining, others)
        });
        choices.chain([max_matching(started, others)]).max().unwrap_or(0)
    }

    proptest! {
        #[test]
        fn count_equals_the_maximum_matching(started in vec(0..6_i64, 0..6), stopped in vec(0..6_i64, 0..6)) {
            let mut replacements = replacements(&started, &stopped);
            prop_assert_eq!(replacements.count(), max_matching(&started, &stopped));
            // Removing every lease must leave no state behind.
            started.iter().for_each(|at| replacements.update(Some(ReplacementRole::Started(*at)), None));
            prop_assert_eq!(replacements.count(), 0);
            stopped.iter().for_each(|at| replacements.update(Some(ReplacementRole::Stopped(*at)), None));
            prop_assert!(replacements.started.is_empty() && replacements.stopped.is_empty());
        }
    }

    /// Reuse would let a single new instance replace a whole application, one lease at a time.
    #[test]
    fn replacement_is_not_reused_after_replaced_lease_is_removed() {
        let mut replacements = replacements(&[10, 11], &[5, 5, 5]);
        assert_eq!(replacements.count(), 2);
        for remaining in [1, 0, 0] {
            replacements.update(Some(ReplacementRole::Stopped(5)), None);
            assert_eq!(replacements.count(), remaining);
        }
        replacements.update(None, Some(ReplacementRole::Stopped(5)));
        assert_eq!(replacements.count(), 0);
        replacements.update(None, Some(ReplacementRole::Started(12)));
        assert_eq!(replacements.count(), 1);
    }

    #[test]
    fn replacement_may_start_before_the_old_instance_stops() {
        for (case, up_ms, interval_ms, expected) in [
            ("long-running", 1_000_000, 30_000, 1910),
            ("recent start", 1_940_000, 30_000, 1970),
            ("concurrent start", 1_999_000, 30_000, 2029),
            ("short interval", 1_999_000, 1000, 2029),
            ("long interval", 1_999_000, 60_000, 2059),
        ] {
            let role = ReplacementRole::expiring(up_ms, 2_000_000, interval_ms);
            assert_eq!(role, ReplacementRole::Stopped(expected), "{case}");
        }
        assert_eq!(
            (ReplacementRole::renewed(0), ReplacementRole::renewed(1_999_999)),
            (ReplacementRole::None, ReplacementRole::Started(1999))
        );
    }
}
