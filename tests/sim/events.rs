//! The faults that may happen in a run, in named groups. `FAULTS=usual,empty_disk` chooses groups, `FAULTS=all` all of
//! them.

/// A kind of fault and the nodes that it affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Kill(Target),
    CutPower(Target),
    Stop(Target),
    /// The process is frozen, and clients send it their news. They give up, and say something else at the next node.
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
    /// The process ends and restarts with an empty disk.
    EmptyDisk(Target),
    /// The process restarts with its disk as it was when the fault began.
    OldDisk(Target),
    /// One follower is down while the leader and the other follower accept writes. Then the leader goes down, and the
    /// other follower loses those writes with its disk.
    LoseWrites(DataLoss),
    /// Two members' addresses are swapped.
    SwapMembers(Target),
    /// The addresses of two nodes with the same id in different clusters are swapped.
    SwapClusters,
    /// The process is frozen until the leader has given up its append stream and purged the log.
    PauseAcrossPurge(Target),
    /// During the whole run an operator changes the members and disconnects before the answers.
    AbandonedMemberChange,
    Corrupt(Target, Corruption),
    /// The leader is corrupted while a follower is down and comes to need its snapshot.
    CorruptBeforeCatchUp(Corruption),
    /// A follower's snapshot is corrupted, and then a power cut takes its stored state.
    CorruptBeforePowerCut(Corruption),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Corruption {
    /// The state in memory changes, and its hash with it.
    State,
    /// One bit of the snapshot file flips.
    SnapshotBit,
    /// A record in the snapshot file changes under a valid checksum.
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
    /// Whether it is chosen if `FAULTS` is not set.
    pub drawn: bool,
    pub kinds: &'static [Kind],
}

const HOUR_MS: i64 = 3_600_000;

/// All groups of faults.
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

/// The faults for runs with a planted bug. A node that deviates is outvoted only while the others keep their disks.
pub fn usual() -> Vec<Kind> {
    [USUAL, GIVEN_UP_REQUESTS].concat()
}

/// The faults that `FAULTS` chooses.
///
/// # Panics
/// If `FAULTS` has an unknown name.
pub fn wanted() -> Vec<Kind> {
    let names = std::env::var("FAULTS").ok();
    let known = EVENTS.iter().map(|event| event.name).chain(["all"]);
    if let Some(unknown) = names
        .iter()
        .flat_map(|names| names.split(','))
        .find(|name| !known.clone().any(|known| known == *name))
    {
        panic!("FAULTS has the unknown name {unknown:?}; known are {}", known.collect::<Vec<_>>().join(", "));
    }
    let is_wanted = |event: &&Event| match &names {
        None => event.drawn,
        Some(names) => names.split(',').any(|name| name == event.name || name == "all"),
    };
    EVENTS.iter().filter(is_wanted).flat_map(|event| event.kinds).copied().collect()
}
