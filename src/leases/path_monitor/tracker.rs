//! Turns observations of nodes and issuers into the list of path faults.

use std::collections::BTreeMap;
use std::time::Duration;

use rs_registry_core::registry::{IssuerId, MAX_PATH_FAULTS, PathFault, PathFaultCause};
use rs_registry_support::runtime::millis;
use tokio::time::Instant;

use crate::config::PathHoldLimits;
use crate::leases::lessor::TokenNeed;

/// How long an ended fault is retained. Exceeds the grace period of a default client, which is 6.5 minutes.
const RETENTION: Duration = Duration::from_secs(30 * 60);

/// What clients depend on in order to renew.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Dependency {
    Quorum,
    Node(u64),
    Issuer(Box<str>),
}

impl Dependency {
    fn of(cause: &PathFaultCause) -> Self {
        match cause {
            PathFaultCause::Gap => Self::Quorum,
            PathFaultCause::NodeUnreachable(id) | PathFaultCause::NodeOverloaded(id) => Self::Node(*id),
            PathFaultCause::IssuerUnreachable(url) => Self::Issuer(url.clone()),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Observation {
    /// No fault is known. The last proof of that has this age.
    Working {
        age: Duration,
    },
    /// The fault began at least `age` ago.
    Broken {
        cause: PathFaultCause,
        age: Duration,
    },
    Unknown,
}

#[derive(Debug)]
struct TrackedFault {
    fault: PathFault,
    /// When the fault was last observed, or inherited.
    observed_at: Instant,
    /// When the fault began, or was inherited. An issuer's fault ends with a token that is newer.
    since: Instant,
}

#[derive(Debug)]
pub(super) struct FaultTracker {
    limits: PathHoldLimits,
    /// When this node last saw each dependency work.
    worked_until_ms: BTreeMap<Dependency, i64>,
    faults: Vec<TrackedFault>,
}

impl FaultTracker {
    pub(super) fn new(limits: PathHoldLimits) -> Self {
        Self { limits, worked_until_ms: BTreeMap::new(), faults: Vec::new() }
    }

    pub(super) fn faults(&self) -> Vec<PathFault> {
        self.faults.iter().map(|tracked| tracked.fault.clone()).collect()
    }

    /// Replaces the list with that of another leader.
    pub(super) fn inherit(&mut self, faults: &[PathFault]) {
        let track = |fault: &PathFault| TrackedFault {
            fault: fault.clone(),
            observed_at: Instant::now(),
            since: Instant::now(),
        };
        self.faults = faults.iter().map(track).collect();
    }

    /// A gap has no cutoff: a lease that had lapsed before it was held for another reason, which the gap can end.
    /// It replaces a gap with the same start.
    pub(super) fn record_gap(&mut self, since_ms: i64, now_ms: i64) {
        inject!(IgnoresGaps => return);
        self.faults.retain(|tracked| {
            tracked.fault.cause != PathFaultCause::Gap || tracked.fault.since_ms != since_ms
        });
        let fault = PathFault {
            cause: PathFaultCause::Gap,
            worked_ms: 0..0,
            since_ms,
            ended_ms: Some(now_ms),
            max_hold_ms: 0,
        };
        self.faults.push(TrackedFault { fault, observed_at: Instant::now(), since: Instant::now() });
    }

    /// Call this only while the cluster accepts renewals.
    pub(super) fn record_working(&mut self, observations: &BTreeMap<Dependency, Observation>, now_ms: i64) {
        self.worked_until_ms.retain(|dependency, _| observations.contains_key(dependency));
        for (dependency, observation) in observations {
            let has_fault = self.faults.iter().any(|tracked| is_open_fault_of(&tracked.fault, dependency));
            if let Observation::Working { age } = observation
                && !has_fault
            {
                let until_ms = self.worked_until_ms.entry(dependency.clone()).or_default();
                *until_ms = now_ms.saturating_sub_unsigned(millis(*age)).max(*until_ms);
            }
        }
    }

    /// Opens or widens an issuer's fault so that it covers each lease that needed a token after the newest known one.
    /// Pass the result to [`Self::reconcile`].
    pub(super) fn observe_issuer(
        &mut self,
        url: &str,
        newest_token: Option<Instant>,
        needs: &[TokenNeed],
        now_ms: i64,
    ) -> Observation {
        let dependency = Dependency::Issuer(url.into());
        let issuer = IssuerId::of(url);
        let unmet = needs.iter().filter(|need| need.issuer == issuer && newest_token <= Some(ago(need.age)));
        let earliest = unmet.min_by_key(|need| need.overdue_at);
        if let Some(need) = earliest {
            self.open(&dependency, &PathFaultCause::IssuerUnreachable(url.into()), need.age, now_ms, || 0);
        }
        let open = self.faults.iter_mut().find(|tracked| is_open_fault_of(&tracked.fault, &dependency));
        let Some(TrackedFault { fault, since, .. }) = open else { return Observation::Unknown };
        if let Some(need) = earliest
            && (fault.worked_ms.is_empty() || need.overdue_at.0 <= fault.worked_ms.end)
        {
            fault.worked_ms = 0..need.overdue_at.0 - 1;
        }
        match newest_token {
            Some(issued_at) if issued_at > *since => Observation::Working { age: issued_at.elapsed() },
            _ => Observation::Unknown,
        }
    }

    /// Opens and ends faults until they match the leader's observations. `cutoff_ms` gives the end of a new fault's
    /// [`PathFault::worked_ms`], from the time until which this node saw its dependency work.
    pub(super) fn reconcile(
        &mut self,
        observations: &BTreeMap<Dependency, Observation>,
        now_ms: i64,
        cutoff_ms: impl Fn(i64) -> i64,
    ) {
        for TrackedFault { fault, observed_at, .. } in &mut self.faults {
            if fault.ended_ms.is_some() {
                continue;
            }
            let may_be_frozen = matches!(fault.cause, PathFaultCause::NodeUnreachable(_));
            let has_ended = match observations.get(&Dependency::of(&fault.cause)) {
                Some(Observation::Working { .. }) => true,
                Some(Observation::Broken { .. } | Observation::Unknown) => false,
                // Removing a frozen member does not release the clients that are waiting for it.
                None if may_be_frozen && observed_at.elapsed() < RETENTION => continue,
                None => true,
            };
            *observed_at = Instant::now();
            if has_ended {
                tracing::info!(cause = %fault.cause, "renewal path recovered");
                fault.ended_ms = Some(now_ms);
            }
        }
        for (dependency, observation) in observations {
            if let Observation::Broken { cause, age } = observation {
                let worked_until_ms = self.worked_until_ms.get(dependency).copied().unwrap_or(0);
                self.open(dependency, cause, *age, now_ms, || cutoff_ms(worked_until_ms));
            }
        }
        self.prune();
        // The limits of the current leader apply.
        for TrackedFault { fault, .. } in &mut self.faults {
            fault.max_hold_ms = millis(match Dependency::of(&fault.cause) {
                Dependency::Quorum | Dependency::Node(_) => self.limits.node,
                Dependency::Issuer(_) => self.limits.issuer,
            });
        }
    }

    fn open(
        &mut self,
        dependency: &Dependency,
        cause: &PathFaultCause,
        age: Duration,
        now_ms: i64,
        cutoff_ms: impl FnOnce() -> i64,
    ) {
        if let Some(open) =
            self.faults.iter_mut().find(|tracked| is_open_fault_of(&tracked.fault, dependency))
        {
            // The clients that hung on the node are still backing off, so its outage must stay on record.
            let has_resumed = open.fault.cause.traps_clients() && !cause.traps_clients();
            if !has_resumed {
                open.fault.cause = cause.clone();
                return;
            }
            open.fault.ended_ms = Some(now_ms);
        }
        tracing::info!(%cause, "renewal path is broken");
        let since_ms = now_ms.saturating_sub_unsigned(millis(age));
        let fault = PathFault {
            cause: cause.clone(),
            worked_ms: 0..cutoff_ms(),
            since_ms,
            ended_ms: None,
            max_hold_ms: 0,
        };
        self.faults.push(TrackedFault { fault, observed_at: Instant::now(), since: ago(age) });
    }

    fn prune(&mut self) {
        self.faults
            .retain(|tracked| tracked.observed_at.elapsed() <= RETENTION || tracked.fault.ended_ms.is_none());
        while self.faults.len() > MAX_PATH_FAULTS {
            let oldest_ended = self.faults.iter().position(|tracked| tracked.fault.ended_ms.is_some());
            self.faults.remove(oldest_ended.unwrap_or(MAX_PATH_FAULTS));
        }
    }
}

fn ago(age: Duration) -> Instant {
    let now = Instant::now();
    now.checked_sub(age).unwrap_or(now)
}

fn is_open_fault_of(fault: &PathFault, dependency: &Dependency) -> bool {
    fault.ended_ms.is_none() && Dependency::of(&fault.cause) == *dependency
}

#[cfg(test)]
mod tests {
    use std::convert::identity;

    use rs_registry_core::registry::LogTime;

    use super::*;

    const WORKING: Observation = Observation::Working { age: Duration::ZERO };
    const FROZEN: Observation =
        Observation::Broken { cause: PathFaultCause::NodeUnreachable(2), age: Duration::ZERO };

    fn tracker() -> FaultTracker {
        FaultTracker::new(PathHoldLimits { node: Duration::from_secs(600), issuer: Duration::ZERO })
    }

    fn observe(tracker: &mut FaultTracker, observation: Observation, now_ms: i64) {
        let observations = BTreeMap::from([(Dependency::Node(2), observation)]);
        tracker.record_working(&observations, now_ms);
        tracker.reconcile(&observations, now_ms, identity);
    }

    #[test]
    fn fault_records_until_when_its_path_worked() {
        let mut tracker = tracker();
        let observations =
            [WORKING, WORKING, Observation::Unknown, FROZEN, Observation::Unknown, FROZEN, WORKING];
        for (now_ms, observation) in (1..).zip(observations) {
            observe(&mut tracker, observation, now_ms);
        }
        let cause = PathFaultCause::NodeUnreachable(2);
        let expected =
            PathFault { cause, worked_ms: 0..2, since_ms: 4, ended_ms: Some(7), max_hold_ms: 600_000 };
        assert_eq!(tracker.faults(), [expected]);
    }

    #[test]
    fn overload_follows_an_outage_instead_of_replacing_it() {
        let overloaded =
            Observation::Broken { cause: PathFaultCause::NodeOverloaded(2), age: Duration::ZERO };
        let mut tracker = tracker();
        for (now_ms, observation) in (1..).zip([WORKING, FROZEN, overloaded.clone(), overloaded, WORKING]) {
            observe(&mut tracker, observation, now_ms);
        }
        let faults: Vec<_> =
            tracker.faults().into_iter().map(|fault| (fault.cause, fault.since_ms, fault.ended_ms)).collect();
        let expected = [
            (PathFaultCause::NodeUnreachable(2), 2, Some(3)),
            (PathFaultCause::NodeOverloaded(2), 3, Some(5)),
        ];
        assert_eq!(faults, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn issuer_fault_lasts_from_an_unmet_need_until_a_newer_token() {
        let mut tracker = tracker();
        let need = TokenNeed {
            issuer: IssuerId::of("sso"),
            age: Duration::from_secs(27),
            overdue_at: LogTime(60_000),
        };
        let other_issuer = TokenNeed { issuer: IssuerId::of("other"), ..need };
        let earlier = TokenNeed { overdue_at: LogTime(50_000), ..need };
        let steps: [(u64, &[TokenNeed], _); 6] = [
            (26, &[need], None),
            (28, &[other_issuer], None),
            (28, &[need], Some((59_999, None))),
            (28, &[earlier], Some((49_999, None))),
            (28, &[need], Some((49_999, None))),
            (26, &[], Some((49_999, Some(60_000)))),
        ];
        for (token_age_secs, needs, expected) in steps {
            let newest_token = Some(ago(Duration::from_secs(token_age_secs)));
            let observation = tracker.observe_issuer("sso", newest_token, needs, 60_000);
            tracker.reconcile(
                &BTreeMap::from([(Dependency::Issuer("sso".into()), observation)]),
                60_000,
                identity,
            );
            assert_eq!(tracker.faults().pop().map(|fault| (fault.worked_ms.end, fault.ended_ms)), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn faults_are_bounded_and_outlast_the_removal_of_a_frozen_node() {
        let mut tracker = tracker();
        for now_ms in 0..100 {
            observe(&mut tracker, WORKING, now_ms);
            observe(&mut tracker, FROZEN, now_ms);
        }
        tracker.reconcile(&BTreeMap::new(), 100, identity);
        assert_eq!(tracker.faults().len(), MAX_PATH_FAULTS);
        assert_eq!(tracker.faults().last().unwrap().ended_ms, None);
        for remaining in [1, 0] {
            tokio::time::advance(RETENTION + Duration::from_secs(1)).await;
            tracker.reconcile(&BTreeMap::new(), 100, identity);
            assert_eq!(tracker.faults().len(), remaining);
        }
    }
}
