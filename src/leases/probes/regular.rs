//! The leader's regular probes. Those of serving instances find a closed port although heartbeats arrive, and those of
//! marked instances clear their marks.

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use rs_registry_core::registry::{InstanceKey, LogTime, MarkUpdate, ProbeMark, ProbeResult};
use rs_registry_support::runtime::lock;
use tokio::time::{Instant, sleep};

use super::investigation::Suspect;
use super::targets::Target;
use super::{Prober, REGULAR_PROBES_PER_SECOND, SCAN_INTERVAL};

impl Prober {
    /// Must run while this node is the leader; runs until dropped.
    pub(super) async fn probe_serving_instances(&self) {
        loop {
            let next_scan = sleep(SCAN_INTERVAL);
            if self.can_judge() && self.has_capacity().await {
                let due = lock(&self.targets).due_for_regular_probe(REGULAR_PROBES_PER_SECOND as usize);
                let probe = |(key, target)| self.probe_serving_instance(key, target);
                stream::iter(due).for_each_concurrent(self.regular_connector.connections, probe).await;
            }
            next_scan.await;
        }
    }

    async fn probe_serving_instance(&self, key: InstanceKey, target: Target) {
        inject!(IgnoresClosedPorts => return);
        let started_at = Instant::now();
        let probed = self.probe_if_permitted(&self.regular_connector, &key, target).await;
        if let Some((ProbeResult::Refused, lease)) = probed {
            self.refusals
                .refer(key, Suspect::after_failure(lease.renew_seq, ProbeResult::Refused, started_at));
        }
    }

    /// Must run while this node is the leader; runs until dropped.
    pub(super) async fn probe_marked_instances(&self) {
        loop {
            let next_scan = sleep(SCAN_INTERVAL);
            if self.can_judge() {
                let due = lock(&self.targets).due_for_mark_check(self.marked_connector.connections);
                let checks = due.into_iter().map(|(key, target)| async move {
                    let is_justified = self.is_mark_justified(&key, target).await;
                    (!is_justified).then_some(MarkUpdate { key, renew_seq: 0, mark: None })
                });
                let cleared = join_all(checks).await.into_iter().flatten().collect();
                self.set_marks(cleared).await;
            }
            next_scan.await;
        }
    }

    /// No mark stays on an instance that may not be probed, because no probe could clear it.
    async fn is_mark_justified(&self, key: &InstanceKey, target: Option<Target>) -> bool {
        inject!(KeepsMarks => return true);
        let Some(target) = target else {
            // The targets follow the registry with a delay.
            return self.machine.with_registry(|registry| {
                registry
                    .get(key)
                    .is_none_or(|listed| lock(&self.targets).address_of(&key.app, listed).is_ok())
            });
        };
        let started_at = Instant::now();
        let Some((result, lease)) = self.probe_if_permitted(&self.marked_connector, key, target).await else {
            return false;
        };
        match (lease.mark, result) {
            (None | Some(ProbeMark::CheckFailed | ProbeMark::CheckFailedWidely), _)
            | (_, ProbeResult::LocalError) => true,
            (Some(ProbeMark::NotServing), ProbeResult::Refused) if target.has_baseline => {
                self.refusals.refer(key.clone(), Suspect::after_failure(lease.renew_seq, result, started_at));
                true
            }
            (Some(ProbeMark::NotServing), _) => false,
            (Some(_), ProbeResult::Accepted) => {
                lock(&self.targets).is_address_reused(&target, LogTime(lease.renewed_ms))
            }
            (Some(_), ProbeResult::Refused | ProbeResult::TimedOut) => true,
        }
    }
}
