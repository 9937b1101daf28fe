//! All instances of a view, each with how it is doing. The troubles, the overview and the lists are made from this.

use serde::Serialize;

use crate::registry::{AppName, InstanceId, Status, Summary};
use crate::view::{AppView, InstanceView, Named, View};

/// How an instance is doing. The sick ones come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Standing {
    Down,
    /// It is listed as `UP`, and nothing has been heard of it for two thirds of its lease.
    Silent,
    OutOfService,
    Starting,
    Unknown,
    Up,
}

impl Standing {
    pub const ALL: [Self; 6] =
        [Self::Down, Self::Silent, Self::OutOfService, Self::Starting, Self::Unknown, Self::Up];

    /// Whether clients are told to call the instance.
    pub fn is_called(self) -> bool {
        matches!(self, Self::Up | Self::Silent)
    }

    /// Whether something has happened to the instance that nobody wanted.
    pub fn is_failed(self) -> bool {
        matches!(self, Self::Down | Self::Silent)
    }
}

/// The time of the log's clock, and since when leases have been running. Both are estimates of this node.
#[derive(Debug, Clone, Copy)]
pub struct LeaseClock {
    pub now_ms: i64,
    /// `None`: without a quorum, silence means nothing.
    pub run_since_ms: Option<i64>,
}

impl LeaseClock {
    pub fn standing(self, instance: &InstanceView) -> Standing {
        let registration = instance.registration();
        match registration.status {
            Status::Down => Standing::Down,
            Status::OutOfService => Standing::OutOfService,
            Status::Starting => Standing::Starting,
            Status::Unknown => Standing::Unknown,
            Status::Up if self.is_heard(instance) => Standing::Up,
            Status::Up => Standing::Silent,
        }
    }

    fn is_heard(self, instance: &InstanceView) -> bool {
        !self.is_silent(instance.renewed_ms(), instance.registration().lease_terms().overdue_after_ms())
    }

    fn is_silent(self, renewed_ms: i64, overdue_after_ms: u64) -> bool {
        let age = self.run_since_ms.map(|since| self.now_ms.saturating_sub(renewed_ms.max(since)));
        age.is_some_and(|age| u64::try_from(age).is_ok_and(|age| age > overdue_after_ms))
    }
}

/// An instance as the census found it.
#[derive(Debug)]
pub struct Seen<'v> {
    pub app: &'v AppName,
    pub id: &'v InstanceId,
    pub instance: &'v InstanceView,
    pub summary: Summary,
    pub standing: Standing,
    /// Whether its lease is renewed, whatever its status.
    pub is_heard: bool,
}

impl<'v> Seen<'v> {
    pub fn new((app, id, instance): Named<'v>, clock: LeaseClock) -> Self {
        let summary = instance.registration().instance.summary().redacted();
        let (standing, is_heard) = (clock.standing(instance), clock.is_heard(instance));
        Self { app, id, instance, summary, standing, is_heard }
    }

    /// When it was first `UP`; 0 if it never was.
    pub fn up_ms(&self) -> i64 {
        self.instance.registration().lease.service_up_ms
    }

    /// When the instance came into its present state.
    pub fn changed_ms(&self) -> i64 {
        match self.standing {
            Standing::Silent => self.instance.renewed_ms(),
            _ => self.instance.registration().last_updated_ms,
        }
    }
}

/// All instances in the order of their applications' names and their ids. Each is decoded when its turn comes: all
/// summaries of a large registry would take hundreds of megabytes.
pub fn census(view: &View, clock: LeaseClock) -> impl Iterator<Item = Seen<'_>> {
    view.applications().flat_map(AppView::named_instances).map(move |named| Seen::new(named, clock))
}

/// The same, with the version as their only metadata, so that all can be kept at once.
pub fn brief_census(view: &View, clock: LeaseClock) -> Vec<Seen<'_>> {
    let brief = census(view, clock).map(|mut seen| {
        seen.summary.metadata.retain(|(name, _)| name == "version");
        seen.summary.metadata.shrink_to_fit();
        seen
    });
    brief.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_counts_from_the_time_since_when_leases_run() {
        let is_silent = |run_since_ms, renewed_ms| {
            LeaseClock { now_ms: 100_000, run_since_ms }.is_silent(renewed_ms, 60_000)
        };
        assert!(!is_silent(Some(0), 40_000), "two thirds are not over");
        assert!(is_silent(Some(0), 39_999));
        assert!(!is_silent(Some(50_000), 0), "it could not renew before");
        assert!(!is_silent(None, 0), "there is no quorum");
        assert!(!is_silent(Some(0), 200_000), "the leader's clock is ahead");
    }
}
