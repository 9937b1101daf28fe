//! Instances that a probe removed before their leases expired.
//!
//! Probes must change what callers get, but not who is paged. Alerts therefore count such an instance as if it were
//! still listed: on time, then late, then overdue. Its vacancy counts only from when its lease would have expired.
//!
//! The last heartbeat comes from the replicated delta, so all nodes agree, even after a restart. If the delta drops the
//! entry first, the vacancy counts from then.

use std::collections::BTreeMap;

use rs_registry_core::registry::{
    AppName, DeltaEntry, HealthState, LeaseOwner, Registry, Status, Vacancy, replaceable_from_ms,
};

use super::scan::{ScannedInstance, late_after_ms};
use crate::leases::timeline::HealthClock;

/// How an instance would look if it were still listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lateness {
    OnTime,
    Late,
    Overdue,
}

#[derive(Debug)]
pub(super) struct EarlyRemoval {
    pub lateness: Lateness,
    pub heartbeat_ms: i64,
    /// When it registered, if it died before its first renewal.
    pub failed_start_ms: Option<i64>,
    pub zone: Option<String>,
    pub ip_addr: String,
    pub host_name: String,
    removed_ms: i64,
}

pub(super) type EarlyRemovals = BTreeMap<AppName, Vec<EarlyRemoval>>;

/// The expiries in the delta. They are decoded later, outside the registry's lock.
pub(super) struct RecentExpiries {
    entries: Vec<DeltaEntry>,
    /// When a node was last unreachable.
    node_outage_ms: Option<i64>,
}

impl RecentExpiries {
    pub(super) fn of(registry: &Registry) -> Self {
        let entries = registry.delta().entries().map(|(_, entry)| entry).filter(|entry| {
            entry.deleted.as_ref().is_some_and(|last| last.lease.owner == LeaseOwner::Expired)
        });
        let faults = registry.path_faults().iter();
        let node_outages = faults.filter(|fault| fault.cause.traps_clients());
        Self {
            entries: entries.cloned().collect(),
            node_outage_ms: node_outages.map(|fault| fault.ended_ms.unwrap_or(i64::MAX)).max(),
        }
    }

    /// The instances that would still be listed without probes.
    pub(super) fn early_removals(&self, state: &HealthState, clock: HealthClock) -> EarlyRemovals {
        let mut removals = EarlyRemovals::new();
        for entry in &self.entries {
            let history = state.applications.get(&entry.key.app);
            if history.is_some_and(|history| history.cleared_ms < entry.at_ms)
                && let Some(removal) = self.early_removal(entry, clock)
            {
                removals.entry(entry.key.app.clone()).or_default().push(removal);
            }
        }
        removals
    }

    fn early_removal(&self, entry: &DeltaEntry, clock: HealthClock) -> Option<EarlyRemoval> {
        let last = entry.deleted.as_deref()?;
        let lease = &last.lease;
        let terms = last.lease_terms();
        let heartbeat_ms = lease.heartbeat_ms();
        let expiry_ms =
            heartbeat_ms.saturating_add_unsigned(clock.policy.lifetime_ms(terms, lease.has_renewed()));
        // Like a listed instance, it waits an interval longer, so that one page covers all that failed with the node.
        let waits_for_node = self.node_outage_ms >= Some(heartbeat_ms);
        let end_ms = expiry_ms.saturating_add_unsigned(if waits_for_node { terms.interval_ms } else { 0 });
        let is_early = entry.at_ms < expiry_ms && clock.now_ms < end_ms;
        if !is_early || last.status != Status::Up || !last.is_monitored(&entry.key.app) {
            return None;
        }
        let silence_ms = u64::try_from(clock.now_ms.saturating_sub(heartbeat_ms)).unwrap_or(0);
        let lateness = if silence_ms <= late_after_ms(terms) {
            Lateness::OnTime
        } else if !waits_for_node && (lease.is_overdue() || silence_ms > terms.overdue_after_ms()) {
            Lateness::Overdue
        } else {
            Lateness::Late
        };
        let summary = last.instance.summary().redacted();
        Some(EarlyRemoval {
            lateness,
            heartbeat_ms,
            failed_start_ms: (!lease.has_renewed()).then_some(lease.registered_ms),
            zone: summary.zone,
            ip_addr: summary.ip_addr,
            host_name: summary.host_name,
            removed_ms: entry.at_ms,
        })
    }
}

/// Those of an application's vacancies that would also exist without probes.
pub(super) fn past_expiry<'v>(
    mut vacancies: Vec<&'v Vacancy>,
    removals: &[EarlyRemoval],
    instances: &[ScannedInstance<'_>],
    clock: HealthClock,
) -> Vec<&'v Vacancy> {
    if vacancies.is_empty() {
        return vacancies;
    }
    let mut unmatched: BTreeMap<(i64, &str), usize> = BTreeMap::new();
    for removal in removals {
        *unmatched.entry((removal.removed_ms, &removal.ip_addr)).or_default() += 1;
    }
    let mut returned: Vec<_> =
        instances.iter().filter(|scanned| scanned.registration().lease.has_returned).collect();
    returned.sort_by_key(|scanned| scanned.registration().lease.registered_ms);
    let latest_returns: BTreeMap<&str, _> =
        returned.into_iter().map(|scanned| (scanned.summary.ip_addr.as_str(), scanned)).collect();
    vacancies.retain(|&vacancy| {
        if let Some(count) = unmatched.get_mut(&(vacancy.expired_ms, &*vacancy.ip_addr))
            && *count > 0
        {
            *count -= 1;
            return false;
        }
        !latest_returns.get(&*vacancy.ip_addr).is_some_and(|scanned| is_restarting(vacancy, scanned, clock))
    });
    vacancies
}

/// Whether the vacancy's instance is back while its old lease would still run. That replaces its entry in the delta,
/// but leaves the vacancy open if it is not `UP` yet, or has filled another.
fn is_restarting(vacancy: &Vacancy, returned: &ScannedInstance<'_>, clock: HealthClock) -> bool {
    let registration = returned.registration();
    // A vacancy does not store the last heartbeat, but is fillable that much sooner than after one at the removal.
    let min_silence_ms = (replaceable_from_ms(0, vacancy.expired_ms, 0) - vacancy.fillable_from_ms).max(0);
    let lifetime_ms = clock.policy.lifetime_ms(registration.lease_terms(), true);
    !vacancy.is_failed_start
        && registration.lease.registered_ms >= vacancy.expired_ms
        && clock.now_ms < (vacancy.expired_ms - min_silence_ms).saturating_add_unsigned(lifetime_ms)
}
