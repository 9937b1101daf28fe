//! Instances that expired, and whether newer ones have replaced them.
//!
//! These rules are part of the state machine from [`HEARTBEATS`](crate::cluster::StorageFormat::HEARTBEATS) on.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{InstanceId, InstanceSummary, RECENT_WINDOW_MS, Registration};

/// The oldest vacancies of an application are dropped beyond this number.
const MAX_VACANCIES: usize = 500;
const MAX_LABEL_BYTES: usize = 256;
/// A deployment may start an instance this long before it kills the old one.
const MAX_OVERLAP_MS: i64 = 90_000;
/// In a crash loop, the next attempt starts at least this fraction of a renewal interval later.
const MIN_RESTART_DIVISOR: u64 = 6;

/// Defines "replaced" for alerts and holds: an instance that first becomes `UP` at the returned time or
/// later replaces one that became `UP` at `up_ms`. Instances that started within `min_gap_ms` do not replace each other.
pub fn replaceable_from_ms(up_ms: i64, last_heartbeat_ms: i64, min_gap_ms: u64) -> i64 {
    let next_wave_ms = up_ms.saturating_add_unsigned(min_gap_ms);
    next_wave_ms.max(last_heartbeat_ms.saturating_sub(MAX_OVERLAP_MS))
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vacancy {
    pub expired_ms: i64,
    /// An instance that first became `UP` at this time or later can fill the vacancy.
    pub fillable_from_ms: i64,
    /// The instance died before its first renewal.
    pub is_failed_start: bool,
    pub zone: Option<Box<str>>,
    pub ip_addr: Box<str>,
    /// Set once the instance that filled the vacancy has stopped serving, so that it stays filled.
    pub successor: Option<u64>,
}

/// An instance that can fill one vacancy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Successor {
    up_ms: i64,
    /// Identifies the lease.
    hash: u64,
}

impl Successor {
    pub fn new(id: &InstanceId, registration: &Registration) -> Self {
        let up_ms = registration.lease.service_up_ms;
        Self { up_ms, hash: xxh3_64_with_seed(id.as_str().as_bytes(), up_ms.cast_unsigned()) }
    }
}

/// One application's vacancies, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Vacancies(pub(super) Vec<Vacancy>);

impl Vacancies {
    /// The vacancies of the last hour, filled or not.
    pub fn recent(&self, now_ms: i64) -> impl Iterator<Item = &Vacancy> {
        self.0.iter().filter(move |vacancy| now_ms.saturating_sub(vacancy.expired_ms) < RECENT_WINDOW_MS)
    }

    /// The recent vacancies that neither an earlier instance nor one of `serving` fills.
    pub fn open(&self, serving: impl Iterator<Item = Successor>, now_ms: i64) -> Vec<&Vacancy> {
        let mut candidates: Vec<&Vacancy> =
            self.recent(now_ms).filter(|vacancy| vacancy.successor.is_none()).collect();
        if candidates.is_empty() {
            return candidates;
        }
        candidates.sort_by_key(|vacancy| vacancy.fillable_from_ms);
        let mut successors: Vec<Successor> = serving.filter(|successor| !self.is_used(*successor)).collect();
        successors.sort_unstable();
        let latest_start_ms = successors.last().map_or(i64::MIN, |successor| successor.up_ms);

        let mut open = Vec::new();
        let mut failed_starts = Vec::new();
        for vacancy in candidates.into_iter().rev() {
            if vacancy.is_failed_start {
                failed_starts.extend((latest_start_ms < vacancy.fillable_from_ms).then_some(vacancy));
            } else if successors.pop_if(|successor| successor.up_ms >= vacancy.fillable_from_ms).is_none() {
                open.push(vacancy);
            }
        }
        // A failed start is an attempt to fill another vacancy, if there is one.
        open.extend(failed_starts.into_iter().skip(open.len()));
        open
    }

    /// The failed starts after which no instance with a new ID has become `UP`.
    pub(super) fn unreplaced_starts<'i>(
        &self,
        up: impl Iterator<Item = &'i Registration>,
        now_ms: i64,
    ) -> impl Iterator<Item = &Vacancy> {
        let new = up.filter(|registration| !registration.lease.has_returned);
        let latest_ms = new.map(|registration| registration.lease.service_up_ms).max();
        self.recent(now_ms)
            .filter(move |vacancy| vacancy.is_failed_start && latest_ms < Some(vacancy.fillable_from_ms))
    }

    /// Whether an earlier lease of this instance may have left one of the vacancies.
    pub(super) fn may_include(&self, registration: &Registration) -> bool {
        let (ip_addr, _) = registration.instance.ip_addr_and_port();
        let up_ms = registration.lease.service_up_ms;
        self.0.iter().any(|vacancy| vacancy.expired_ms <= up_ms && *vacancy.ip_addr == ip_addr)
    }

    /// False if older vacancies may have been dropped, or would be for `count` more.
    pub(super) fn has_room_for(&self, count: usize) -> bool {
        self.0.len() + count < MAX_VACANCIES
    }

    fn is_used(&self, successor: Successor) -> bool {
        self.0.iter().any(|vacancy| vacancy.successor == Some(successor.hash))
    }

    pub(super) fn add(&mut self, expired: &Registration, summary: &InstanceSummary<'_>, now_ms: i64) {
        let lease = &expired.lease;
        let interval_ms = expired.lease_terms().interval_ms;
        let is_failed_start = !lease.has_renewed();
        // Instances that started together do not replace each other.
        let fillable_from_ms = if is_failed_start {
            lease.service_up_ms.saturating_add_unsigned(interval_ms / MIN_RESTART_DIVISOR)
        } else {
            replaceable_from_ms(lease.service_up_ms, lease.heartbeat_ms(), interval_ms)
        };
        self.drop_failed_starts_before(lease.service_up_ms);
        if self.0.len() == MAX_VACANCIES {
            self.0.remove(0);
        }
        let label = |text: &str| (text.len() <= MAX_LABEL_BYTES).then(|| Box::from(text));
        self.0.push(Vacancy {
            expired_ms: now_ms,
            fillable_from_ms: fillable_from_ms.min(now_ms),
            is_failed_start,
            zone: summary.zone.and_then(label),
            ip_addr: label(summary.ip_addr).unwrap_or_default(),
            successor: None,
        });
    }

    /// Call this when an instance that has renewed stops serving.
    pub(super) fn settle(&mut self, successor: Successor) {
        self.drop_failed_starts_before(successor.up_ms);
        if self.is_used(successor) {
            return;
        }
        let fillable = self
            .0
            .iter_mut()
            .filter(|vacancy| vacancy.successor.is_none() && vacancy.fillable_from_ms <= successor.up_ms);
        if let Some(vacancy) = fillable.max_by_key(|vacancy| vacancy.fillable_from_ms) {
            vacancy.successor = Some(successor.hash);
        }
    }

    /// Only the latest attempts of a crash loop count.
    fn drop_failed_starts_before(&mut self, up_ms: i64) {
        self.0.retain(|vacancy| !vacancy.is_failed_start || up_ms < vacancy.fillable_from_ms);
    }
}
