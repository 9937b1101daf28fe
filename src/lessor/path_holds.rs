//! Converts path faults, which are recorded in log time, into holds on the lease clock.

use rs_registry_core::registry::{Heartbeat, LeaseTerms, PathFault};

#[derive(Debug, Default)]
pub(crate) struct PathHolds(Vec<TrackedFault>);

#[derive(Debug)]
struct TrackedFault {
    fault: PathFault,
    /// When this leader first saw the fault in its current form, on the lease clock.
    seen_ms: u64,
}

impl PathHolds {
    /// Returns the holds for `faults`, or `None` if those are unchanged.
    pub(crate) fn updated(&self, faults: &[PathFault], now_ms: u64) -> Option<Self> {
        if self.0.iter().map(|tracked| &tracked.fault).eq(faults) {
            return None;
        }
        let track = |fault: &PathFault| {
            let known = self.0.iter().find(|tracked| tracked.fault == *fault);
            TrackedFault { fault: fault.clone(), seen_ms: known.map_or(now_ms, |known| known.seen_ms) }
        };
        Some(Self(faults.iter().map(track).collect()))
    }

    /// Extends a lease's deadline to the end of its longest hold.
    pub(crate) fn extend(
        &self,
        deadline_ms: u64,
        heartbeat: Option<Heartbeat>,
        renewed_ms: i64,
        terms: LeaseTerms,
    ) -> u64 {
        let hold_end_ms = |TrackedFault { fault, seen_ms }: &TrackedFault| {
            let limit_ms = deadline_ms.saturating_add(fault.max_hold_ms);
            match fault.ended_ms {
                Some(_) => limit_ms.min(seen_ms.saturating_add(fault.grace_ms(terms))),
                None => limit_ms,
            }
        };
        let covers = |tracked: &&TrackedFault| {
            #[cfg(feature = "injected-bugs")]
            if let Some(covers) = crate::injected_bugs::mutated_hold() {
                return covers;
            }
            tracked.fault.covers(heartbeat, renewed_ms, terms)
        };
        self.0.iter().filter(covers).map(hold_end_ms).fold(deadline_ms, u64::max)
    }
}

/// The paths of the leases that have just become overdue. They are worth checking before those leases expire.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SuspectPaths {
    pub nodes: bool,
    pub issuers: bool,
}
