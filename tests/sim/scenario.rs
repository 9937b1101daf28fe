//! What a run simulates: the shape of the cluster, its features, and its faults, which are either random or scripted.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::bug_injection::BugInjection;
use super::fault_kinds::{FaultKind, TargetNodes};
use super::faults::{QUIET_END_MS, QUIET_START_MS};
use super::lease_model::HoldLimits;
use super::network::NodeId;
use super::{probe_model, provisional_limit};

/// The simulated duration of a run with random faults.
pub const RUN_MS: u64 = 120_000;
/// Maximum time that a dead instance is held.
pub const MAX_HOLD_MS: u64 = 15_000;
/// Long enough for the survivors to serve provisional changes.
const OPENING_QUORUM_LOSS_MS: u64 = 10_000;

/// A new leader needs up to four to start the leases. A removal may wait for another, and each for a batch of renewals.
const ROUND_TRIPS_PER_REMOVAL: u64 = 8;
/// Every seventh seed puts its nodes this far apart, in turn.
const DISTANT_ROUND_TRIPS_MS: [u64; 3] = [60, 200, 120];

/// Seed 1 gets the first. The length is odd, so that each topology meets both even and odd seeds.
const TOPOLOGIES: [Topology; 13] = [
    Topology::ThreeVoters,
    Topology::FiveVoters,
    Topology::Growing,
    Topology::ThreeVotersAndLearner,
    Topology::SingleNode,
    Topology::ThreeVoters,
    Topology::FiveVoters,
    Topology::Growing,
    Topology::ThreeVotersAndLearner,
    Topology::ThreeVoters,
    Topology::FiveVoters,
    Topology::SingleNode,
    Topology::ThreeVoters,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topology {
    /// A single node cannot rely on missed peer messages to detect that it was paused.
    SingleNode,
    /// One founder, and two learners that an operator promotes.
    Growing,
    ThreeVoters,
    /// The learner serves clients, and is never promoted.
    ThreeVotersAndLearner,
    FiveVoters,
}

impl Topology {
    /// The nodes that clients know.
    pub fn nodes(self) -> &'static [NodeId] {
        match self {
            Self::SingleNode => &[1],
            Self::Growing | Self::ThreeVoters => &[1, 2, 3],
            Self::ThreeVotersAndLearner => &[1, 2, 3, 4],
            Self::FiveVoters => &[1, 2, 3, 4, 5],
        }
    }

    /// The number of voters once the cluster has grown.
    pub fn voters(self) -> usize {
        self.nodes().len() - usize::from(self == Self::ThreeVotersAndLearner)
    }

    pub fn founders(self) -> usize {
        if self == Self::Growing { 1 } else { self.voters() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Features {
    pub self_preservation: bool,
    pub lease_holds: bool,
    pub provisional_changes: bool,
    pub bootstrap_requires_all: bool,
    pub probes: bool,
}

impl Features {
    /// The configuration that `rs-registry init` writes.
    pub const PRODUCTION: Self = Self {
        self_preservation: true,
        lease_holds: true,
        provisional_changes: true,
        bootstrap_requires_all: true,
        probes: true,
    };

    fn for_seed(seed: u64) -> Self {
        if seed.is_multiple_of(2) {
            return Self::PRODUCTION;
        }
        let mut rng = StdRng::seed_from_u64(!seed);
        Self {
            self_preservation: rng.random(),
            // Without these holds, the lease model's bounds stay tight after every fault.
            lease_holds: rng.random_ratio(1, 4),
            provisional_changes: rng.random_ratio(1, 3),
            bootstrap_requires_all: rng.random_ratio(1, 4),
            probes: rng.random_ratio(1, 3),
        }
    }

    pub fn hold_limits(self, round_trip_ms: u64) -> HoldLimits {
        HoldLimits {
            self_preservation_ms: if self.self_preservation { MAX_HOLD_MS } else { 0 },
            path_ms: if self.lease_holds { MAX_HOLD_MS } else { 0 },
            distance_lag_ms: ROUND_TRIPS_PER_REMOVAL * round_trip_ms,
        }
    }

    /// Settings for all nodes, with limits that fit into a run, and tuned to create and install snapshots often. With
    /// `short_log`, nodes snapshot every 100 entries and purge the whole log.
    pub fn settings(self, short_log: bool) -> Vec<(&'static str, String)> {
        let (entries, retained_entries) = if short_log { (100, 0) } else { (200, 50) };
        let mut settings = vec![
            ("self_preservation", self.self_preservation.to_string()),
            ("lease_holds", self.lease_holds.to_string()),
            ("floor_max_hold_ms", MAX_HOLD_MS.to_string()),
            ("issuer_max_hold_ms", MAX_HOLD_MS.to_string()),
            ("self_preservation_longest_hold_ms", MAX_HOLD_MS.to_string()),
            ("provisional_changes", self.provisional_changes.to_string()),
            ("provisional_limit_ms", provisional_limit::LIMIT_MS.to_string()),
            ("bootstrap_requires_all", self.bootstrap_requires_all.to_string()),
            ("snapshot_entries", entries.to_string()),
            ("snapshot_keep_entries", retained_entries.to_string()),
        ];
        let networks = if self.probes { probe_model::NETWORK } else { "none" };
        settings.push(("probe_networks", networks.to_owned()));
        settings
    }
}

/// A fault, and when it is active, in milliseconds.
pub type ScriptedFault = (FaultKind, Range<u64>);

#[derive(Debug, Clone)]
pub struct Scenario {
    pub seed: u64,
    pub topology: Topology,
    pub features: Features,
    pub bug: BugInjection,
    pub script: Vec<ScriptedFault>,
    /// Random node faults begin after the script.
    pub random_faults: Vec<FaultKind>,
    pub probe_incident: Option<probe_model::ScriptedIncident>,
    /// The distance between all nodes.
    pub round_trip_ms: u64,
    pub run_ms: u64,
}

impl Scenario {
    /// Derives the topology and the features from the seed, and draws faults from `kinds`.
    pub fn random(seed: u64, kinds: &[FaultKind]) -> Self {
        let topology = TOPOLOGIES[(seed.wrapping_sub(1) % TOPOLOGIES.len() as u64) as usize];
        let features = Features::for_seed(seed);
        // Only with more than three nodes can a leader lose its quorum and keep a follower. Few seeds would draw that.
        let quorum_loss = FaultKind::Kill(TargetNodes::MajorityWithoutLeader);
        let mut script = Vec::new();
        if topology.nodes().len() > 3 && features == Features::PRODUCTION && kinds.contains(&quorum_loss) {
            script.push((quorum_loss, QUIET_START_MS..QUIET_START_MS + OPENING_QUORUM_LOSS_MS));
        }
        let random_faults = kinds.to_vec();
        let round_trip_ms =
            if seed.is_multiple_of(7) { DISTANT_ROUND_TRIPS_MS[(seed / 7 % 3) as usize] } else { 0 };
        Self {
            seed,
            topology,
            features,
            bug: BugInjection::None,
            script,
            random_faults,
            probe_incident: None,
            round_trip_ms,
            run_ms: RUN_MS,
        }
    }

    /// Three voters that go through exactly these faults, and then run until every hold has ended.
    pub fn scripted(features: Features, script: impl IntoIterator<Item = ScriptedFault>) -> Self {
        let script = Vec::from_iter(script);
        Self {
            seed: 1,
            topology: Topology::ThreeVoters,
            features,
            bug: BugInjection::None,
            run_ms: end_of(&script) + QUIET_END_MS,
            script,
            random_faults: Vec::new(),
            probe_incident: None,
            round_trip_ms: 0,
        }
    }
}

/// When the last fault of the script ends, or the quiet start if there is none.
pub fn end_of(script: &[ScriptedFault]) -> u64 {
    script.iter().map(|(_, period)| period.end).max().unwrap_or(QUIET_START_MS)
}

#[test]
fn production_features_match_the_template_of_init() {
    let template: toml::Table = include_str!("../../deploy/systemd/node.toml").parse().expect("valid TOML");
    let settings = Features::PRODUCTION.settings(false);
    assert_eq!(template.contains_key("probe_networks"), Features::PRODUCTION.probes);
    for (key, value) in &template {
        // The other values are names, addresses and paths.
        if key != "node_id" && (value.is_bool() || value.is_integer()) {
            let is_simulated = settings.iter().any(|(name, text)| name == key && *text == value.to_string());
            assert!(is_simulated, "add {key} = {value} to Features::PRODUCTION");
        }
    }
}

#[test]
fn gate_seeds_cover_every_topology_and_a_leader_without_a_quorum() {
    let kinds = [FaultKind::Kill(TargetNodes::MajorityWithoutLeader)];
    let mut gate: Vec<Scenario> = (1..=10).map(|seed| Scenario::random(seed, &kinds)).collect();
    for topology in TOPOLOGIES {
        assert!(gate.iter().any(|scenario| scenario.topology == topology), "{topology:?}");
    }
    gate.retain(|scenario| scenario.features == Features::PRODUCTION);
    assert!(gate.len() >= 5);
    gate.retain(|scenario| !scenario.script.is_empty());
    for topology in [Topology::FiveVoters, Topology::ThreeVotersAndLearner] {
        assert!(gate.iter().any(|scenario| scenario.topology == topology), "{topology:?}");
    }
}
