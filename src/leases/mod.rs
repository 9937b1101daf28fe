//! Everything that decides when a lease expires.
//!
//! The [`lessor`] tracks deadlines on the leader, and proposes `Expire`. The other modules supply its evidence. The
//! [`timeline`] knows when clients were able to renew. `path_monitor` finds the faults that keep some of them from it, and
//! `marks` records which instances and applications are affected. [`probes`] hide instances that are dead.

pub mod lessor;
mod load;
mod marks;
mod path_monitor;
pub mod probes;
pub mod timeline;

use std::sync::Arc;
use std::time::Duration;

use lessor::Lessor;
pub use load::NodeLoad;
pub(crate) use marks::FailureChanges;
#[cfg(test)]
pub(crate) use marks::FailureMarker;
use path_monitor::PathMonitor;
use probes::Prober;
use timeline::RenewalTimeline;

use crate::auth::IssuerActivity;
use crate::config::Config;
use crate::peers::Peers;
use crate::propose::Proposer;
use crate::raft::{Consensus, watch_role_changes};
use crate::state_machine::StateMachine;

const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The owner of a node's leases. Each of its `async` methods is a task that runs until it is dropped.
pub struct Leases {
    pub(crate) config: Arc<Config>,
    pub(crate) consensus: Consensus,
    pub(crate) state_machine: StateMachine,
    pub(crate) proposer: Proposer,
    pub(crate) peers: Arc<Peers>,
    pub(crate) timeline: Arc<RenewalTimeline>,
    pub(crate) issuers: Option<Arc<dyn IssuerActivity>>,
    pub(crate) lessor: Arc<Lessor>,
    pub load: Arc<NodeLoad>,
    /// `None` if `probe_networks` is `none`.
    pub prober: Option<Prober>,
}

impl Leases {
    /// Promotes and demotes the lessor as this node gains and loses leadership.
    pub(crate) async fn follow_role(&self) {
        let change_role = |is_leader| if is_leader { self.promote() } else { self.lessor.demote() };
        watch_role_changes(self.consensus.clone(), change_role).await;
    }

    fn promote(&self) {
        self.state_machine.with_registry(|registry| self.lessor.promote(registry));
    }

    /// Runs the lessor's clock and expires leases, for one term of leadership.
    pub(crate) async fn run_lessor(&self) {
        // The clock goes first, so that a scan at the same instant does not miss a pulse and expire leases a tick late.
        tokio::join!(biased; lessor::run(&self.lessor, &self.timeline), self.expire_leases());
    }

    async fn expire_leases(&self) {
        let Self { config, consensus, state_machine, proposer, lessor, .. } = self;
        if state_machine.import_gate().awaits_import() {
            // Clients cannot renew during the import, so their leases start when it ends.
            state_machine.import_gate().wait_until_open().await;
            self.promote();
        }
        // The takeover must follow the entries of earlier terms.
        while !consensus.caught_up() {
            tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
        }
        let tick = Duration::from_millis(config.lease_tick_ms);
        let take_over = || state_machine.with_registry(|registry| lessor.take_over(registry));
        lessor::expire(lessor, proposer, tick, take_over).await;
    }

    /// Records the timeline, and tracks path faults at each of its ticks.
    pub(crate) async fn run_timeline(&self) {
        PathMonitor::new(self).run().await;
    }
}
