//! Per-application availability history: outages, departures and expired instances.
//!
//! These rules are part of the state machine: changing a rule or a constant requires a new storage format.

use std::collections::VecDeque;

use super::instance::Status;
use super::lane::LaneApp;
use super::lease::Registration;
use super::name::{AppName, InstanceId};
use super::summary::InstanceSummary;
use super::vacancy::Vacancies;

const MINUTE_MS: i64 = 60_000;
/// Grace period for a newly started application to get its first `UP` instance.
pub const STARTUP_GRACE_MS: i64 = 10 * MINUTE_MS;
/// How long expired instances are retained, and how long an application with no instances stays urgent.
pub const RECENT_WINDOW_MS: i64 = 60 * MINUTE_MS;
const OUTAGE_RETENTION_MS: i64 = 24 * RECENT_WINDOW_MS;
/// Departures within this window count as one group, and an outage shorter than this counts as a restart.
const RESTART_GAP_MS: i64 = 5 * MINUTE_MS;
/// Maximum number of expired instances listed per application. Older ones are only counted.
const MAX_EXPIRED_PER_APP: usize = 100;
const MAX_ZONE_BYTES: usize = 256;

/// The metadata key for an application's minimum instance count. A value of 0 marks a batch job.
pub const MIN_INSTANCES_KEY: &str = "min-instances";

impl InstanceSummary<'_> {
    pub fn min_instances(&self) -> Option<u32> {
        self.min_instances?.parse().ok()
    }
}

impl Registration {
    /// Whether losing this instance can cause an outage. False for jobs and lane instances.
    pub fn is_monitored(&self, app: &AppName) -> bool {
        LaneApp::from_instance(app, &self.instance).is_none() && !self.is_job()
    }

    pub(super) fn is_job(&self) -> bool {
        self.min_instances() == Some(0)
    }

    pub(super) fn min_instances(&self) -> Option<u32> {
        // Few documents have the key, and searching for it is much cheaper than decoding.
        memchr::memmem::find(self.instance.bytes(), MIN_INSTANCES_KEY.as_bytes())?;
        self.instance.summary().min_instances()
    }
}

/// All times are log time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppHistory {
    pub registered: u32,
    /// The healthy instances.
    pub up: u32,
    /// Start of the latest period of availability. `None` during the application's initial startup.
    pub serving_since_ms: Option<i64>,
    /// Start of the current outage. `None` while any instance is UP.
    pub down_since_ms: Option<i64>,
    /// The most recent instance removal during the outage.
    pub last_exit: Option<Exit>,
    /// Size (the N in "0 of N") and time of the latest group of departures by instances that had been `UP`.
    pub departures: (u32, i64),
    /// Oldest first.
    pub expired: VecDeque<ExpiredInstance>,
    /// The number of entries evicted from `expired` because it was full.
    pub more_expired: u32,
    /// When an operator last cleared this history. `min-instances` from earlier registrations is ignored.
    pub cleared_ms: i64,
    /// Set by the leader. An instance that becomes `UP` meanwhile is overdue until its next heartbeat.
    pub is_failing: bool,
    pub vacancies: Vacancies,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exit {
    pub at_ms: i64,
    /// Whether the lease expired while the instance was not `OUT_OF_SERVICE`.
    pub is_crash: bool,
    pub min_instances: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpiredInstance {
    pub id: InstanceId,
    pub zone: Option<Box<str>>,
    pub at_ms: i64,
}

impl AppHistory {
    /// The instances that expired within the last hour.
    pub fn recently_expired(&self, now_ms: i64) -> impl Iterator<Item = &ExpiredInstance> {
        self.expired.iter().filter(move |it| now_ms.saturating_sub(it.at_ms) < RECENT_WINDOW_MS)
    }

    /// Whether the application served for at least an hour, or spent the whole grace period failing to start.
    pub fn was_established(&self) -> bool {
        let down_since_ms = self.down_since_ms.unwrap_or(i64::MAX);
        match (self.serving_since_ms, self.last_exit) {
            (Some(since_ms), _) => down_since_ms.saturating_sub(since_ms) >= RECENT_WINDOW_MS,
            (None, exit) => {
                exit.is_some_and(|exit| exit.at_ms.saturating_sub(down_since_ms) >= STARTUP_GRACE_MS)
            }
        }
    }

    /// Whether the last instance left within the past hour, and the application crashed or was established.
    pub fn is_urgent(&self, now_ms: i64) -> bool {
        self.last_exit.is_some_and(|exit| {
            let is_unexpected = self.was_established() || (exit.is_crash && self.serving_since_ms.is_some());
            is_unexpected && now_ms.saturating_sub(exit.at_ms) < RECENT_WINDOW_MS
        })
    }

    /// The `min-instances` value of the last instance to exit during the current outage.
    pub fn last_min_instances(&self) -> Option<u32> {
        self.last_exit?.min_instances
    }

    /// Whether the application has no instances and nothing left to report.
    pub fn is_obsolete(&self, now_ms: i64) -> bool {
        let is_retained = |exit: Exit| {
            let age_ms = now_ms.saturating_sub(exit.at_ms);
            let has_served = self.serving_since_ms.is_some() || self.was_established();
            match exit.min_instances {
                Some(minimum) => minimum > 0,
                None => age_ms < if has_served { OUTAGE_RETENTION_MS } else { STARTUP_GRACE_MS },
            }
        };
        self.registered == 0 && !self.last_exit.is_some_and(is_retained)
    }

    pub(super) fn on_arrival(&mut self, id: &InstanceId, now_ms: i64) {
        self.expired.retain(|it| it.id != *id);
        // Reset the history for each run of a periodic job, but not for a crash loop that never reaches `UP`.
        let is_crash_loop = self.serving_since_ms.is_none()
            && self.last_exit.is_some_and(|exit| now_ms.saturating_sub(exit.at_ms) < STARTUP_GRACE_MS);
        let is_missed = self.is_urgent(now_ms) || self.last_min_instances().is_some();
        if self.registered == 0 && !is_missed && !is_crash_loop {
            (self.serving_since_ms, self.down_since_ms, self.last_exit) = (None, Some(now_ms), None);
        }
        self.registered += 1;
    }

    pub(super) fn on_up(&mut self, now_ms: i64) {
        self.up += 1;
        let is_restart =
            self.down_since_ms.is_none_or(|since_ms| now_ms.saturating_sub(since_ms) < RESTART_GAP_MS);
        self.serving_since_ms = self.serving_since_ms.filter(|_| is_restart).or(Some(now_ms));
        (self.down_since_ms, self.last_exit) = (None, None);
        self.departures.0 = self.departures.0.saturating_sub(1);
    }

    pub(super) fn on_no_longer_up(&mut self, now_ms: i64) {
        self.up = self.up.saturating_sub(1);
        if self.up == 0 {
            self.down_since_ms = Some(now_ms);
        }
    }

    /// If the instance was UP, call [`Self::on_no_longer_up`] first.
    pub(super) fn on_departure(
        &mut self,
        id: &InstanceId,
        last: &Registration,
        is_expired: bool,
        now_ms: i64,
    ) {
        self.registered = self.registered.saturating_sub(1);
        let (summary, has_served) = (last.instance.summary(), last.lease.service_up_ms > 0);
        let is_crash = is_expired && last.status != Status::OutOfService;
        let is_job = summary.min_instances() == Some(0);
        if self.up == 0 {
            // Preserve the crash flag when a replacement exits without ever reaching `UP`.
            let is_crash = is_crash || (!has_served && self.last_exit.is_some_and(|exit| exit.is_crash));
            let min_instances =
                summary.min_instances().filter(|_| is_job || last.lease.registered_ms > self.cleared_ms);
            self.last_exit = Some(Exit { at_ms: now_ms, is_crash, min_instances });
        }
        if has_served {
            let (count, at_ms) = self.departures;
            let earlier = if now_ms.saturating_sub(at_ms) < RESTART_GAP_MS { count } else { 0 };
            self.departures = (earlier.saturating_add(1), now_ms);
        }
        if is_crash && has_served && !is_job {
            // Older formats record neither heartbeats nor vacancies.
            if last.lease.heartbeat.is_some() {
                self.vacancies.add(last, &summary, now_ms);
            }
            let zone = summary.zone.filter(|zone| zone.len() <= MAX_ZONE_BYTES).map(Box::from);
            self.push_expired(ExpiredInstance { id: id.clone(), zone, at_ms: now_ms });
        }
    }

    pub(super) fn push_expired(&mut self, instance: ExpiredInstance) {
        self.prune(instance.at_ms);
        if self.expired.len() == MAX_EXPIRED_PER_APP {
            self.expired.pop_front();
            self.more_expired = self.more_expired.saturating_add(1);
        }
        self.expired.push_back(instance);
    }

    pub(super) fn needs_pruning(&self, now_ms: i64) -> bool {
        self.recently_expired(now_ms).count() < self.expired.len()
            || self.vacancies.recent(now_ms).count() < self.vacancies.0.len()
    }

    pub(super) fn prune(&mut self, now_ms: i64) {
        if self.expired.is_empty() || self.needs_pruning(now_ms) {
            self.expired = self.recently_expired(now_ms).cloned().collect();
            self.vacancies = Vacancies(self.vacancies.recent(now_ms).cloned().collect());
            self.more_expired = 0;
        }
    }

    pub(super) fn clear(&mut self, now_ms: i64) {
        self.expired.clear();
        self.vacancies = Vacancies::default();
        (self.more_expired, self.departures, self.last_exit, self.cleared_ms) = (0, (0, 0), None, now_ms);
    }
}
