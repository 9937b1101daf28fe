//! Self-preservation: holds leases past their deadline when many become overdue at the same time.
//!
//! A network failure between clients and the cluster makes many leases overdue together, whereas a crash
//! affects only a few. Self-preservation activates for an application, a site or the cluster when a lease in
//! that scope expires while the overdue ratio is above the threshold, and deactivates once it no longer is.
//! No lease is held for longer than the maximum hold time. Two kinds of leases are neither counted nor held:
//! overdue instances that a deployment has replaced, and developer instances in lanes.

use std::collections::{BTreeMap, BTreeSet};

use rs_registry_core::registry::{AppName, Key, Scope, Silence};

use super::counts::LeaseCounts;
use super::deadlines::{Deadlines, Due};
use crate::config::SelfPreservationSettings;

/// Below this size the overdue ratio is not evidence of a network fault: a small application can crash
/// entirely.
const LEAST_LEASES: u32 = 6;
/// Minimum number of overdue leases. A single one indicates an instance failure, not a network fault.
const LEAST_SILENT_OF_APPLICATION: u32 = 2;
const LEAST_SILENT_OF_CLUSTER: u32 = 5;
/// A network fault affects more than one application.
const LEAST_SILENT_APPLICATIONS: u32 = 2;
/// Recheck delay for a lease that is held while the activation is not yet committed.
const UNDECIDED_MS: u64 = 1000;
/// Minimum interval between log entries that update the overdue counts.
const UPDATE_INTERVAL_MS: u64 = 1000;

/// Why self-preservation was deactivated in a scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// The overdue ratio recovered: the leases were renewed, or expired after the maximum hold time.
    FewSilent,
    SwitchedOff,
}

/// The changes that the lessor must propose.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Decisions {
    /// The leases to expire, each with its renewal sequence number at the deadline.
    pub expire: Vec<(Key, u64)>,
    /// Whether another batch is already due.
    pub more: bool,
    pub begin: BTreeMap<Scope, Silence>,
    /// Scopes whose overdue counts have changed.
    pub update: Vec<(Scope, Silence)>,
    pub end: Vec<(Scope, Ended)>,
}

#[derive(Debug)]
pub struct SelfPreservation {
    settings: SelfPreservationSettings,
    /// The scopes in which self-preservation is active according to the replicated state.
    in_force: BTreeMap<Scope, Silence>,
    /// Scopes with a proposed deactivation, which no longer hold leases. The proposal is repeated in the next
    /// round unless it has been committed by then.
    ending: BTreeSet<Scope>,
    updated_ms: u64,
}

impl SelfPreservation {
    pub fn new(settings: SelfPreservationSettings) -> Self {
        Self { settings, in_force: BTreeMap::new(), ending: BTreeSet::new(), updated_ms: 0 }
    }

    pub fn set(&mut self, scope: &Scope, silence: Option<Silence>) {
        match silence {
            Some(silence) => self.in_force.insert(scope.clone(), silence),
            None => self.in_force.remove(scope),
        };
    }

    pub fn restart(&mut self, in_force: impl Iterator<Item = (Scope, Silence)>) {
        self.in_force = in_force.collect();
        self.updated_ms = 0;
    }

    /// Decides which leases expire, and which scopes to activate, update or deactivate.
    pub fn decide(&mut self, deadlines: &mut Deadlines, now_ms: u64) -> Decisions {
        deadlines.release_replaced(now_ms);
        let due = deadlines.due(now_ms);
        let mut decisions = Decisions { more: deadlines.is_behind(now_ms), ..Decisions::default() };
        self.end_scopes(deadlines, &mut decisions, now_ms);
        for Due { key, renew_seq, overdue_ms, may_be_kept } in due {
            let held_ms = if may_be_kept {
                self.hold_ms(&key.app, overdue_ms, deadlines, &mut decisions)
            } else {
                None
            };
            match held_ms {
                Some(hold_ms) => deadlines.hold(&key, now_ms.saturating_add(hold_ms)),
                None => decisions.expire.push((key, renew_seq)),
            }
        }
        self.update_silence(deadlines, &mut decisions, now_ms);
        decisions
    }

    fn end_scopes(&mut self, deadlines: &mut Deadlines, decisions: &mut Decisions, now_ms: u64) {
        let ended = |(scope, _): (&Scope, &Silence)| {
            if !self.settings.enabled {
                Some((scope.clone(), Ended::SwitchedOff))
            } else if self.continues(deadlines.counts().of(scope)) {
                None
            } else {
                Some((scope.clone(), Ended::FewSilent))
            }
        };
        decisions.end = self.in_force.iter().filter_map(ended).collect();
        self.ending = decisions.end.iter().map(|(scope, _)| scope.clone()).collect();
        let longest_ms = self.longest_hold_ms();
        for (scope, ended) in &decisions.end {
            deadlines.release(
                scope,
                |scope| self.is_active(scope),
                |expired_ms, duration_ms| match ended {
                    // Grant a grace period: the remaining overdue leases may be about to renew too.
                    Ended::FewSilent => {
                        now_ms.saturating_add(duration_ms).min(expired_ms.saturating_add(longest_ms))
                    }
                    Ended::SwitchedOff => now_ms,
                },
            );
        }
    }

    /// Returns how long to hold an expired lease, or `None` to let it expire.
    fn hold_ms(
        &self,
        app: &AppName,
        overdue_ms: u64,
        deadlines: &Deadlines,
        decisions: &mut Decisions,
    ) -> Option<u64> {
        let left_ms = self.longest_hold_ms().saturating_sub(overdue_ms);
        if !self.settings.enabled || left_ms == 0 {
            return None;
        }
        let scopes = deadlines.counts().scopes_of(app);
        let [_, application] = &scopes;
        if deadlines.counts().of(application).silent == 0 {
            return None;
        }
        if scopes.iter().any(|scope| self.is_active(scope)) {
            return Some(left_ms);
        }
        if !scopes.iter().any(|scope| decisions.begin.contains_key(scope)) {
            let scope = scopes.into_iter().find(|scope| self.begins(scope, deadlines))?;
            let silence = silence(deadlines.counts().of(&scope));
            decisions.begin.insert(scope, silence);
        }
        Some(left_ms.min(UNDECIDED_MS))
    }

    fn update_silence(&mut self, deadlines: &Deadlines, decisions: &mut Decisions, now_ms: u64) {
        if now_ms < self.updated_ms.saturating_add(UPDATE_INTERVAL_MS) {
            return;
        }
        let continuing = self.in_force.iter().filter(|(scope, _)| !self.ending.contains(scope));
        let changed = continuing.filter_map(|(scope, logged)| {
            let now = silence(deadlines.counts().of(scope));
            (now != *logged).then(|| (scope.clone(), now))
        });
        decisions.update = changed.collect();
        if !decisions.update.is_empty() {
            self.updated_ms = now_ms;
        }
    }

    fn longest_hold_ms(&self) -> u64 {
        u64::try_from(self.settings.longest_hold.as_millis()).unwrap_or(u64::MAX)
    }

    pub fn is_active_anywhere(&self) -> bool {
        !self.in_force.is_empty()
    }

    fn is_active(&self, scope: &Scope) -> bool {
        self.in_force.contains_key(scope) && !self.ending.contains(scope)
    }

    fn begins(&self, scope: &Scope, deadlines: &Deadlines) -> bool {
        let counts = deadlines.counts();
        let LeaseCounts { leases, silent, .. } = counts.of(scope);
        let least_silent = match scope {
            Scope::Application(_) => LEAST_SILENT_OF_APPLICATION,
            _ if counts.silent_applications(scope) < LEAST_SILENT_APPLICATIONS => return false,
            Scope::Cluster | Scope::Site(_) => LEAST_SILENT_OF_CLUSTER,
        };
        leases >= LEAST_LEASES && silent >= least_silent && self.is_beyond_threshold(silent, leases)
    }

    /// Inherited leases count as overdue here, because a new leader does not yet know whether they are being
    /// renewed.
    fn continues(&self, counts: LeaseCounts) -> bool {
        self.is_beyond_threshold(counts.silent + counts.inherited, counts.leases)
    }

    fn is_beyond_threshold(&self, silent: u32, leases: u32) -> bool {
        u64::from(silent) * 100 > u64::from(leases) * u64::from(self.settings.threshold_percent)
    }
}

fn silence(counts: LeaseCounts) -> Silence {
    Silence { silent: counts.silent, leases: counts.leases }
}

#[cfg(test)]
mod tests;
