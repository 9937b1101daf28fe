//! Bugs that can be injected into a run, to verify that the invariant checks detect them.

#[cfg(feature = "planted-bugs")]
use rs_registry::planted::{self, Bug};
#[cfg(not(feature = "planted-bugs"))]
use rs_registry::state_machine::StateMachine;

use super::disk::Flaw;
use super::wire::NodeId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlantedBug {
    Nothing,
    /// A bug in every disk.
    #[cfg_attr(not(feature = "planted-bugs"), expect(dead_code, reason = "only with bugs of the program"))]
    Disk(Flaw),
    /// A server bug on every node.
    #[cfg(feature = "planted-bugs")]
    Program(Bug),
    /// A server bug on one node.
    #[cfg(feature = "planted-bugs")]
    ProgramOf(NodeId, Bug),
}

impl PlantedBug {
    pub fn flaw(self) -> Option<Flaw> {
        match self {
            PlantedBug::Disk(flaw) => Some(flaw),
            _ => None,
        }
    }

    /// The node whose state is allowed to diverge.
    pub fn deviant(self) -> Option<NodeId> {
        match self {
            #[cfg(feature = "planted-bugs")]
            PlantedBug::ProgramOf(node, _) => Some(node),
            _ => None,
        }
    }

    /// Activates `node`'s bug and wall clock on this thread. Call this before running that node.
    #[cfg_attr(not(feature = "planted-bugs"), expect(unused_variables, reason = "programs are as they are"))]
    pub fn run_program_of(self, node: NodeId, clock_ms: i64) {
        #[cfg(feature = "planted-bugs")]
        planted::plant(self.bug_of(node), clock_ms);
    }

    #[cfg(feature = "planted-bugs")]
    fn bug_of(self, node: NodeId) -> Option<Bug> {
        match self {
            PlantedBug::Program(bug) => Some(bug),
            PlantedBug::ProgramOf(of, bug) if of == node => Some(bug),
            _ => None,
        }
    }
}

#[cfg(feature = "planted-bugs")]
pub use planted::{corrupt, is_corrupt};

#[cfg(not(feature = "planted-bugs"))]
pub fn corrupt(_: &StateMachine) {
    panic!("state corruption requires the planted-bugs feature: run tests/sim/run.sh");
}

#[cfg(not(feature = "planted-bugs"))]
pub fn is_corrupt(_: &StateMachine) -> bool {
    false
}
