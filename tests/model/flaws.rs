//! Unsafe variants of the admission rules, which the model must reject. Version 0.5.0 has all except the last.

use rs_registry::raft::admission_decision::{
    AdmissionDecision, AdmissionState, Barrier, BootstrapNodes, LocalLogState, PeerLogs, decide_admission,
    latest_peer,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// An empty node that reaches no peer concludes that no cluster exists.
    BootstrapsOnSilence,
    /// The logs of a majority of the other voters replace the committed no-op.
    TrustsMajorityResponses,
    /// A node continues although it cannot store or read its barrier.
    IgnoresRequiredLog,
    /// A founder probes only the other founders.
    IgnoresAdditionalMembers,
    /// An empty node needs no barrier if a peer does not list it as a voter.
    AdmitsNonVoters,
    /// Founders do not compare their lists.
    IgnoresFounderLists,
    /// A majority bootstraps although every node is required.
    BootstrapsWithMajority,
    /// A node accepts leaders from before its barrier.
    SkipsTermCheck,
}

pub fn decide(flaw: Option<Flaw>, local: &LocalLogState<'_>, peers: &PeerLogs) -> AdmissionDecision {
    flaw.and_then(|flaw| flawed_decision(flaw, local, peers))
        .unwrap_or_else(|| decide_admission(local, peers))
}

fn flawed_decision(flaw: Flaw, local: &LocalLogState<'_>, peers: &PeerLogs) -> Option<AdmissionDecision> {
    let starts_empty = local.state == AdmissionState::Probing && local.last_log.is_none();
    match flaw {
        Flaw::BootstrapsOnSilence if starts_empty && peers.is_empty() => Some(AdmissionDecision::Bootstrap),
        Flaw::TrustsMajorityResponses if local.state == AdmissionState::LostState => {
            let latest = latest_peer(peers)?;
            let term = peers.values().map(|peer| peer.term).max()?;
            let barrier = Barrier { term, entry: latest.last_log? };
            let has_majority =
                peers.values().filter(|peer| peer.is_intact()).count() > latest.voters[0].len() / 2;
            has_majority.then_some(AdmissionDecision::Rebuild { barrier, cluster: None })
        }
        Flaw::IgnoresAdditionalMembers => {
            let mut nodes = local.bootstrap?.clone();
            nodes.all.clone_from(&nodes.founders);
            Some(decide_admission(&LocalLogState { bootstrap: Some(&nodes), ..*local }, peers))
        }
        Flaw::BootstrapsWithMajority => {
            let nodes = BootstrapNodes { requires_all: false, ..local.bootstrap?.clone() };
            Some(decide_admission(&LocalLogState { bootstrap: Some(&nodes), ..*local }, peers))
        }
        Flaw::IgnoresFounderLists => {
            let mut peers = peers.clone();
            peers.values_mut().for_each(|peer| peer.founder_list = None);
            Some(decide_admission(local, &peers))
        }
        Flaw::AdmitsNonVoters if starts_empty => {
            let is_voter = latest_peer(peers)?.voters.iter().any(|voters| voters.contains(&local.id));
            (!is_voter).then_some(AdmissionDecision::Resume { committed: None })
        }
        _ => None,
    }
}
