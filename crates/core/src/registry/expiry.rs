//! Decides when a lease is removed, and why.
//!
//! A lease's **expiry** is one lifetime after its last renewal. Its **deadline** is the expiry, or the end of its
//! longest hold. Every hold's limit counts from the expiry, so holds never add up. An instance that fails
//! probes is marked. It is then not `UP`, so only a fault of its own path holds it.
//!
//! [`ExpiryPolicy::deadline`] is the only calculation of a deadline. The lessor calls it in [`super::LeaseTime`] and
//! acts on the result. The API and the alerts call it in [`super::LogTime`], which gives an estimate. Applying the log never
//! calls it, so a rule can change without a new storage format. A new hold needs its input in [`HoldConditions`]
//! and a [`DeadlineReason`].

use super::{ApplicationHealth, LeaseFacts, LeaseTerms, PathFault, PathFaultCause, PortStatus, Timestamp};

/// How long after its last renewal an application's last instance may stay: as long as any default lease in Eureka.
const LAST_INSTANCE_LIFETIME_MS: u64 = 180_000;

/// The settings that determine deadlines. Each path fault carries its own limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ExpiryPolicy {
    pub double_leases: bool,
    pub self_preservation_limit_ms: u64,
    /// 0 disables the floor.
    pub floor_limit_ms: u64,
    /// Requires probes, which end that hold for a dead process.
    pub keeps_last_instance: bool,
}

/// A path fault on the caller's clock.
#[derive(Debug, Clone)]
pub struct TimedFault<T> {
    pub fault: PathFault,
    /// When the current leader learned that the fault had ended.
    pub ended: Option<T>,
}

/// The state of self-preservation in a lease's scopes. A greater one holds the lease for longer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PreservationState<T> {
    #[default]
    Inactive,
    Ended(T),
    Active,
}

/// What may hold a lease. The default holds nothing.
#[derive(Debug, Clone, Copy, Default)]
pub struct HoldConditions<'f, T> {
    /// Oldest first.
    pub faults: &'f [TimedFault<T>],
    pub preservation: PreservationState<T>,
    /// `None` to disregard the floor.
    pub application: Option<ApplicationHealth>,
    /// When a client last returned while the application was below the floor.
    pub last_return: Option<T>,
    /// Its application lists no other `UP` instance.
    pub is_last_instance: bool,
    pub port: PortStatus,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deadline<'f, T> {
    pub at: T,
    pub reason: DeadlineReason<'f>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadlineReason<'f> {
    /// Nothing holds the lease.
    Expiry,
    /// The fault affects the path of its last heartbeat.
    BrokenPath(&'f PathFault),
    /// Any client may hang or back off because of this fault, and the application has too few healthy instances.
    Floor(&'f PathFault),
    /// Any client may have run into this fault, and the instance accepts probes.
    AcceptingPort(&'f PathFault),
    /// Removing the instance could only turn a blip into an outage.
    LastInstance,
    SelfPreservation,
}

impl ExpiryPolicy {
    /// The time from the last renewal to the expiry. Eureka doubles a lease on renewal, but not on registration.
    #[inline]
    pub fn lifetime_ms(&self, terms: LeaseTerms, has_renewed: bool) -> u64 {
        if self.double_leases && has_renewed { terms.doubled_ms() } else { terms.effective_ms() }
    }

    /// The deadline if the conditions stay as they are.
    pub fn deadline<'f, T: Timestamp>(
        &self,
        lease: &LeaseFacts<T>,
        conditions: HoldConditions<'f, T>,
    ) -> Deadline<'f, T> {
        let lifetime_ms = self.lifetime_ms(lease.terms, lease.has_renewed);
        let expiry = lease.started.plus_ms(lifetime_ms);
        let mut deadline = self.fault_deadline(lease, conditions, expiry);

        let may_be_alive = matches!(conditions.port, PortStatus::Accepting | PortStatus::Unresponsive);
        if self.keeps_last_instance && conditions.is_last_instance && may_be_alive && lease.is_up {
            deadline.extend(
                DeadlineReason::LastInstance,
                lease.started.plus_ms(LAST_INSTANCE_LIFETIME_MS),
                None,
            );
        }

        if !lease.is_preservable() {
            return deadline;
        }
        let limit = expiry.plus_ms(self.self_preservation_limit_ms);
        match conditions.preservation {
            PreservationState::Active => deadline.extend(DeadlineReason::SelfPreservation, limit, None),
            // The leases that were still held may be about to renew too.
            PreservationState::Ended(ended) if expiry <= ended => {
                deadline.extend(DeadlineReason::SelfPreservation, limit, Some(ended.plus_ms(lifetime_ms)));
            }
            PreservationState::Ended(_) | PreservationState::Inactive => {}
        }
        deadline
    }

    /// The longest hold that a path fault justifies.
    fn fault_deadline<'f, T: Timestamp>(
        &self,
        lease: &LeaseFacts<T>,
        conditions: HoldConditions<'f, T>,
        expiry: T,
    ) -> Deadline<'f, T> {
        let lifetime_ms = self.lifetime_ms(lease.terms, lease.has_renewed);
        let floor_limit = self.floor_limit(lease, conditions, expiry);
        let mut deadline = Deadline { at: expiry, reason: DeadlineReason::Expiry };
        let mut unblocked = lease.silent_since();
        for TimedFault { fault, ended } in conditions.faults {
            let is_on_path = fault.cause.affects(lease.heartbeat);
            let is_floor = floor_limit > expiry && fault.cause.traps_clients();
            let is_accepting = conditions.port == PortStatus::Accepting
                && lease.is_up
                && !matches!(fault.cause, PathFaultCause::IssuerUnreachable(_));
            let may_block_client =
                is_on_path || is_floor || is_accepting || fault.cause == PathFaultCause::Gap;
            if !may_block_client || !fault.coincides_with_silence(lease, unblocked) {
                continue;
            }
            // The client's next attempt may run into a later fault, although the lease has lapsed by then.
            unblocked = fault.postpone(unblocked, lease.terms);
            let limit = expiry.plus_ms(fault.max_hold_ms);
            let grace_end =
                ended.map(|ended| ended.plus_ms(lifetime_ms).plus_ms(fault.backoff_ms(lease.terms)));
            if is_on_path {
                deadline.extend(DeadlineReason::BrokenPath(fault), limit, grace_end);
            }
            if is_floor {
                deadline.extend(DeadlineReason::Floor(fault), floor_limit, grace_end);
            }
            if is_accepting {
                deadline.extend(DeadlineReason::AcceptingPort(fault), limit, grace_end);
            }
        }
        deadline
    }

    /// Until when the floor may hold the lease, if a fault explains its silence.
    fn floor_limit<T: Timestamp>(
        &self,
        lease: &LeaseFacts<T>,
        conditions: HoldConditions<'_, T>,
        expiry: T,
    ) -> T {
        let limit = expiry.plus_ms(self.floor_limit_ms);
        if conditions.application.is_some_and(|application| application.needs(lease)) {
            return limit;
        }
        match conditions.last_return {
            // Clients return within one interval of each other, so the first half must not evict the second.
            Some(returned) if lease.is_up => returned.plus_ms(lease.terms.heartbeat_due_ms()).min(limit),
            _ => expiry,
        }
    }
}

impl<'f, T: Timestamp> Deadline<'f, T> {
    /// Applies a hold. `grace_end` is `None` while its cause lasts.
    fn extend(&mut self, reason: DeadlineReason<'f>, limit: T, grace_end: Option<T>) {
        let at = grace_end.map_or(limit, |grace_end| grace_end.min(limit));
        if at > self.at {
            *self = Self { at, reason };
        }
    }
}

#[cfg(test)]
mod tests;
