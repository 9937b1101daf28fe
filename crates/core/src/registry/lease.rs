//! The server-side record of an instance: its lease, status and timestamps.

use std::sync::Arc;

use super::encoded_instance::EncodedInstance;
use super::heartbeat::Heartbeat;
use super::instance::{Instance, Origin, Status};
use super::mark::ProbeMark;
use super::overrides::{OverrideLifetime, OverrideOrigin};
use super::summary::InstanceSummary;

/// Eureka's `actionType`: how a client applies a delta entry to its cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    Added,
    Modified,
    Deleted,
}

/// The source of the lease's latest registration or renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum LeaseOwner {
    #[default]
    Client,
    /// A client that migrated here from another Eureka server and has not renewed yet. A cancellation
    /// replicated from that server is stale. In the delta, an imported instance that a client deregistered.
    MigratedClient,
    /// Another Eureka server, on behalf of its client.
    Peer,
    Import,
    /// Appears only on removed instances in the delta. A canceled lease is owned by the origin of the cancellation
    /// instead.
    Expired,
}

impl LeaseOwner {
    /// Whether the owner is a client of this cluster.
    pub fn is_client(self) -> bool {
        matches!(self, LeaseOwner::Client | LeaseOwner::MigratedClient)
    }
}

impl From<Origin> for LeaseOwner {
    fn from(origin: Origin) -> Self {
        match origin {
            Origin::Client => LeaseOwner::Client,
            Origin::Replication => LeaseOwner::Peer,
            Origin::Import => LeaseOwner::Import,
        }
    }
}

/// Timestamps are log time in epoch milliseconds. They decide which faults and cluster stops apply to the lease, and
/// which instances replace each other. The time until its expiry is measured on the lessor's own clock instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Lease {
    pub duration_ms: u64,
    pub registered_ms: i64,
    pub renewed_ms: i64,
    /// When the lease was canceled or expired; 0 while it is active.
    pub evicted_ms: i64,
    /// When the instance first became `UP`, or 0 if never. Preserved across re-registration.
    pub service_up_ms: i64,
    /// Unique across the registry, and changes on every registration and renewal. An expiry command carries
    /// the sequence that the leader saw, so it cannot evict a lease that has since been renewed.
    pub renew_seq: u64,
    pub owner: LeaseOwner,
    /// `None` until the first heartbeat in [`StorageFormat::HEARTBEATS`](crate::cluster::StorageFormat::HEARTBEATS).
    pub heartbeat: Option<Heartbeat>,
    /// The instance had served under this ID shortly before, so it takes its own place and replaces no other.
    ///
    /// This is stored but not hashed, because older versions lack it. Applying the log must never depend on it.
    pub has_returned: bool,
    /// This ID had sent renewals before its previous lease expired. Not hashed either.
    pub had_renewed: bool,
    pub mark: Option<ProbeMark>,
    /// Its heartbeats come from the address that it registered, so that address may be probed.
    pub is_direct: bool,
}

impl Lease {
    /// When the instance last showed that it is alive. Older formats know only the last renewal.
    pub fn heartbeat_ms(&self) -> i64 {
        self.heartbeat.map_or(self.renewed_ms, |heartbeat| heartbeat.at_ms)
    }
}

/// An instance with its status and its lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    pub instance: EncodedInstance,
    /// The status after the override rules. Readers see [`Self::served_status`].
    pub status: Status,
    /// The active override. `Some(Unknown)` also counts as one.
    pub overridden: Option<Status>,
    /// Who set the override, and when. `None` if there is no override or it predates
    /// [`StorageFormat::COMMAND_AUTHORS`](crate::cluster::StorageFormat::COMMAND_AUTHORS).
    pub override_origin: Option<Arc<OverrideOrigin>>,
    /// The status in the client's latest heartbeat. Only used in formats before
    /// [`StorageFormat::STATUS_PRECEDENCE`](crate::cluster::StorageFormat::STATUS_PRECEDENCE).
    pub reported: Option<Status>,
    /// Whether the override belongs to a finished drain. The client's next registration clears it, since that
    /// may come from a new process with the same ID.
    pub drained: bool,
    /// The document version that Eureka servers use to order replicated writes: epoch milliseconds on the
    /// client's clock, bumped if the document replaced one with a later timestamp.
    pub last_dirty_ms: i64,
    /// The client's original timestamp if `last_dirty_ms` was bumped.
    pub client_dirty_ms: Option<i64>,
    /// Set by the address takeover rule of formats 5 and 6 until the next renewal. Maintained only because
    /// their state hash covers it; no other logic may depend on it.
    pub lost_address: bool,
    pub last_updated_ms: i64,
    pub action: Action,
    pub lease: Lease,
}

impl Registration {
    /// Whether both registrations look identical to readers and the client, ignoring server-side timestamps.
    pub fn eq_ignoring_timestamps(&self, other: &Registration) -> bool {
        self.instance == other.instance
            && self.last_dirty_ms == other.last_dirty_ms
            && self.action == other.action
            && self.lost_address == other.lost_address
            && self.lease.mark == other.lease.mark
            && (self.status, self.overridden) == (other.status, other.overridden)
    }

    /// The status that the client registered with. `None` if the document was replicated with an override,
    /// which replaces the client's status.
    pub fn client_status(&self) -> Option<Status> {
        let declared = self.instance.declared();
        let is_client_status = declared.overridden_status == Status::Unknown
            || self.has_override_lifetime(OverrideLifetime::UntilNextRegistration);
        is_client_status.then_some(declared.status)
    }

    /// Whether an override with this lifetime is active.
    pub fn has_override_lifetime(&self, lifetime: OverrideLifetime) -> bool {
        self.override_origin.as_ref().is_some_and(|origin| origin.lifetime == lifetime)
    }

    /// Whether an operator override keeps the instance out of rotation, regardless of what the client or its
    /// hooks report.
    ///
    /// An operator's `UP` does not pin the status: a process must not receive traffic if it or one of its
    /// hooks reports that it cannot serve.
    pub fn is_pinned(&self) -> bool {
        self.overridden != Some(Status::Up) && self.has_override_lifetime(OverrideLifetime::UntilRemoved)
    }

    /// The `lastDirtyTimestamp` that the client sent.
    pub fn client_dirty_ms(&self) -> i64 {
        self.client_dirty_ms.unwrap_or(self.last_dirty_ms)
    }

    /// The delta entry that removes this instance from a client's cache.
    pub fn as_deleted(&self) -> Self {
        Self { action: Action::Deleted, ..self.clone() }
    }

    /// The override as serialized in documents: `UNKNOWN` for none.
    pub fn overridden_status(&self) -> Status {
        self.overridden.unwrap_or(Status::Unknown)
    }
}

/// The renewal interval and lease duration that a client declared.
///
/// Eureka adds the duration twice when it renews a lease, and widely copied settings such as a 5 s interval
/// with a 5 s duration depend on that. Doubling every lease would leave dead instances listed for 3 minutes
/// with the default settings, so only short leases are extended: up to Eureka's `2 × duration`, and no
/// further than three intervals.
///
/// These values are derived on demand and never stored, so they do not depend on the storage format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseTerms {
    pub interval_ms: u64,
    pub duration_ms: u64,
}

impl LeaseTerms {
    pub fn from_secs(interval_secs: u32, duration_secs: u32) -> Self {
        Self { interval_ms: u64::from(interval_secs) * 1000, duration_ms: u64::from(duration_secs) * 1000 }
    }

    /// The time from a renewal until the lease expires, unless [`super::ExpiryPolicy::lifetime_ms`] doubles it.
    pub fn effective_ms(self) -> u64 {
        let (doubled_ms, three_intervals_ms) = (self.doubled_ms(), self.interval_ms.saturating_mul(3));
        if self.duration_ms < three_intervals_ms && !self.expires_between_heartbeats() {
            doubled_ms.min(three_intervals_ms)
        } else {
            self.duration_ms
        }
    }

    /// Whether the lease expires before the next heartbeat is due, even with Eureka's doubled duration.
    pub fn expires_between_heartbeats(self) -> bool {
        self.interval_ms >= self.doubled_ms()
    }

    /// Whether a single lost heartbeat is enough to expire the lease.
    pub fn is_interval_too_long(self) -> bool {
        self.interval_ms >= self.duration_ms
    }

    /// The time from one heartbeat until the next has arrived, allowing for a tenth of jitter.
    pub fn heartbeat_due_ms(self) -> u64 {
        self.interval_ms + self.interval_ms / 10
    }

    /// Time after a renewal at which the next heartbeat counts as missed; `None` if the lease expires first.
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

    pub(super) fn doubled_ms(self) -> u64 {
        self.duration_ms.saturating_mul(2)
    }
}

impl Instance {
    pub fn lease_terms(&self) -> LeaseTerms {
        LeaseTerms::from_secs(self.renewal_interval_secs, self.duration_secs)
    }
}

impl Registration {
    /// The terms that the client sent. The lease can be longer; see [`Self::lease_terms`].
    pub fn declared_terms(&self) -> LeaseTerms {
        let declared = self.instance.declared();
        LeaseTerms::from_secs(declared.renewal_interval_secs, declared.duration_secs)
    }

    /// Decodes part of the document, so keep it off the renewal path.
    pub fn lease_terms(&self) -> LeaseTerms {
        self.terms_with_interval(self.instance.declared().renewal_interval_secs)
    }

    /// [`Self::lease_terms`] for a caller that has already read the document.
    pub fn lease_terms_from(&self, summary: &InstanceSummary<'_>) -> LeaseTerms {
        self.terms_with_interval(summary.renewal_interval_secs)
    }

    fn terms_with_interval(&self, interval_secs: u32) -> LeaseTerms {
        LeaseTerms { interval_ms: u64::from(interval_secs) * 1000, duration_ms: self.lease.duration_ms }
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
    fn overdue_requires_two_thirds_of_the_lease_and_a_missed_heartbeat() {
        for (interval, duration, overdue_ms) in
            [(30, 90, 60_000), (12, 16, 21_332), (5, 5, 7_500), (3, 2, 3_500), (30, 10, 10_000)]
        {
            let terms = LeaseTerms::from_secs(interval, duration);
            assert_eq!(terms.overdue_after_ms(), overdue_ms, "{interval}/{duration}");
        }
    }

    proptest! {
        #[test]
        fn lease_terms_valid_in_eureka_are_never_overdue_or_expired(interval in 1..200_u32, duration in 1..400_u32) {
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
