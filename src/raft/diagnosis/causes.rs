//! Diagnoses why there is no leader or why this node is not ready, from local state and the peers' reports.
//! Each readiness blocker includes a remedy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::raft::consensus::Consensus;
use crate::raft::obstacles::{Obstacle, ObstacleKind};
use crate::raft::peers::{NodeReport, PeerAnswer, Peers};
use crate::raft::types::NodeId;

/// Time without a leader before blockers are logged. Longer than a normal election.
const ELECTION_PATIENCE: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The input to the diagnosis.
#[derive(Debug, Clone)]
struct Evidence {
    node_id: NodeId,
    /// This node's configured peer address.
    peer_addr: String,
    own: NodeReport,
    /// The failure that keeps this node out of the cluster until it is restarted, if any.
    failure: Option<String>,
    /// Each peer's address and latest poll result.
    peers: BTreeMap<NodeId, (String, PeerAnswer)>,
    /// The configured peer address of each node that polls this one.
    asker_addresses: BTreeMap<NodeId, String>,
}

/// Returns the reasons why this node is not ready or there is no leader. Empty if the node is healthy.
pub fn obstacles(consensus: &Consensus, peers: &Peers) -> Vec<Obstacle> {
    let introduction = peers.introduction();
    let evidence = Evidence {
        node_id: consensus.node_id(),
        peer_addr: introduction.peer_addr,
        own: consensus.report(peers),
        failure: consensus.failure().or_else(|| consensus.outdated().map(ToString::to_string)),
        peers: peers.answers(),
        asker_addresses: peers.asker_addresses(),
    };
    let mut all = consensus.obstacles().list();
    // Do not suggest a manual add: it would prevent nodes with lower IDs from joining.
    let joins_by_itself = all.iter().any(|noted| noted.kind == ObstacleKind::CannotJoin);
    let is_unwanted = |found: &Obstacle| joins_by_itself && found.kind == ObstacleKind::NotTakenIn;
    all.extend(diagnose(&evidence).into_iter().filter(|found| !is_unwanted(found)));
    all
}

/// Logs each blocker once, and again only if it cleared while there was a leader. Runs until dropped.
pub async fn keep_obstacles_logged(consensus: Consensus, peers: Arc<Peers>) {
    let mut logged = BTreeSet::new();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let has_leader = consensus.knows_leader();
        if !has_leader {
            peers.ask_all().await;
            if consensus.last_contact() < ELECTION_PATIENCE {
                continue;
            }
        }
        // Blockers registered by other components are logged when they are set.
        let noted = consensus.obstacles().list();
        let found = obstacles(&consensus, &peers).into_iter().filter(|obstacle| !noted.contains(obstacle));
        let found: Vec<Obstacle> = found.collect();
        if has_leader {
            logged.retain(|text| found.iter().any(|obstacle| obstacle.text == *text));
        }
        for Obstacle { kind, text } in found {
            if logged.insert(text.clone()) {
                let about = if has_leader { "" } else { "no leader: " };
                tracing::warn!(obstacle = kind.as_str(), "{about}{text}");
            }
        }
    }
}

fn diagnose(evidence: &Evidence) -> Vec<Obstacle> {
    let mut found: Vec<Obstacle> = evidence.duplicate_ids().collect();
    if let Some(reason) = &evidence.failure {
        let text = format!("node {} is not participating in the cluster: {reason}", evidence.node_id);
        found.push(Obstacle { kind: ObstacleKind::Stopped, text });
        return found;
    }
    if let Some(leader) = evidence.own.leader_id {
        found.extend(evidence.unreached_leader(leader));
        return found;
    }
    if let Some(outside) = evidence.outside() {
        found.push(outside);
        return found;
    }
    found.extend(evidence.no_quorum());
    found.extend(evidence.unreached());
    found.extend(evidence.other_addresses());
    let has_moved = found.iter().any(|obstacle| obstacle.kind == ObstacleKind::OtherAddress);
    if evidence.has_quorum() && !has_moved {
        let cut: Vec<Obstacle> = evidence.one_way().into_iter().chain(evidence.cut_between_peers()).collect();
        let is_explained = !cut.is_empty() || !found.is_empty();
        found.extend(cut);
        found.extend((!is_explained).then(|| evidence.election()));
    }
    found
}

impl Evidence {
    /// The reports of this node and of every peer that sent one.
    fn reports(&self) -> impl Iterator<Item = (NodeId, &NodeReport)> {
        let peers = self.peers.iter().filter_map(|(id, (_, answer))| Some((*id, answer.report()?)));
        [(self.node_id, &self.own)].into_iter().chain(peers)
    }

    /// The report with the latest membership, and its sender.
    fn newest(&self) -> (NodeId, &NodeReport) {
        let with_members = self.reports().filter(|(_, report)| !report.members.is_empty());
        let newest = with_members.max_by_key(|(id, report)| (report.membership_index, *id == self.node_id));
        newest.unwrap_or((self.node_id, &self.own))
    }

    /// The voters of the latest membership, or the configured nodes before bootstrap.
    fn voters(&self) -> BTreeSet<NodeId> {
        let (_, newest) = self.newest();
        if newest.voters.is_empty() {
            self.peers.keys().copied().chain([self.node_id]).collect()
        } else {
            newest.voters.clone()
        }
    }

    fn is_reached(&self, id: NodeId) -> bool {
        id == self.node_id || self.peers.get(&id).is_some_and(|(_, answer)| answer.is_reached())
    }

    fn reached_voters(&self) -> Vec<NodeId> {
        self.voters().into_iter().filter(|id| self.is_reached(*id)).collect()
    }

    fn has_quorum(&self) -> bool {
        self.reached_voters().len() > self.voters().len() / 2
    }

    fn duplicate_ids(&self) -> impl Iterator<Item = Obstacle> + '_ {
        let ids: BTreeSet<NodeId> =
            self.reports().flat_map(|(_, report)| report.duplicate_ids.clone()).collect();
        ids.into_iter().map(|id| Obstacle {
            kind: ObstacleKind::RunsTwice,
            text: format!(
                "duplicate node ID {id}: two processes use it and overwrite each other's votes and \
                 acknowledgments. Stop the newer one, and give it an empty data directory and a unique ID"
            ),
        })
    }

    /// Set if this node is not a member of its peers' cluster.
    fn outside(&self) -> Option<Obstacle> {
        let (reporter, newest) = self.newest();
        let id = self.node_id;
        if newest.members.is_empty() || newest.members.contains_key(&id) {
            return None;
        }
        let members = ids(newest.members.keys());
        let (kind, text) = if self.own.members.is_empty() {
            (
                ObstacleKind::NotTakenIn,
                format!(
                    "node {id} is not yet a member of the cluster ({members}). Add it: rs-registry cluster \
                     add-learner {id}={} --urls URL, using the URL of a member",
                    self.peer_addr
                ),
            )
        } else {
            (
                ObstacleKind::Removed,
                format!(
                    "node {id} was removed from the cluster: node {reporter} lists {members} as members. \
                     Stop node {id}; to add the machine again, start it with --join, an empty data directory \
                     and a new ID"
                ),
            )
        };
        Some(Obstacle { kind, text })
    }

    fn no_quorum(&self) -> Option<Obstacle> {
        let (voters, reached) = (self.voters(), self.reached_voters());
        if self.has_quorum() {
            return None;
        }
        let missing: Vec<NodeId> = voters.iter().copied().filter(|id| !reached.contains(id)).collect();
        let furthest = self.furthest().map(|furthest| format!(". Of the reachable nodes, {furthest}"));
        let text = format!(
            "no quorum: node {} reaches {} of {} voters, including itself, and needs {}. Bring back {}; \
             if a majority is permanently lost, use rs-registry recover{}",
            self.node_id,
            reached.len(),
            voters.len(),
            voters.len() / 2 + 1,
            ids(&missing),
            furthest.unwrap_or_default(),
        );
        Some(Obstacle { kind: ObstacleKind::NoQuorum, text })
    }

    /// Names the voter with the longest log, unless all logs are equally long.
    fn furthest(&self) -> Option<String> {
        let voters = self.voters();
        let reports: Vec<_> = self.reports().filter(|(id, _)| voters.contains(id)).collect();
        let (id, furthest) = reports.iter().max_by_key(|(id, report)| (report.last_log_index, *id))?;
        let has_most = format!("node {id} has the longest log (index {})", furthest.last_log_index);
        let is_ahead = reports.iter().any(|(_, report)| report.last_log_index < furthest.last_log_index);
        is_ahead.then_some(has_most)
    }

    fn unreached(&self) -> Vec<Obstacle> {
        let voters = self.voters();
        let peers = self.peers.iter().filter(|(id, _)| voters.contains(id));
        let unreached = peers.filter_map(|(id, (addr, answer))| match answer {
            PeerAnswer::Reported(_) | PeerAnswer::OlderProgram => None,
            PeerAnswer::Silent(reason) => Some(Obstacle {
                kind: ObstacleKind::Silent,
                text: format!(
                    "node {id} is unreachable from node {} at {addr} ({reason}). Start it, or check \
                     connectivity from node {}",
                    self.node_id, self.node_id
                ),
            }),
            PeerAnswer::Refused(reason) => Some(Obstacle {
                kind: ObstacleKind::WrongNode,
                text: format!(
                    "a different node responds at {addr}, where node {} expects node {id}: {reason}. Check \
                     what that address resolves to",
                    self.node_id
                ),
            }),
        });
        unreached.collect()
    }

    /// Set if this node hears from the leader but cannot forward writes to it.
    fn unreached_leader(&self, leader: NodeId) -> Option<Obstacle> {
        let (addr, answer) = self.peers.get(&leader)?;
        let reason = answer.failure()?;
        let text = format!(
            "node {id} cannot reach the leader, node {leader}, at {addr} ({reason}), so it cannot accept \
             writes. Check connectivity from node {id}",
            id = self.node_id
        );
        Some(Obstacle { kind: ObstacleKind::CutOff, text })
    }

    /// Finds nodes whose address differs from the one in the membership.
    fn other_addresses(&self) -> Vec<Obstacle> {
        let (_, newest) = self.newest();
        let own = (self.node_id, self.peer_addr.clone());
        let silent = self.asker_addresses.iter().filter(|(id, _)| !self.is_reached(**id));
        let mut configured: BTreeMap<NodeId, String> = silent.map(|(id, addr)| (*id, addr.clone())).collect();
        configured.extend([own]);
        let moved = configured.into_iter().filter_map(|(id, addr)| {
            let member = newest.members.get(&id).filter(|member| **member != addr)?;
            Some(Obstacle {
                kind: ObstacleKind::OtherAddress,
                text: format!(
                    "node {id} is configured with {addr}, but the membership has {member}. Run rs-registry \
                     cluster set-address {id}={addr}, or revert its peer_addr"
                ),
            })
        });
        let disagreeing = self.reports().flat_map(|(reporter, report)| {
            let members = report.members.iter().filter_map(move |(id, addr)| {
                let other = newest.members.get(id).filter(|other| *other != addr)?;
                Some((reporter, *id, addr, other))
            });
            members.map(|(reporter, id, addr, other)| Obstacle {
                kind: ObstacleKind::OtherAddress,
                text: format!(
                    "node {reporter} has node {id} at {addr}, but other nodes have {other}: it missed a \
                     membership change. Route both addresses to node {id} until a leader is elected"
                ),
            })
        });
        moved.chain(disagreeing).collect()
    }

    /// Set if the peers have a leader that this node does not hear from.
    fn one_way(&self) -> Option<Obstacle> {
        let (_, leader) = self
            .reports()
            .filter_map(|(id, report)| Some((id, report.leader_id?)))
            .find(|(_, leader)| *leader != self.node_id)?;
        let text = format!(
            "node {leader} is the leader, but node {} receives no heartbeats from it. Check that node \
             {leader} can connect to {}",
            self.node_id, self.peer_addr
        );
        Some(Obstacle { kind: ObstacleKind::Unheard, text })
    }

    fn cut_between_peers(&self) -> Vec<Obstacle> {
        let reached = self.reached_voters();
        let others = self.reports().filter(|(id, _)| *id != self.node_id && reached.contains(id));
        let cut = others.flat_map(|(id, report)| {
            let missing =
                reached.iter().filter(move |other| **other != id && !report.reached.contains(other));
            missing.map(move |other| Obstacle {
                kind: ObstacleKind::CutOff,
                text: format!(
                    "node {id} cannot reach node {other}. Check that it can connect to {}",
                    report.members.get(other).map_or("its peer address", String::as_str)
                ),
            })
        });
        cut.collect()
    }

    fn election(&self) -> Obstacle {
        let furthest = self.furthest().map(|furthest| format!("; {furthest}"));
        let text = format!(
            "{} of {} voters are reachable, but there is no leader yet: election in progress{}",
            self.reached_voters().len(),
            self.voters().len(),
            furthest.unwrap_or_default()
        );
        Obstacle { kind: ObstacleKind::Election, text }
    }
}

fn ids<'a>(ids: impl IntoIterator<Item = &'a NodeId>) -> String {
    let ids: Vec<String> = ids.into_iter().map(NodeId::to_string).collect();
    format!("node{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}

#[cfg(test)]
mod tests;
