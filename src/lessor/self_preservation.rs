//! Self-preservation: holds leases past their deadline when many become overdue at the same time.
//!
//! A network failure between clients and the cluster makes many leases overdue together, whereas a crash
//! affects only a few. Self-preservation activates for an application, a site or the cluster when a lease in
//! that scope expires while the overdue ratio is above the threshold, and deactivates once it no longer is.
//! No lease is held for longer than the maximum hold time. Two kinds of leases are neither counted nor held:
//! overdue instances that a deployment has replaced, and developer instances in lanes.

use std::collections::{BTreeMap, BTreeSet};

use rs_registry_core::registry::{InstanceKey, OverdueStats, PreservationScope};

use super::counts::LeaseCounts;
use super::deadlines::{Deadlines, Exemption, ExpiredLease};
use crate::config::SelfPreservationSettings;

/// Below this size the overdue ratio is not evidence of a network fault: a small application can crash
/// entirely.
const MIN_LEASES: u32 = 6;
/// Minimum number of overdue leases. A single one indicates an instance failure, not a network fault.
const MIN_OVERDUE_PER_APPLICATION: u32 = 2;
const MIN_OVERDUE_PER_CLUSTER: u32 = 5;
/// A network fault affects more than one application.
const MIN_OVERDUE_APPLICATIONS: u32 = 2;
/// Recheck delay for a lease that is held while the activation is not yet committed.
const PROVISIONAL_HOLD_MS: u64 = 1000;
/// Minimum interval between log entries that update the overdue counts.
const UPDATE_INTERVAL_MS: u64 = 1000;

type HoldDecision = Result<(PreservationScope, u64), &'static str>;

/// Why self-preservation was deactivated in a scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeactivationReason {
    /// The overdue ratio recovered: the leases were renewed, or expired after the maximum hold time.
    BelowThreshold,
    Disabled,
}

/// The changes that the lessor must propose.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct LessorDecisions {
    /// The leases to expire, each with its renewal sequence number at the deadline.
    pub expire: Vec<(InstanceKey, u64)>,
    /// Whether another batch is already due.
    pub has_more: bool,
    pub activate: BTreeMap<PreservationScope, OverdueStats>,
    /// Scopes whose overdue counts have changed.
    pub update: Vec<(PreservationScope, OverdueStats)>,
    pub deactivate: Vec<(PreservationScope, DeactivationReason)>,
}

#[derive(Debug)]
pub(crate) struct SelfPreservation {
    settings: SelfPreservationSettings,
    /// The scopes in which self-preservation is active according to the replicated state.
    active: BTreeMap<PreservationScope, OverdueStats>,
    /// Scopes with a proposed deactivation, which no longer hold leases. The proposal is repeated in the next
    /// round unless it has been committed by then.
    deactivating: BTreeSet<PreservationScope>,
    updated_ms: u64,
}

impl SelfPreservation {
    pub(crate) fn new(settings: SelfPreservationSettings) -> Self {
        Self { settings, active: BTreeMap::new(), deactivating: BTreeSet::new(), updated_ms: 0 }
    }

    pub(crate) fn set(&mut self, scope: &PreservationScope, overdue_counts: Option<OverdueStats>) {
        match overdue_counts {
            Some(overdue_counts) => self.active.insert(scope.clone(), overdue_counts),
            None => self.active.remove(scope),
        };
    }

    pub(crate) fn reset(&mut self, active: impl Iterator<Item = (PreservationScope, OverdueStats)>) {
        self.active = active.collect();
        self.updated_ms = 0;
    }

    /// Decides which leases expire, and which scopes to activate, update or deactivate.
    pub(crate) fn decide(&mut self, deadlines: &mut Deadlines, now_ms: u64) -> LessorDecisions {
        deadlines.release_replaced(now_ms);
        let due = deadlines.take_expired(now_ms);
        let mut decisions =
            LessorDecisions { has_more: deadlines.has_backlog(now_ms), ..LessorDecisions::default() };
        self.deactivate_scopes(deadlines, &mut decisions, now_ms);
        for lease in due {
            let hold = self.hold(&lease, deadlines, &mut decisions);
            log_decision(&lease, &hold, deadlines);
            match hold {
                Ok((_, hold_ms)) => deadlines.hold(&lease.key, now_ms.saturating_add(hold_ms)),
                Err(_) => decisions.expire.push((lease.key, lease.renew_seq)),
            }
        }
        self.update_overdue_counts(deadlines, &mut decisions, now_ms);
        decisions
    }

    fn deactivate_scopes(&mut self, deadlines: &mut Deadlines, decisions: &mut LessorDecisions, now_ms: u64) {
        let reason = |(scope, _): (&PreservationScope, &OverdueStats)| {
            if !self.settings.enabled {
                Some((scope.clone(), DeactivationReason::Disabled))
            } else if self.should_stay_active(deadlines.counts().get(scope)) {
                None
            } else {
                Some((scope.clone(), DeactivationReason::BelowThreshold))
            }
        };
        decisions.deactivate = self.active.iter().filter_map(reason).collect();
        self.deactivating = decisions.deactivate.iter().map(|(scope, _)| scope.clone()).collect();
        let max_hold_ms = self.max_hold_ms();
        for (scope, reason) in &decisions.deactivate {
            deadlines.release(
                scope,
                |scope| self.is_active(scope),
                |expired_ms, duration_ms| match reason {
                    // Grant a grace period: the remaining overdue leases may be about to renew too.
                    DeactivationReason::BelowThreshold => {
                        now_ms.saturating_add(duration_ms).min(expired_ms.saturating_add(max_hold_ms))
                    }
                    DeactivationReason::Disabled => now_ms,
                },
            );
        }
    }

    /// Returns the scope that holds an expired lease and for how long, or the reason to let it expire.
    fn hold(
        &self,
        lease: &ExpiredLease,
        deadlines: &Deadlines,
        decisions: &mut LessorDecisions,
    ) -> HoldDecision {
        let remaining_ms = self.max_hold_ms().saturating_sub(lease.overdue_ms);
        match lease.exemption {
            _ if !self.settings.enabled => return Err("self-preservation is disabled"),
            Some(Exemption::Lane) => return Err("instances in lanes are never held"),
            Some(Exemption::Abandoned) => return Err("not renewed after a stop of the whole cluster"),
            None if remaining_ms == 0 => return Err("the maximum hold time has passed"),
            None => {}
        }
        let scopes = deadlines.counts().scopes_of(&lease.key.app);
        let [_, application] = &scopes;
        if deadlines.counts().get(application).overdue == 0 {
            return Err("a new instance has replaced it");
        }
        if let Some(scope) = scopes.iter().find(|scope| self.is_active(scope)) {
            return Ok((scope.clone(), remaining_ms));
        }
        let activating = scopes.iter().find(|scope| decisions.activate.contains_key(scope));
        let scope = activating
            .or_else(|| scopes.iter().find(|scope| self.should_activate(scope, deadlines)))
            .ok_or("too few leases are overdue for self-preservation")?;
        decisions
            .activate
            .entry(scope.clone())
            .or_insert_with(|| overdue_counts(deadlines.counts().get(scope)));
        Ok((scope.clone(), remaining_ms.min(PROVISIONAL_HOLD_MS)))
    }

    fn update_overdue_counts(&mut self, deadlines: &Deadlines, decisions: &mut LessorDecisions, now_ms: u64) {
        if now_ms < self.updated_ms.saturating_add(UPDATE_INTERVAL_MS) {
            return;
        }
        let continuing = self.active.iter().filter(|(scope, _)| !self.deactivating.contains(scope));
        let changed = continuing.filter_map(|(scope, committed)| {
            let current = overdue_counts(deadlines.counts().get(scope));
            (current != *committed).then(|| (scope.clone(), current))
        });
        decisions.update = changed.collect();
        if !decisions.update.is_empty() {
            self.updated_ms = now_ms;
        }
    }

    fn max_hold_ms(&self) -> u64 {
        u64::try_from(self.settings.max_hold.as_millis()).unwrap_or(u64::MAX)
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.settings.enabled
    }

    fn is_active(&self, scope: &PreservationScope) -> bool {
        self.active.contains_key(scope) && !self.deactivating.contains(scope)
    }

    fn should_activate(&self, scope: &PreservationScope, deadlines: &Deadlines) -> bool {
        #[cfg(feature = "injected-bugs")]
        if crate::injected_bugs::is_injected(crate::injected_bugs::InjectedBug::HoldsBelowThreshold) {
            return true;
        }
        let counts = deadlines.counts();
        let LeaseCounts { leases, overdue, .. } = counts.get(scope);
        let min_overdue = match scope {
            PreservationScope::Application(_) => MIN_OVERDUE_PER_APPLICATION,
            _ if counts.overdue_applications(scope) < MIN_OVERDUE_APPLICATIONS => return false,
            PreservationScope::Cluster | PreservationScope::Site(_) => MIN_OVERDUE_PER_CLUSTER,
        };
        leases >= MIN_LEASES && overdue >= min_overdue && self.exceeds_threshold(overdue, leases)
    }

    /// Inherited leases count as overdue here, because a new leader does not yet know whether they are being
    /// renewed.
    fn should_stay_active(&self, counts: LeaseCounts) -> bool {
        self.exceeds_threshold(counts.overdue + counts.inherited, counts.leases)
    }

    fn exceeds_threshold(&self, overdue: u32, leases: u32) -> bool {
        u64::from(overdue) * 100 > u64::from(leases) * u64::from(self.settings.threshold_percent)
    }
}

fn log_decision(lease: &ExpiredLease, decision: &HoldDecision, deadlines: &Deadlines) {
    if !tracing::enabled!(tracing::Level::DEBUG) {
        return;
    }
    let ExpiredLease { key, overdue_ms, .. } = lease;
    let counts = deadlines.counts();
    let [enclosing, application] = counts.scopes_of(&key.app).map(|scope| {
        let LeaseCounts { overdue, leases, .. } = counts.get(&scope);
        format!("{overdue} of {leases} in {scope}")
    });
    let overdue = format!("{application}, {enclosing}");
    match decision {
        Ok((scope, hold_ms)) => tracing::debug!(instance = %key, %scope, hold_ms, overdue, "holding lease"),
        Err(reason) => tracing::debug!(instance = %key, reason, overdue_ms, overdue, "expiring lease"),
    }
}

fn overdue_counts(counts: LeaseCounts) -> OverdueStats {
    OverdueStats { overdue: counts.overdue, leases: counts.leases }
}

#[cfg(test)]
mod tests;
