//! The faults that a run can inject, in named groups. `FAULTS=usual,empty_disk` selects groups, and
//! `FAULTS=all` selects all of them.

/// A kind of fault and the nodes that it affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Kill(Target),
    CutPower(Target),
    Stop(Target),
    /// Pauses the process while clients send it updates. They time out and send newer ones to the next node.
    StopWithRequests(Target),
    Starve(Target),
    Restart(Target),
    Isolate(Target),
    Mute(Target),
    Deafen(Target),
    StallDisk(Target),
    SlowDisks,
    SlowNetwork,
    ShiftWallClock(Target, i64),
    /// Restarts the process with an empty disk.
    EmptyDisk(Target),
    /// Restarts the process with its disk rolled back to the start of the fault.
    OldDisk(Target),
    /// One follower is down while the leader and the other follower accept writes. Then the leader goes
    /// down and the other follower's disk loses those writes.
    LoseWrites(DataLoss),
    /// Swaps the addresses of two members.
    SwapMembers(Target),
    /// Swaps the addresses of two nodes that have the same ID in different clusters.
    SwapClusters,
    /// Pauses the process until the leader has dropped its append stream and purged the log.
    PauseAcrossPurge(Target),
    /// Throughout the run, an operator requests membership changes and disconnects before they complete.
    AbandonedMemberChange,
    Corrupt(Target, Corruption),
    /// Corrupts the leader while a follower is down and falls far enough behind to need its snapshot.
    CorruptBeforeCatchUp(Corruption),
    /// Corrupts a follower's snapshot, then loses its persisted state in a power cut.
    CorruptBeforePowerCut(Corruption),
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
pub enum Target {
    Leader,
    Follower,
    BothFollowers,
    All,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataLoss {
    Everything,
    TheLatest,
}

pub struct Event {
    pub name: &'static str,
    /// Whether the group is enabled when `FAULTS` is unset.
    pub drawn: bool,
    pub kinds: &'static [Kind],
}

const HOUR_MS: i64 = 3_600_000;

pub const EVENTS: &[Event] = &[
    Event { name: "usual", drawn: true, kinds: USUAL },
    Event {
        name: "empty_disk",
        drawn: true,
        kinds: &[
            Kind::EmptyDisk(Target::Leader),
            Kind::EmptyDisk(Target::Follower),
            Kind::LoseWrites(DataLoss::Everything),
        ],
    },
    Event {
        name: "old_disk",
        drawn: true,
        kinds: &[
            Kind::OldDisk(Target::Leader),
            Kind::OldDisk(Target::Follower),
            Kind::LoseWrites(DataLoss::TheLatest),
        ],
    },
    Event {
        name: "swapped_members",
        drawn: true,
        kinds: &[Kind::SwapMembers(Target::All), Kind::SwapMembers(Target::BothFollowers)],
    },
    Event { name: "swapped_clusters", drawn: true, kinds: &[Kind::SwapClusters] },
    Event {
        name: "pause_across_purge",
        drawn: true,
        kinds: &[Kind::PauseAcrossPurge(Target::Follower), Kind::PauseAcrossPurge(Target::BothFollowers)],
    },
    Event { name: "given_up_requests", drawn: true, kinds: GIVEN_UP_REQUESTS },
    Event { name: "half_a_change", drawn: true, kinds: &[Kind::AbandonedMemberChange] },
    Event { name: "corruption", drawn: true, kinds: CORRUPTION },
];

pub const CORRUPTION: &[Kind] = &[
    Kind::Corrupt(Target::Leader, Corruption::State),
    Kind::Corrupt(Target::Follower, Corruption::State),
    Kind::CorruptBeforeCatchUp(Corruption::State),
    Kind::CorruptBeforeCatchUp(Corruption::SnapshotBit),
    Kind::CorruptBeforeCatchUp(Corruption::SnapshotRecord),
    Kind::CorruptBeforePowerCut(Corruption::SnapshotBit),
    Kind::CorruptBeforePowerCut(Corruption::SnapshotRecord),
];

const GIVEN_UP_REQUESTS: &[Kind] =
    &[Kind::StopWithRequests(Target::Leader), Kind::StopWithRequests(Target::Follower)];

const USUAL: &[Kind] = &[
    Kind::Kill(Target::Leader),
    Kind::Kill(Target::Follower),
    Kind::Kill(Target::All),
    Kind::CutPower(Target::Leader),
    Kind::CutPower(Target::BothFollowers),
    Kind::CutPower(Target::All),
    Kind::Stop(Target::Leader),
    Kind::Stop(Target::Follower),
    Kind::Stop(Target::BothFollowers),
    Kind::Stop(Target::All),
    Kind::Starve(Target::Leader),
    Kind::Starve(Target::All),
    Kind::Restart(Target::Leader),
    Kind::Restart(Target::Follower),
    Kind::Isolate(Target::Leader),
    Kind::Isolate(Target::Follower),
    Kind::Isolate(Target::All),
    Kind::Mute(Target::Leader),
    Kind::Deafen(Target::Leader),
    Kind::StallDisk(Target::Leader),
    Kind::StallDisk(Target::BothFollowers),
    Kind::StallDisk(Target::All),
    Kind::SlowDisks,
    Kind::SlowNetwork,
    Kind::ShiftWallClock(Target::Leader, HOUR_MS),
    Kind::ShiftWallClock(Target::Leader, -HOUR_MS),
    Kind::ShiftWallClock(Target::Follower, -HOUR_MS),
];

/// The faults for runs with an injected bug. Excludes disk loss, because a diverged node is outvoted only if
/// the others retain their data.
pub fn usual() -> Vec<Kind> {
    [USUAL, GIVEN_UP_REQUESTS].concat()
}

/// The faults selected by `FAULTS`. Panics on an unknown group name.
pub fn wanted() -> Vec<Kind> {
    let names = std::env::var("FAULTS").ok();
    let known = EVENTS.iter().map(|event| event.name).chain(["all"]);
    if let Some(unknown) = names
        .iter()
        .flat_map(|names| names.split(','))
        .find(|name| !known.clone().any(|known| known == *name))
    {
        panic!("unknown group {unknown:?} in FAULTS; expected {}", known.collect::<Vec<_>>().join(", "));
    }
    let is_wanted = |event: &&Event| match &names {
        None => event.drawn,
        Some(names) => names.split(',').any(|name| name == event.name || name == "all"),
    };
    EVENTS.iter().filter(is_wanted).flat_map(|event| event.kinds).copied().collect()
}
