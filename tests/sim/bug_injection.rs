//! Bugs that can be injected into a run, to verify that the invariant checks detect them.

#[cfg(feature = "injected-bugs")]
use rs_registry::injected_bugs::{self, InjectedBug};
#[cfg(not(feature = "injected-bugs"))]
use rs_registry::state_machine::StateMachine;

use super::disk::DiskBug;
use super::network::NodeId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BugInjection {
    None,
    /// A bug in every disk.
    #[cfg_attr(not(feature = "injected-bugs"), expect(dead_code, reason = "used only with injected bugs"))]
    Disk(DiskBug),
    /// Nodes cannot distinguish a closed port from an unreachable host, so a stopped node holds leases.
    HidesClosedPorts,
    /// A server bug on every node.
    #[cfg(feature = "injected-bugs")]
    AllNodes(InjectedBug),
    /// A server bug on one node.
    #[cfg(feature = "injected-bugs")]
    OneNode(NodeId, InjectedBug),
}

impl BugInjection {
    pub fn disk_bug(self) -> Option<DiskBug> {
        match self {
            BugInjection::Disk(disk_bug) => Some(disk_bug),
            _ => None,
        }
    }

    /// The node whose state is allowed to diverge.
    pub fn diverging_node(self) -> Option<NodeId> {
        match self {
            #[cfg(feature = "injected-bugs")]
            BugInjection::OneNode(node, _) => Some(node),
            _ => None,
        }
    }

    /// Activates `node`'s bug and wall clock on this thread. Call this before running that node.
    #[cfg_attr(
        not(feature = "injected-bugs"),
        expect(unused_variables, reason = "used only with injected bugs")
    )]
    pub fn activate_for(self, node: NodeId, clock_ms: i64) {
        #[cfg(feature = "injected-bugs")]
        injected_bugs::inject(self.bug_for(node), clock_ms);
    }

    #[cfg(feature = "injected-bugs")]
    fn bug_for(self, node: NodeId) -> Option<InjectedBug> {
        match self {
            BugInjection::AllNodes(bug) => Some(bug),
            BugInjection::OneNode(target, bug) if target == node => Some(bug),
            _ => None,
        }
    }
}

#[cfg(feature = "injected-bugs")]
pub use injected_bugs::{corrupt, is_corrupt};

#[cfg(not(feature = "injected-bugs"))]
pub fn corrupt(_: &StateMachine) {
    panic!("state corruption requires the injected-bugs feature: run tests/sim/run.sh");
}

#[cfg(not(feature = "injected-bugs"))]
pub fn is_corrupt(_: &StateMachine) -> bool {
    false
}
