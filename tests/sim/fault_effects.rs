//! What each kind of fault justifies in the [path model](super::path_model). The match has no wildcard, so that a new
//! kind cannot excuse holds by default.

use super::fault_kinds::FaultKind;

/// The direct effect of a fault. The model observes elections, stopped nodes and lost quorums on its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultEffect {
    None,
    /// The lease clock may pause, but no lease may be held.
    DelaysWrites,
    IssuerDown,
    /// The leases of the fault's nodes may be held.
    Overloaded,
    /// The leases of the fault's nodes may be held, and those of applications below the floor.
    Unreachable,
    /// The leader may lose contact with any node.
    AllUnreachable,
}

impl FaultEffect {
    pub fn of(kind: FaultKind, affects_leader: bool) -> Self {
        match kind {
            // A closed port is no broken path: its clients fail over immediately.
            FaultKind::Kill(_)
            | FaultKind::Restart(_)
            | FaultKind::EmptyDisk(_)
            | FaultKind::StaleDisk(_)
            | FaultKind::ReplaceMember
            | FaultKind::AbandonedMemberChange => Self::None,
            FaultKind::TransferLeadership
            | FaultKind::SlowNetwork
            | FaultKind::ShiftWallClock(..)
            | FaultKind::Corrupt(..) => Self::DelaysWrites,
            FaultKind::IssuerOutage => Self::IssuerDown,
            FaultKind::Overload(_) => Self::Overloaded,
            // No follower can forward writes.
            FaultKind::SwapMembers(_) | FaultKind::SwapClusters if affects_leader => Self::AllUnreachable,
            FaultKind::CutPower(_)
            | FaultKind::Pause(_)
            | FaultKind::PauseWithRequests(_)
            | FaultKind::PauseAcrossPurge(_)
            | FaultKind::Starve(_)
            | FaultKind::Isolate(_)
            | FaultKind::DropOutbound(_)
            | FaultKind::DropInbound(_)
            | FaultKind::SlowReconnect
            | FaultKind::LimitRate(..)
            | FaultKind::SwapMembers(_)
            | FaultKind::SwapClusters
            | FaultKind::FailLogWrites(_)
            | FaultKind::FailBarrierWrites(_)
            | FaultKind::StallDisk(_)
            | FaultKind::SlowDisks
            | FaultKind::SlowSharedStorage(_) => Self::Unreachable,
            FaultKind::CutLinks(_) | FaultKind::StrandLeader => Self::AllUnreachable,
            FaultKind::PauseAfterElection
            | FaultKind::PauseAfterStall
            | FaultKind::StaggeredReturn
            | FaultKind::FailoverOnSlowStorage { .. }
            | FaultKind::LoseWrites(_)
            | FaultKind::CorruptBeforeCatchUp(_)
            | FaultKind::CorruptBeforePowerCut(_)
            | FaultKind::RollingRestart => unreachable!("{kind:?} is scheduled as its individual faults"),
            FaultKind::CutOff(_) | FaultKind::Proxy => unreachable!("{kind:?} is injected by the fleet"),
        }
    }
}
