//! The faults that a run can inject, in named groups. `FAULTS=usual,empty_disk` selects groups, and
//! `FAULTS=all` selects all of them. Node faults, [`OPERATOR_ROUTINES`] and [`CLIENT_FAULTS`] each have their own
//! schedule, so that they overlap.

use super::network::NodeId;

/// A kind of fault and the nodes that it affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    Kill(TargetNodes),
    CutPower(TargetNodes),
    Pause(TargetNodes),
    /// Pauses the process while clients send it updates. They time out and send newer ones to the next node.
    PauseWithRequests(TargetNodes),
    /// Pauses a follower shortly after a leader change.
    PauseAfterElection,
    /// Pauses a follower shortly after all disks have stalled for two seconds.
    PauseAfterStall,
    Starve(TargetNodes),
    Restart(TargetNodes),
    Isolate(TargetNodes),
    DropOutbound(TargetNodes),
    DropInbound(TargetNodes),
    /// Cuts each direction of each link with this probability, in percent.
    CutLinks(u32),
    /// The leader reaches only one follower, and another follower is isolated.
    StrandLeader,
    /// A follower loses the connections that it opened, and its new ones hang, while a client sends it updates. Only
    /// for scripts: that client gives up so soon that other faults could legitimately reorder its writes.
    SlowReconnect,
    /// A minority falls behind, all nodes stop, and one that was up to date loses its disk. They return in any order.
    StaggeredReturn,
    /// Log writes fail until the process is restarted.
    FailLogWrites(TargetNodes),
    /// Restarts the process with an empty disk on which it cannot store its admission barrier.
    FailBarrierWrites(TargetNodes),
    StallDisk(TargetNodes),
    /// The node turns away the clients of the [path model](super::path_model), and reports that.
    Overload(TargetNodes),
    /// Those clients get no new tokens.
    IssuerOutage,
    SlowDisks,
    /// Every sync on every node takes this many milliseconds, which is longer than an election timeout.
    SlowSharedStorage(u64),
    /// The leader crashes or is isolated during [`FaultKind::SlowSharedStorage`].
    FailoverOnSlowStorage {
        sync_ms: u64,
        is_crash: bool,
    },
    SlowNetwork,
    /// Each connection to the node delivers this many bytes per millisecond. Only for scripts: the other faults assume
    /// that a connected node gets the log.
    #[cfg_attr(not(feature = "injected-bugs"), expect(dead_code, reason = "used only with injected bugs"))]
    LimitRate(TargetNodes, usize),
    ShiftWallClock(TargetNodes, i64),
    /// Restarts the process with an empty disk.
    EmptyDisk(TargetNodes),
    /// Restarts the process with its disk rolled back to the start of the fault.
    StaleDisk(TargetNodes),
    /// One follower is down while the leader and the other follower accept writes. Then the leader goes
    /// down and the other follower's disk loses those writes.
    LoseWrites(DataLoss),
    /// Swaps the addresses of two members.
    SwapMembers(TargetNodes),
    /// Swaps the addresses of two nodes that have the same ID in different clusters.
    SwapClusters,
    /// Pauses the process until the leader has dropped its append stream and purged the log.
    PauseAcrossPurge(TargetNodes),
    /// Throughout the run, an operator requests membership changes and disconnects before they complete.
    AbandonedMemberChange,
    Corrupt(TargetNodes, Corruption),
    /// Corrupts the leader while a follower is down and falls far enough behind to need its snapshot.
    CorruptBeforeCatchUp(Corruption),
    /// Corrupts a follower's snapshot, then loses its persisted state in a power cut.
    CorruptBeforePowerCut(Corruption),
    /// An operator restarts the nodes one after the other.
    RollingRestart,
    TransferLeadership,
    /// An operator stops a voter permanently, and starts an empty node that replaces it. At most once per run.
    /// A script replaces node 3.
    ReplaceMember,
    /// Clients of the [fleet](super::fleet) cannot reach any node.
    CutOff(ClientGroup),
    /// In half of the runs, the fleet's local clients arrive through one proxy.
    Proxy,
}

impl FaultKind {
    pub fn cut_off_group(&self) -> Option<ClientGroup> {
        if let Self::CutOff(group) = self { Some(*group) } else { None }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientGroup {
    /// Each local client and laptop, with this probability.
    Percent(u32),
    Application(&'static str),
    Site,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Corruption {
    /// Changes the in-memory state, and with it the state hash.
    State,
    /// Flips one bit in the snapshot file.
    SnapshotBit,
    /// Changes a record in the snapshot file but leaves the checksum valid.
    SnapshotRecord,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetNodes {
    Leader,
    Follower,
    /// The follower with the highest ID, which is the learner if there is one.
    LastFollower,
    BothFollowers,
    /// The leader, and just enough followers to lose the quorum.
    Majority,
    /// Just enough voters to lose the quorum. The leader keeps its learners, and one follower of four.
    MajorityWithoutLeader,
    All,
    Node(NodeId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataLoss {
    Everything,
    RecentWrites,
}

pub struct FaultGroup {
    pub name: &'static str,
    /// Whether the group is enabled when `FAULTS` is unset.
    pub enabled_by_default: bool,
    pub kinds: &'static [FaultKind],
}

const HOUR_MS: i64 = 3_600_000;

pub const FAULT_GROUPS: &[FaultGroup] = &[
    FaultGroup { name: "usual", enabled_by_default: true, kinds: COMMON_FAULTS },
    FaultGroup {
        name: "empty_disk",
        enabled_by_default: true,
        kinds: &[
            FaultKind::EmptyDisk(TargetNodes::Leader),
            FaultKind::EmptyDisk(TargetNodes::Follower),
            FaultKind::LoseWrites(DataLoss::Everything),
            FaultKind::StaggeredReturn,
        ],
    },
    FaultGroup {
        name: "links",
        enabled_by_default: true,
        kinds: &[FaultKind::CutLinks(15), FaultKind::CutLinks(35), FaultKind::StrandLeader],
    },
    FaultGroup {
        name: "large_clusters",
        enabled_by_default: true,
        kinds: &[
            FaultKind::Kill(TargetNodes::MajorityWithoutLeader),
            FaultKind::Isolate(TargetNodes::MajorityWithoutLeader),
            FaultKind::CutPower(TargetNodes::LastFollower),
            FaultKind::Isolate(TargetNodes::LastFollower),
        ],
    },
    FaultGroup {
        name: "storage_errors",
        enabled_by_default: true,
        kinds: &[
            FaultKind::FailLogWrites(TargetNodes::Leader),
            FaultKind::FailLogWrites(TargetNodes::Follower),
            FaultKind::FailBarrierWrites(TargetNodes::Follower),
        ],
    },
    FaultGroup {
        name: "old_disk",
        enabled_by_default: true,
        kinds: &[
            FaultKind::StaleDisk(TargetNodes::Leader),
            FaultKind::StaleDisk(TargetNodes::Follower),
            FaultKind::LoseWrites(DataLoss::RecentWrites),
        ],
    },
    FaultGroup {
        name: "swapped_members",
        enabled_by_default: true,
        kinds: &[
            FaultKind::SwapMembers(TargetNodes::All),
            FaultKind::SwapMembers(TargetNodes::BothFollowers),
        ],
    },
    FaultGroup { name: "swapped_clusters", enabled_by_default: true, kinds: &[FaultKind::SwapClusters] },
    FaultGroup {
        name: "pause_across_purge",
        enabled_by_default: true,
        kinds: &[
            FaultKind::PauseAcrossPurge(TargetNodes::Follower),
            FaultKind::PauseAcrossPurge(TargetNodes::BothFollowers),
        ],
    },
    FaultGroup { name: "given_up_requests", enabled_by_default: true, kinds: ABANDONED_REQUESTS },
    FaultGroup {
        name: "half_a_change",
        enabled_by_default: true,
        kinds: &[FaultKind::AbandonedMemberChange],
    },
    FaultGroup { name: "slow_storage", enabled_by_default: true, kinds: SLOW_STORAGE },
    FaultGroup { name: "corruption", enabled_by_default: true, kinds: CORRUPTION },
    FaultGroup { name: "paths", enabled_by_default: true, kinds: PATH_FAULTS },
    FaultGroup { name: "operator", enabled_by_default: true, kinds: OPERATOR_ROUTINES },
    FaultGroup { name: "clients", enabled_by_default: true, kinds: CLIENT_FAULTS },
];

pub const SLOW_STORAGE: &[FaultKind] = &[
    FaultKind::SlowSharedStorage(900),
    FaultKind::FailoverOnSlowStorage { sync_ms: 700, is_crash: true },
    FaultKind::FailoverOnSlowStorage { sync_ms: 900, is_crash: false },
];

pub const PATH_FAULTS: &[FaultKind] = &[
    FaultKind::Pause(TargetNodes::Follower),
    FaultKind::Pause(TargetNodes::Leader),
    FaultKind::PauseAfterElection,
    FaultKind::PauseAfterStall,
    FaultKind::CutPower(TargetNodes::Majority),
    FaultKind::Kill(TargetNodes::Follower),
    FaultKind::Overload(TargetNodes::Follower),
    FaultKind::Overload(TargetNodes::Leader),
    FaultKind::IssuerOutage,
];

pub const OPERATOR_ROUTINES: &[FaultKind] =
    &[FaultKind::RollingRestart, FaultKind::TransferLeadership, FaultKind::ReplaceMember];

pub const CLIENT_FAULTS: &[FaultKind] = &[
    FaultKind::CutOff(ClientGroup::Percent(20)),
    FaultKind::CutOff(ClientGroup::Percent(80)),
    FaultKind::CutOff(ClientGroup::Percent(100)),
    FaultKind::CutOff(ClientGroup::Application("ORDERS")),
    FaultKind::CutOff(ClientGroup::Application("BILLING")),
    FaultKind::CutOff(ClientGroup::Site),
    FaultKind::Proxy,
];

pub const CORRUPTION: &[FaultKind] = &[
    FaultKind::Corrupt(TargetNodes::Leader, Corruption::State),
    FaultKind::Corrupt(TargetNodes::Follower, Corruption::State),
    FaultKind::CorruptBeforeCatchUp(Corruption::State),
    FaultKind::CorruptBeforeCatchUp(Corruption::SnapshotBit),
    FaultKind::CorruptBeforeCatchUp(Corruption::SnapshotRecord),
    FaultKind::CorruptBeforePowerCut(Corruption::SnapshotBit),
    FaultKind::CorruptBeforePowerCut(Corruption::SnapshotRecord),
];

const ABANDONED_REQUESTS: &[FaultKind] =
    &[FaultKind::PauseWithRequests(TargetNodes::Leader), FaultKind::PauseWithRequests(TargetNodes::Follower)];

const COMMON_FAULTS: &[FaultKind] = &[
    FaultKind::Kill(TargetNodes::Leader),
    FaultKind::Kill(TargetNodes::Follower),
    FaultKind::Kill(TargetNodes::All),
    FaultKind::CutPower(TargetNodes::Leader),
    FaultKind::CutPower(TargetNodes::BothFollowers),
    FaultKind::CutPower(TargetNodes::All),
    FaultKind::Pause(TargetNodes::Leader),
    FaultKind::Pause(TargetNodes::Follower),
    FaultKind::Pause(TargetNodes::BothFollowers),
    FaultKind::Pause(TargetNodes::All),
    FaultKind::Starve(TargetNodes::Leader),
    FaultKind::Starve(TargetNodes::All),
    FaultKind::Restart(TargetNodes::Leader),
    FaultKind::Restart(TargetNodes::Follower),
    FaultKind::Isolate(TargetNodes::Leader),
    FaultKind::Isolate(TargetNodes::Follower),
    FaultKind::Isolate(TargetNodes::All),
    FaultKind::DropOutbound(TargetNodes::Leader),
    FaultKind::DropInbound(TargetNodes::Leader),
    FaultKind::StallDisk(TargetNodes::Leader),
    FaultKind::StallDisk(TargetNodes::BothFollowers),
    FaultKind::StallDisk(TargetNodes::All),
    FaultKind::SlowDisks,
    FaultKind::SlowNetwork,
    FaultKind::ShiftWallClock(TargetNodes::Leader, HOUR_MS),
    FaultKind::ShiftWallClock(TargetNodes::Leader, -HOUR_MS),
    FaultKind::ShiftWallClock(TargetNodes::Follower, -HOUR_MS),
];

/// The faults for runs with an injected bug. Excludes disk loss, because a diverged node is outvoted only if
/// the others retain their data.
#[cfg(feature = "injected-bugs")]
pub fn for_injected_bugs() -> Vec<FaultKind> {
    [COMMON_FAULTS, ABANDONED_REQUESTS].concat()
}

/// The faults selected by `FAULTS`. Panics on an unknown group name.
pub fn selected() -> Vec<FaultKind> {
    let names = std::env::var("FAULTS").ok();
    let known = FAULT_GROUPS.iter().map(|group| group.name).chain(["all"]);
    if let Some(unknown) = names
        .iter()
        .flat_map(|names| names.split(','))
        .find(|name| !known.clone().any(|known| known == *name))
    {
        panic!("unknown group {unknown:?} in FAULTS; expected {}", known.collect::<Vec<_>>().join(", "));
    }
    let is_selected = |group: &&FaultGroup| match &names {
        None => group.enabled_by_default,
        Some(names) => names.split(',').any(|name| name == group.name || name == "all"),
    };
    FAULT_GROUPS.iter().filter(is_selected).flat_map(|group| group.kinds).copied().collect()
}
