//! A model of the lease and self-preservation rules in `docs/reference/semantics.md`, which shares no code with the lessor.
//! It checks both directions: a lease that must be held is held, and a lease that must expire does.
//!
//! The model sees renewals and expirations as they commit, but not the leader's lease clock, which pauses during
//! faults. Each rule therefore has two bounds: what certainly applies obliges the cluster, and what possibly
//! applies excuses it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use rs_registry_core::command::Command;
use rs_registry_core::registry::{InstanceKey, Registry, Status};

use super::fleet::{LAPTOP_LANE, SITE_LANE};
use super::path_model::FaultAftermath;
use super::probe_model;

const THRESHOLD_PERCENT: usize = 15;
const MIN_LEASES: usize = 6;
/// Instances that started within this time of each other are no deployment. The lessor rounds to seconds.
const CONCURRENT_START_MS: i64 = 29_000;
/// The cluster recognizes an ID that returns within this much log time. Only a clock jump makes it longer.
const ID_RETENTION_MS: i64 = 180_000;
/// Maximum difference between the leader's and the model's time for the same event.
const TOLERANCE_MS: u64 = 300;
/// Time for the leader to commit a decision while there is no fault.
const COMMIT_DELAY_MS: u64 = 1000;
/// A shorter time without a quorum is an election.
const MIN_GAP_MS: u64 = 5000;
/// A leader that fails sooner may not have recorded a gap, so its successor counts its term as part of that gap.
const STABLE_LEADERSHIP_MS: u64 = 3000;

/// The maximum length of each kind of hold, or 0 if it is disabled.
#[derive(Clone, Copy)]
pub struct HoldLimits {
    pub self_preservation_ms: u64,
    pub path_ms: u64,
    /// How much later distant nodes may remove any lease.
    pub distance_lag_ms: u64,
}

/// The condition of the cluster at one instant.
#[derive(Clone, Copy)]
pub struct ClusterCondition {
    pub now_ms: u64,
    /// The later of the last election and the end of the last fault, or `None` during a fault.
    pub stable_since_ms: Option<u64>,
    pub is_majority_down: bool,
    /// Whether a voter has lost its process and not caught up since.
    pub is_voter_restarting: bool,
    /// Whether a wall clock has been wrong, which makes downtime unmeasurable.
    pub had_clock_jump: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Cluster,
    Site,
    Application(String),
}

/// Whether a lease has been through a gap that outlasted it, and not renewed since.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LongGap {
    No,
    Possible,
    /// The gap was long enough, but the next leader has not had time to record it.
    Unrecorded,
    Certain,
}

/// What an instance has sent since it was last absent from the registry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LifeSigns {
    OneRegistration,
    /// Registrations and status calls, which count as renewals only if they are on time and alike.
    Repetitions,
    Renewal,
}

struct ModelLease {
    app: String,
    /// The cluster or site, and the application. Empty for a laptop, which is neither counted nor held.
    scopes: Vec<Scope>,
    is_registered: bool,
    is_up: bool,
    life_signs: LifeSigns,
    renew_seq: u64,
    duration_ms: u64,
    renewed_ms: u64,
    /// The earliest and the latest time at which an instance with this ID became `UP`, in log time.
    up_ms: (i64, i64),
    /// When this ID first became `UP`, or did so again after the cluster may have forgotten it.
    new_since_ms: i64,
    /// The log time of the last renewal after it had become `UP`.
    served_ms: Option<i64>,
    long_gap: LongGap,
    /// Whether self-preservation has certainly applied without interruption since the lease ran out.
    is_protected: bool,
    /// Whether a fault may have broken its path. [`super::path_model`] checks which faults do.
    may_have_broken_path: bool,
    must_be_held_until_ms: u64,
    may_be_held_until_ms: u64,
}

impl ModelLease {
    fn overdue_after_ms(&self) -> u64 {
        self.duration_ms - self.duration_ms / 3
    }

    fn may_be_older_than(&self, age_ms: u64, now_ms: u64) -> bool {
        now_ms + TOLERANCE_MS >= self.renewed_ms + age_ms
    }

    fn is_certainly_counted(&self) -> bool {
        self.is_up && self.life_signs == LifeSigns::Renewal && self.long_gap == LongGap::No
    }

    fn may_be_counted(&self) -> bool {
        self.is_up && self.life_signs != LifeSigns::OneRegistration
    }
}

#[derive(Default)]
pub struct LeaseModel {
    /// The maximum hold, or 0 if self-preservation is disabled.
    max_hold_ms: u64,
    max_path_hold_ms: u64,
    distance_lag_ms: u64,
    /// Includes removed instances.
    leases: BTreeMap<InstanceKey, ModelLease>,
    expirations: BTreeSet<(InstanceKey, u64)>,
    /// The registered instances, according to the committed commands alone.
    life_signs: BTreeMap<InstanceKey, LifeSigns>,
    /// The leases that were renewed after the last observed state, so that no pending expiry can apply to them.
    just_renewed: BTreeSet<InstanceKey>,
    may_be_active_until_ms: BTreeMap<Scope, u64>,
    /// When a renewal last committed.
    committed_ms: u64,
    /// From the last commit before a possible gap until a leader is stable again.
    gap_ms: Range<u64>,
    majority_down_ms: Option<u64>,
    /// When the probed application last had only one instance, whose hold outlasts a run.
    last_instance_ms: u64,
    pub faults: FaultAftermath,
}

impl LeaseModel {
    pub fn new(limits: HoldLimits) -> Self {
        Self {
            max_hold_ms: limits.self_preservation_ms,
            max_path_hold_ms: limits.path_ms,
            distance_lag_ms: limits.distance_lag_ms,
            ..Self::default()
        }
    }

    /// Call this for each committed command, in order.
    pub fn record_command(&mut self, command: &Command) {
        match command {
            Command::Register { key, .. } if !self.life_signs.contains_key(key) => {
                self.life_signs.insert(key.clone(), LifeSigns::OneRegistration);
                self.record_renewal(key, LifeSigns::OneRegistration);
            }
            Command::Register { key, .. }
            | Command::SetStatus { key, .. }
            | Command::RemoveStatus { key, .. } => {
                self.record_renewal(key, LifeSigns::Repetitions);
            }
            Command::Renew { key, .. } => self.record_renewal(key, LifeSigns::Renewal),
            Command::PutMetadata { key, .. } => self.record_renewal(key, LifeSigns::OneRegistration),
            Command::Cancel { key, .. } => drop(self.life_signs.remove_entry(key)),
            Command::CancelUnrenewed { key, renew_seq } => self.record_conditional_removal(key, *renew_seq),
            Command::Expire { leases } => {
                // Probes end these leases early, whatever holds them.
                let unprobed = leases.iter().filter(|(key, _)| key.app.as_str() != probe_model::APP);
                self.expirations.extend(unprobed.cloned());
                leases.iter().for_each(|(key, renew_seq)| self.record_conditional_removal(key, *renew_seq));
            }
            _ => {}
        }
    }

    fn record_renewal(&mut self, key: &InstanceKey, at_least: LifeSigns) {
        if let Some(life_signs) = self.life_signs.get_mut(key) {
            *life_signs = at_least.max(*life_signs);
            self.just_renewed.insert(key.clone());
        }
    }

    fn record_conditional_removal(&mut self, key: &InstanceKey, renew_seq: u64) {
        let is_current = self.leases.get(key).is_some_and(|lease| lease.renew_seq == renew_seq);
        if is_current && !self.just_renewed.contains(key) {
            self.life_signs.remove(key);
        }
    }

    /// Updates the model from a newer state. Returns a violation for each lease that had to be held.
    pub fn observe(&mut self, now_ms: u64, registry: &Registry) -> Vec<String> {
        let expired = self.leases.iter().filter(|(key, lease)| {
            lease.is_registered
                && registry.get(key).is_none()
                && self.expirations.contains(&((*key).clone(), lease.renew_seq))
        });
        let violations = expired
            .filter_map(|(key, lease)| {
                Some(format!("{key} expired but must be held: {}", self.reason_to_hold(lease, now_ms)?))
            })
            .collect();
        self.just_renewed.clear();
        for (key, lease) in &mut self.leases {
            let registration = registry.get(key);
            lease.is_registered = registration.is_some();
            lease.is_up = registration.is_some_and(|registration| registration.status == Status::Up);
        }
        for (key, registration) in registry.registrations() {
            let (lease, previous) = (&registration.lease, self.leases.get(&key));
            if previous.is_some_and(|previous| previous.renew_seq == lease.renew_seq) {
                continue;
            }
            // Another node may already have applied the instance's removal.
            let life_signs = self.life_signs.get(&key).copied().unwrap_or(LifeSigns::Repetitions);
            // An instance that was never `UP` replaces none, but any other can replace it.
            let up_ms = lease.service_up_ms;
            // A renewal that commits right after a gap may have been sent before it.
            let may_predate_gap = self.gap_ms.contains(&now_ms);
            let remembered = previous.filter(|previous| {
                let is_same_lease = previous.up_ms.1 == up_ms;
                is_same_lease || previous.served_ms.is_some_and(|ms| lease.renewed_ms - ms < ID_RETENTION_MS)
            });
            let renewed = ModelLease {
                new_since_ms: remembered.map_or(up_ms, |previous| previous.new_since_ms),
                served_ms: (up_ms > 0).then_some(lease.renewed_ms),
                app: key.app.to_string(),
                scopes: scopes_of(key.app.as_str()),
                is_registered: true,
                is_up: registration.status == Status::Up,
                life_signs,
                renew_seq: lease.renew_seq,
                duration_ms: lease.duration_ms,
                renewed_ms: now_ms,
                up_ms: previous.map_or((up_ms, up_ms), |it| (it.up_ms.0.min(up_ms), it.up_ms.1.max(up_ms))),
                long_gap: if may_predate_gap { LongGap::Possible } else { LongGap::No },
                is_protected: true,
                may_have_broken_path: lease.heartbeat.is_some_and(|heartbeat| heartbeat.issuer.is_some()),
                must_be_held_until_ms: 0,
                may_be_held_until_ms: 0,
            };
            self.leases.insert(key, renewed);
            self.committed_ms = now_ms;
        }
        violations
    }

    /// Advances the model. Returns a violation for each lease that had to expire.
    pub fn check(&mut self, cluster: ClusterCondition) -> Vec<String> {
        let ClusterCondition { now_ms, stable_since_ms, .. } = cluster;
        self.track_gaps(cluster);
        if self.max_path_hold_ms > 0 {
            self.faults.record_fault(stable_since_ms.unwrap_or(now_ms));
            for lease in self.leases.values_mut() {
                lease.may_have_broken_path |= self.faults.may_explain_silence_after(lease.renewed_ms);
            }
        }
        if self.max_hold_ms > 0 {
            self.track_possible_holds(cluster);
            self.track_certain_holds(cluster);
        }
        let Some(stable_since_ms) = stable_since_ms else {
            return Vec::new();
        };
        let probed =
            self.leases.values().filter(|lease| lease.is_registered && lease.app == probe_model::APP);
        if self.max_path_hold_ms > 0 && probed.count() == 1 {
            self.last_instance_ms = now_ms;
        }
        let late = self.leases.iter().filter(|(_, lease)| lease.is_registered).filter_map(|(key, lease)| {
            let mut due_ms = self.latest_expiry_ms(lease, stable_since_ms);
            if lease.app == probe_model::APP {
                due_ms = due_ms.max(self.last_instance_ms + COMMIT_DELAY_MS);
            }
            (now_ms > due_ms + COMMIT_DELAY_MS + self.distance_lag_ms).then(|| {
                format!("{key} is held but must expire: renewed at {}, due at {due_ms}", lease.renewed_ms)
            })
        });
        late.collect()
    }

    fn latest_expiry_ms(&self, lease: &ModelLease, stable_since_ms: u64) -> u64 {
        let expiry_ms = lease.renewed_ms.max(stable_since_ms) + lease.duration_ms;
        let held_ms = expiry_ms.max(lease.may_be_held_until_ms.min(expiry_ms + self.max_hold_ms));
        let due_ms = if lease.long_gap == LongGap::Certain { expiry_ms } else { held_ms };
        if lease.may_have_broken_path { due_ms.max(expiry_ms + self.max_path_hold_ms) } else { due_ms }
    }

    fn reason_to_hold(&self, expired: &ModelLease, now_ms: u64) -> Option<String> {
        if self.max_hold_ms == 0
            || !expired.is_certainly_counted()
            || expired.may_be_older_than(expired.duration_ms + self.max_hold_ms, now_ms)
        {
            return None;
        }
        if now_ms < expired.must_be_held_until_ms && !self.may_be_replaced(expired) {
            return Some(format!("self-preservation gave it until {}", expired.must_be_held_until_ms));
        }
        // All leases age on the same clock, so the order of their renewals shows which ones were overdue.
        let was_overdue = |other: &ModelLease| {
            let younger_by_ms = other.renewed_ms.saturating_sub(expired.renewed_ms);
            expired.duration_ms >= other.overdue_after_ms() + younger_by_ms + TOLERANCE_MS
        };
        let scope = self.certain_scopes(expired, &was_overdue).pop()?;
        Some(format!("too many leases of {scope:?} are overdue"))
    }

    /// A hold ends immediately once every expiring instance of the application has a replacement.
    fn may_be_replaced(&self, lease: &ModelLease) -> bool {
        let of_app = self.leases.values().filter(|other| other.is_registered && other.app == lease.app);
        let (expiring, newer): (Vec<_>, Vec<_>) =
            of_app.partition(|other| other.renewed_ms <= lease.renewed_ms);
        let replacements =
            newer.iter().filter(|other| other.new_since_ms > lease.up_ms.0 + CONCURRENT_START_MS);
        replacements.count() >= expiring.len()
    }

    /// The scopes that certainly meet the conditions to hold `lease`, given the certainly overdue leases.
    fn certain_scopes<'l>(
        &self,
        lease: &'l ModelLease,
        is_overdue: &impl Fn(&ModelLease) -> bool,
    ) -> Vec<&'l Scope> {
        // A lease that its path explains does not count as overdue.
        let is_overdue = |other: &ModelLease| is_overdue(other) && !other.may_have_broken_path;
        let scopes = lease.scopes.iter().filter(|scope| {
            let in_scope = || self.leases.values().filter(|other| other.scopes.contains(scope));
            let is_counted = |other: &&ModelLease| other.is_certainly_counted();
            let (mut leases, mut overdue_by_app) = (0, BTreeMap::new());
            for app in in_scope().map(|other| &other.app).collect::<BTreeSet<_>>() {
                let of_app = || in_scope().filter(|other| other.app == *app);
                let first_up_ms = of_app().map(|other| other.up_ms.0).min().unwrap_or(0);
                let replacements =
                    of_app().filter(|other| other.new_since_ms > first_up_ms + CONCURRENT_START_MS).count();
                // Leases that were registered after the decision must not make the scope large enough.
                let existed = |other: &&ModelLease| is_overdue(other) || other.up_ms.0 == other.up_ms.1;
                leases += of_app().filter(is_counted).filter(existed).count().saturating_sub(replacements);
                let overdue = of_app().filter(is_counted).filter(|other| is_overdue(other)).count();
                overdue_by_app.extend((overdue > replacements).then(|| (app, overdue - replacements)));
            }
            let overdue = overdue_by_app.values().sum();
            overdue_by_app.contains_key(&lease.app)
                && meets_minimums(scope, leases, overdue, overdue_by_app.len())
                && exceeds_threshold(overdue, in_scope().count())
                && meets_floor_rule(scope, overdue, in_scope().count())
        });
        scopes.collect()
    }

    fn track_gaps(&mut self, cluster: ClusterCondition) {
        let ClusterCondition { now_ms, stable_since_ms, had_clock_jump, .. } = cluster;
        self.majority_down_ms = cluster.is_majority_down.then(|| self.majority_down_ms.unwrap_or(now_ms));
        // Clients renew throughout a run, so a time without renewals is a time without a quorum. A restarted node
        // measures that time by the log alone.
        let is_unmeasurable = had_clock_jump && cluster.is_voter_restarting;
        if now_ms + COMMIT_DELAY_MS >= self.committed_ms + MIN_GAP_MS || is_unmeasurable {
            let is_same_gap = self.gap_ms.contains(&self.committed_ms);
            let since_ms = if is_same_gap { self.gap_ms.start } else { self.committed_ms };
            self.gap_ms = since_ms..now_ms + STABLE_LEADERSHIP_MS;
        }
        for lease in self.leases.values_mut() {
            let min_gap_ms = lease.duration_ms.max(MIN_GAP_MS) + COMMIT_DELAY_MS;
            let is_long = self.majority_down_ms.is_some_and(|since_ms| now_ms > since_ms + min_gap_ms);
            let may_be_long = self.gap_ms.contains(&now_ms)
                && (now_ms + COMMIT_DELAY_MS > self.gap_ms.start + lease.duration_ms || had_clock_jump);
            lease.long_gap = match (lease.long_gap, stable_since_ms) {
                (LongGap::Certain, _) => LongGap::Certain,
                _ if is_long && !had_clock_jump => LongGap::Unrecorded,
                (LongGap::Unrecorded, None) => LongGap::Possible,
                (LongGap::Unrecorded, Some(since_ms))
                    if !self.gap_ms.contains(&now_ms) && now_ms > since_ms + COMMIT_DELAY_MS =>
                {
                    LongGap::Certain
                }
                (LongGap::No, _) if may_be_long => LongGap::Possible,
                (unchanged, _) => unchanged,
            };
        }
    }

    fn track_possible_holds(&mut self, ClusterCondition { now_ms, stable_since_ms, .. }: ClusterCondition) {
        let mut by_scope: BTreeMap<&Scope, Vec<&ModelLease>> = BTreeMap::new();
        for lease in self.leases.values().filter(|lease| lease.may_be_counted()) {
            lease.scopes.iter().for_each(|scope| by_scope.entry(scope).or_default().push(lease));
        }
        for (scope, leases) in by_scope {
            let is_overdue = |lease: &&&ModelLease| lease.may_be_older_than(lease.overdue_after_ms(), now_ms);
            let overdue = leases.iter().filter(is_overdue).count();
            let apps: BTreeSet<&String> = leases.iter().filter(is_overdue).map(|lease| &lease.app).collect();
            let min_leases = leases
                .iter()
                .filter(|lease| lease.life_signs == LifeSigns::Renewal || is_overdue(lease))
                .count();
            let may_start = leases.iter().any(|lease| lease.may_be_older_than(lease.duration_ms, now_ms))
                && meets_minimums(scope, leases.len(), overdue, apps.len())
                && exceeds_threshold(overdue, min_leases)
                && self.may_meet_floor_rule(scope, now_ms);
            // A new leader does not end self-preservation before it has seen the leases being renewed.
            let may_continue = stable_since_ms.is_none_or(|since_ms| {
                let is_unconfirmed =
                    |lease: &&&ModelLease| is_overdue(lease) || lease.renewed_ms < since_ms + TOLERANCE_MS;
                exceeds_threshold(leases.iter().filter(is_unconfirmed).count(), min_leases)
                    && self.may_meet_floor_rule(scope, now_ms)
            });
            let until_ms = self.may_be_active_until_ms.entry(scope.clone()).or_default();
            if may_start || (now_ms <= *until_ms && may_continue) {
                *until_ms = now_ms + TOLERANCE_MS;
            }
        }
        let may_be_active =
            |scope: &Scope| self.may_be_active_until_ms.get(scope).is_some_and(|ms| now_ms <= *ms);
        for lease in self.leases.values_mut().filter(|lease| lease.may_be_counted()) {
            if lease.may_be_older_than(lease.duration_ms, now_ms) && lease.scopes.iter().any(may_be_active) {
                lease.may_be_held_until_ms = now_ms + lease.duration_ms;
            }
        }
    }

    /// An instance that never renewed counts here, until it is expiring.
    fn may_meet_floor_rule(&self, scope: &Scope, now_ms: u64) -> bool {
        let up = || self.leases.values().filter(|lease| lease.is_up && lease.scopes.contains(scope));
        let unhealthy = up().filter(|lease| lease.may_be_older_than(lease.overdue_after_ms(), now_ms));
        meets_floor_rule(scope, unhealthy.count(), up().count())
    }

    /// A lease that self-preservation certainly holds now gets at least one more duration.
    fn track_certain_holds(&mut self, ClusterCondition { now_ms, stable_since_ms, .. }: ClusterCondition) {
        let is_older_than = |lease: &ModelLease, age_ms: u64| {
            stable_since_ms.is_some_and(|since_ms| now_ms >= lease.renewed_ms.max(since_ms) + age_ms)
        };
        let is_overdue =
            |lease: &ModelLease| is_older_than(lease, lease.overdue_after_ms() + COMMIT_DELAY_MS);
        // The extra duration starts when the scope that holds the lease ends, even if another one could start.
        let is_protected = |lease: &ModelLease| {
            let certain = self.certain_scopes(lease, &is_overdue);
            let may_be_active =
                |scope: &&Scope| self.may_be_active_until_ms.get(scope).is_some_and(|ms| now_ms <= *ms);
            !certain.is_empty()
                && !lease.may_have_broken_path
                && lease.scopes.iter().filter(may_be_active).all(|scope| certain.contains(&scope))
        };
        let due = self.leases.iter().filter(|(_, lease)| {
            lease.is_registered && lease.is_protected && lease.may_be_older_than(lease.duration_ms, now_ms)
        });
        let due: Vec<_> = due.map(|(key, it)| (key.clone(), is_protected(it))).collect();
        for (key, is_protected) in due {
            let lease = self.leases.get_mut(&key).expect("a tracked lease");
            lease.is_protected = is_protected;
            // A hold becomes final at the lease's second check, after the activation has committed.
            if is_protected && is_older_than(lease, lease.duration_ms + 2 * COMMIT_DELAY_MS) {
                lease.must_be_held_until_ms = now_ms + lease.duration_ms - TOLERANCE_MS;
            }
        }
    }
}

fn scopes_of(app: &str) -> Vec<Scope> {
    let is_in = |lane: &str| app.ends_with(&format!("-LANE-{}", lane.to_uppercase()));
    if is_in(LAPTOP_LANE) {
        return Vec::new();
    }
    vec![if is_in(SITE_LANE) { Scope::Site } else { Scope::Cluster }, Scope::Application(app.to_owned())]
}

fn meets_minimums(scope: &Scope, leases: usize, overdue: usize, overdue_apps: usize) -> bool {
    leases >= MIN_LEASES
        && match scope {
            Scope::Application(_) => overdue >= 2,
            Scope::Cluster | Scope::Site => overdue >= 5 && overdue_apps >= 2,
        }
}

/// An application is preserved only while fewer than half of its instances are healthy.
fn meets_floor_rule(scope: &Scope, unhealthy: usize, leases: usize) -> bool {
    !matches!(scope, Scope::Application(_)) || unhealthy * 2 > leases
}

fn exceeds_threshold(overdue: usize, leases: usize) -> bool {
    overdue * 100 > leases * THRESHOLD_PERCENT
}
