//! Self-preservation: holds leases past their expiry when many are expiring at the same time.
//!
//! A network failure between clients and the cluster makes many leases expire together, whereas a crash
//! affects only a few. Self-preservation activates for an application, a site or the cluster when a lease in
//! that scope expires while the expiring ratio is above the threshold, and deactivates once it no longer is.
//! An application must also be below the floor: while half of it is healthy, its callers are better off without the
//! silent instances. No lease is held for longer than the maximum hold time. An instance is neither counted nor held
//! if a deployment has replaced it, or if it has an [`Exemption`].

use std::collections::{BTreeMap, BTreeSet};

use rs_registry_core::registry::{
    InstanceKey, LeaseTime, OverdueStats, PreservationScope, PreservationState, ScopeCounts,
    SelfPreservationSettings, Timestamp,
};

use super::counts::{CountsByScope, LeaseCounts};
use super::deadlines::{Deadlines, ExpiredLease};
use super::tracked_lease::Exemption;

/// Recheck delay for a lease that is held while the activation is not yet committed.
const PROVISIONAL_HOLD_MS: u64 = 1000;
/// Minimum interval between log entries that update the expiring counts.
const UPDATE_INTERVAL_MS: u64 = 1000;

type HoldDecision = Result<(PreservationScope, LeaseTime), &'static str>;

/// Why self-preservation was deactivated in a scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeactivationReason {
    /// The expiring ratio recovered: the leases were renewed, or expired after the maximum hold time.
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
    /// Scopes whose expiring counts have changed.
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
    updated_at: LeaseTime,
}

impl SelfPreservation {
    pub(crate) fn new(settings: SelfPreservationSettings) -> Self {
        Self {
            settings,
            active: BTreeMap::new(),
            deactivating: BTreeSet::new(),
            updated_at: LeaseTime::default(),
        }
    }

    pub(crate) fn set(&mut self, scope: &PreservationScope, expiring_counts: Option<OverdueStats>) {
        match expiring_counts {
            Some(expiring_counts) => self.active.insert(scope.clone(), expiring_counts),
            None => self.active.remove(scope),
        };
    }

    pub(crate) fn reset(&mut self, active: impl Iterator<Item = (PreservationScope, OverdueStats)>) {
        self.active = active.collect();
        self.updated_at = LeaseTime::default();
    }

    /// Decides which leases expire, and which scopes to activate, update or deactivate.
    pub(crate) fn decide(&mut self, deadlines: &mut Deadlines, now: LeaseTime) -> LessorDecisions {
        deadlines.release_replaced(now);
        let due = deadlines.take_expired(now);
        let mut decisions =
            LessorDecisions { has_more: deadlines.has_backlog(now), ..LessorDecisions::default() };
        self.deactivate_scopes(deadlines, &mut decisions, now);
        for lease in due {
            let hold = self.hold(&lease, deadlines, &mut decisions, now);
            if hold.is_err() && deadlines.try_hold(&lease.key, &decisions.expire, now) {
                tracing::debug!(instance = %lease.key, reason = "its port accepts, or too few instances are healthy", "holding lease");
                continue;
            }
            log_decision(&lease, &hold, deadlines, now);
            match hold {
                Ok((_, until)) => deadlines.hold(&lease.key, until),
                Err(_) => decisions.expire.push((lease.key, lease.renew_seq)),
            }
        }
        self.update_expiring_counts(deadlines, &mut decisions, now);
        decisions
    }

    fn deactivate_scopes(
        &mut self,
        deadlines: &mut Deadlines,
        decisions: &mut LessorDecisions,
        now: LeaseTime,
    ) {
        let reason = |(scope, _): (&PreservationScope, &OverdueStats)| {
            if !self.settings.enabled {
                Some((scope.clone(), DeactivationReason::Disabled))
            } else if self.should_stay_active(scope, deadlines.counts()) {
                None
            } else {
                Some((scope.clone(), DeactivationReason::BelowThreshold))
            }
        };
        decisions.deactivate = self.active.iter().filter_map(reason).collect();
        self.deactivating = decisions.deactivate.iter().map(|(scope, _)| scope.clone()).collect();
        for (scope, reason) in &decisions.deactivate {
            let new_state = match reason {
                DeactivationReason::BelowThreshold => PreservationState::Ended(now),
                DeactivationReason::Disabled => PreservationState::Inactive,
            };
            deadlines.release(scope, |scope| self.is_active(scope), new_state);
        }
    }

    /// Returns the scope that holds an expired lease and until when, or the reason to let it expire.
    fn hold(
        &self,
        lease: &ExpiredLease,
        deadlines: &Deadlines,
        decisions: &mut LessorDecisions,
        now: LeaseTime,
    ) -> HoldDecision {
        match lease.exemption {
            _ if !self.settings.enabled => return Err("self-preservation is disabled"),
            Some(Exemption::Lane) => return Err("instances in lanes are never held"),
            Some(Exemption::PredatesGap) => return Err("not renewed since an outage of the cluster"),
            Some(Exemption::NotServing) => return Err("it is not UP, or has never renewed"),
            None if lease.preserved_until <= now => {
                return Err("the maximum hold time has passed");
            }
            None => {}
        }
        let scopes = deadlines.counts().scopes_of(&lease.key.app);
        let [_, application] = &scopes;
        if deadlines.counts().get(application).expiring == 0 {
            return Err("a new instance has replaced it");
        }
        if let Some(scope) = scopes.iter().find(|scope| self.is_active(scope)) {
            return Ok((scope.clone(), lease.preserved_until));
        }
        let activating = scopes.iter().find(|scope| decisions.activate.contains_key(scope));
        let scope = activating
            .or_else(|| scopes.iter().find(|scope| self.should_activate(scope, deadlines)))
            .ok_or("too few leases are expiring for self-preservation")?;
        decisions
            .activate
            .entry(scope.clone())
            .or_insert_with(|| expiring_counts(deadlines.counts().get(scope)));
        Ok((scope.clone(), lease.preserved_until.min(now.plus_ms(PROVISIONAL_HOLD_MS))))
    }

    fn update_expiring_counts(
        &mut self,
        deadlines: &Deadlines,
        decisions: &mut LessorDecisions,
        now: LeaseTime,
    ) {
        if now < self.updated_at.plus_ms(UPDATE_INTERVAL_MS) {
            return;
        }
        let continuing = self.active.iter().filter(|(scope, _)| !self.deactivating.contains(scope));
        let changed = continuing.filter_map(|(scope, committed)| {
            let current = expiring_counts(deadlines.counts().get(scope));
            (current != *committed).then(|| (scope.clone(), current))
        });
        decisions.update = changed.collect();
        if !decisions.update.is_empty() {
            self.updated_at = now;
        }
    }

    pub(crate) fn is_active(&self, scope: &PreservationScope) -> bool {
        self.active.contains_key(scope) && !self.deactivating.contains(scope)
    }

    fn should_activate(&self, scope: &PreservationScope, deadlines: &Deadlines) -> bool {
        inject!(HoldsBelowThreshold => return true);
        self.settings.activates(scope, scope_counts(scope, deadlines.counts()))
    }

    /// Inherited leases count as expiring here, because a new leader does not yet know whether they are being
    /// renewed.
    fn should_stay_active(&self, scope: &PreservationScope, counts: &CountsByScope) -> bool {
        let mut unconfirmed = scope_counts(scope, counts);
        unconfirmed.expiring += counts.get(scope).inherited;
        self.settings.stays_active(scope, unconfirmed)
    }
}

fn scope_counts(scope: &PreservationScope, counts: &CountsByScope) -> ScopeCounts {
    let LeaseCounts { leases, expiring, .. } = counts.get(scope);
    let is_below_floor = scope.application().is_some_and(|app| counts.health(app).is_below_floor());
    let is_below_floor = injected!(mutate_floor(is_below_floor));
    ScopeCounts {
        leases,
        expiring,
        expiring_applications: counts.expiring_applications(scope),
        is_below_floor,
    }
}

fn log_decision(lease: &ExpiredLease, decision: &HoldDecision, deadlines: &Deadlines, now: LeaseTime) {
    if !tracing::enabled!(tracing::Level::DEBUG) {
        return;
    }
    let key = &lease.key;
    let counts = deadlines.counts();
    let [enclosing, application] = counts.scopes_of(&key.app).map(|scope| {
        let LeaseCounts { expiring, leases, .. } = counts.get(&scope);
        format!("{expiring} of {leases} in {scope}")
    });
    // The names of these fields are part of the released log format.
    let overdue = format!("{application}, {enclosing}");
    let overdue_ms = now.ms_since(lease.expiry);
    match decision {
        Ok((scope, until)) => {
            tracing::debug!(instance = %key, %scope, hold_ms = until.ms_since(now), overdue, "holding lease");
        }
        Err(reason) => tracing::debug!(instance = %key, reason, overdue_ms, overdue, "expiring lease"),
    }
}

fn expiring_counts(counts: LeaseCounts) -> OverdueStats {
    OverdueStats { overdue: counts.expiring, leases: counts.leases }
}

#[cfg(test)]
mod tests;
