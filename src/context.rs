//! The components of a running node. Its tasks, its peer service and its HTTP handlers all use this one set.

use std::sync::Arc;

use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::WallClock;
use tokio::sync::watch;

use crate::alerting::HealthMonitor;
use crate::config::Config;
use crate::leases::Leases;
use crate::outgoing::Outgoing;
use crate::peers::Peers;
use crate::propose::Proposer;
use crate::provisional::ProvisionalChanges;
use crate::quota::RegistryQuota;
use crate::raft::{Consensus, StateComparison};
use crate::readers::ReaderTracker;
use crate::serving::ServingMonitor;
use crate::state_machine::StateMachine;

pub struct NodeContext {
    pub config: Arc<Config>,
    pub consensus: Consensus,
    pub state_machine: StateMachine,
    pub peers: Arc<Peers>,
    /// For the node's own writes. Those of clients are also authorized and audited.
    pub proposer: Proposer,
    pub leases: Leases,
    /// The result of the latest state comparison with the other nodes.
    pub comparison: watch::Receiver<StateComparison>,
    pub quota: RegistryQuota,
    /// Decides which kinds of clients this node serves.
    pub serving: Arc<ServingMonitor>,
    /// Stays empty if `provisional_changes` is off.
    pub provisional: Arc<ProvisionalChanges>,
    pub readers: Arc<ReaderTracker>,
    pub health: Arc<HealthMonitor>,
    pub outgoing: Outgoing,
    pub metrics: Arc<Metrics>,
    /// Not comparable with the registry's timestamps, which are log time.
    pub wall_clock: WallClock,
}
