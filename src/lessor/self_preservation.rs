//! Self-preservation: keeps leases beyond their duration when many of them fall silent together.
//!
//! When the network between clients and the cluster fails, many leases fall silent together; when an instance
//! crashes, only few do. Self-preservation begins in an application, a site or the cluster when a lease expires there
//! and the share of silent leases is above the threshold. It ends when the share is no longer above it. No lease is kept for
//! longer than the longest hold. Silent instances that new ones have replaced belong to a deployment: they do not
//! count, and are not kept. Neither are those of developers, in lanes.

use std::collections::{BTreeMap, BTreeSet};

use super::counts::LeaseCounts;
use super::deadlines::{Deadlines, Due};
use crate::config::SelfPreservationSettings;
use crate::registry::{AppName, Key, Scope, Silence};

/// Among fewer leases, a share says nothing about the network: a small application can crash as a
/// whole.
const LEAST_LEASES: u32 = 6;
/// So many leases at least must be silent: a single one has a fault of its own.
const LEAST_SILENT_OF_APPLICATION: u32 = 2;
const LEAST_SILENT_OF_CLUSTER: u32 = 5;
/// A network fault affects more than one application.
const LEAST_SILENT_APPLICATIONS: u32 = 2;
/// A lease that is kept before self-preservation is in the log is checked again after this time.
const UNDECIDED_MS: u64 = 1000;
/// The log gets new numbers of silent leases no more often than this.
const UPDATE_INTERVAL_MS: u64 = 1000;

/// Why self-preservation ended in a scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// Few leases are silent now: the others were renewed, or ended after the longest hold.
    FewSilent,
    SwitchedOff,
}

/// The changes that the lessor has to propose.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Decisions {
    /// The leases that expire, each with its sequence at that moment.
    pub expire: Vec<(Key, u64)>,
    /// Whether more leases have to be decided about at once.
    pub more: bool,
    pub begin: BTreeMap<Scope, Silence>,
    /// Scopes whose numbers of silent leases have changed.
    pub update: Vec<(Scope, Silence)>,
    pub end: Vec<(Scope, Ended)>,
}

#[derive(Debug)]
pub struct SelfPreservation {
    settings: SelfPreservationSettings,
    /// The scopes in which self-preservation is in force according to the log.
    in_force: BTreeMap<Scope, Silence>,
    /// Scopes whose end is proposed; they keep no lease any more. The end is proposed again at the next decision, unless
    /// it is in the log by then.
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

    /// Decides which leases expire, and where self-preservation begins, continues or ends.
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
                    // The leases that are still silent may be about to be renewed, as the others were.
                    Ended::FewSilent => {
                        now_ms.saturating_add(duration_ms).min(expired_ms.saturating_add(longest_ms))
                    }
                    Ended::SwitchedOff => now_ms,
                },
            );
        }
    }

    /// How long to keep a lease that is due; `None` if it expires.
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

    /// Whether self-preservation continues. Inherited leases count as silent: a new leader does not know yet whether they
    /// are renewed.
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
