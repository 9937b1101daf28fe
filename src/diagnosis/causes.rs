//! Diagnoses why there is no leader or why this node is not ready, from local state and the peers' reports.
//! Each readiness blocker includes a remedy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::peers::{NodeReport, PeerPollResult, Peers};
use crate::raft::{BlockerKind, Consensus, NodeId, ReadinessBlocker};

/// Time without a leader before blockers are logged. Longer than a normal election.
const LEADERLESS_GRACE_PERIOD: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The input to the diagnosis.
#[derive(Debug, Clone)]
struct DiagnosisInput {
    node_id: NodeId,
    /// This node's configured peer address.
    peer_addr: String,
    local_report: NodeReport,
    /// The local failure that keeps this node out of the cluster, if any.
    failure: Option<String>,
    /// Each peer's address and latest poll result.
    peers: BTreeMap<NodeId, (String, PeerPollResult)>,
    /// The configured peer address of each node that polls this one.
    caller_addresses: BTreeMap<NodeId, String>,
}

/// A difference in configuration that keeps this node from communicating with a running peer.
#[derive(Debug, Clone, Copy)]
enum ConfigMismatch {
    Cluster,
    PeerTls,
}

impl ConfigMismatch {
    fn of(result: &PeerPollResult) -> Option<Self> {
        match result {
            PeerPollResult::OtherCluster(_) => Some(Self::Cluster),
            PeerPollResult::HandshakeFailed(_) => Some(Self::PeerTls),
            // With another node ID, the address is wrong instead, and the expected node may be lost.
            _ => None,
        }
    }

    fn cause(self) -> &'static str {
        match self {
            Self::Cluster => "the cluster name or ID differs",
            Self::PeerTls => "the peer TLS handshake fails, or the peer closes the connection",
        }
    }

    fn remedy(self, local_id: NodeId) -> String {
        match self {
            Self::Cluster => format!(
                "Check cluster_name and data_dir on node {local_id}, and what that address resolves to"
            ),
            Self::PeerTls => {
                "Check peer_tls_cert_file, peer_tls_key_file and peer_tls_ca_file on both nodes".to_owned()
            }
        }
    }
}

/// Returns the reasons why this node is not ready or there is no leader. Empty if the node is healthy.
pub(crate) fn readiness_blockers(consensus: &Consensus, peers: &Peers) -> Vec<ReadinessBlocker> {
    let disk_stall = if consensus.knows_leader() { None } else { consensus.disk_stall() };
    let input = DiagnosisInput {
        node_id: consensus.node_id(),
        peer_addr: peers.local_addr().to_owned(),
        local_report: consensus.report(peers),
        failure: consensus
            .failure()
            .or_else(|| consensus.unsupported_format().map(ToString::to_string))
            .or(disk_stall),
        peers: peers.poll_results(),
        caller_addresses: peers.caller_addresses(),
    };
    let mut all = consensus.blockers().list();
    let mut diagnosed = diagnose(&input);
    for registered in &all {
        let superseded = match registered.kind {
            // Do not suggest a manual add: it would prevent nodes with lower IDs from joining.
            BlockerKind::CannotJoin => BlockerKind::NotMember,
            BlockerKind::CannotBootstrap => BlockerKind::Election,
            _ => continue,
        };
        diagnosed.retain(|blocker| blocker.kind != superseded);
    }
    all.extend(diagnosed);
    all
}

/// Logs each blocker once, and again only if it cleared while there was a leader. Runs until dropped.
pub(crate) async fn log_readiness_blockers(consensus: &Consensus, peers: &Peers) {
    let mut logged = BTreeSet::new();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let has_leader = consensus.knows_leader();
        if !has_leader && consensus.last_contact() < LEADERLESS_GRACE_PERIOD {
            continue;
        }
        // Blockers registered by other components are logged when they are set.
        let registered = consensus.blockers().list();
        let diagnosed =
            readiness_blockers(consensus, peers).into_iter().filter(|blocker| !registered.contains(blocker));
        let diagnosed: Vec<ReadinessBlocker> = diagnosed.collect();
        if has_leader {
            logged.retain(|text| diagnosed.iter().any(|blocker| blocker.text == *text));
        }
        for ReadinessBlocker { kind, text } in diagnosed {
            if logged.insert(text.clone()) {
                let prefix = if has_leader { "" } else { "no leader: " };
                tracing::warn!(obstacle = kind.as_str(), "{prefix}{text}");
            }
        }
    }
}

fn diagnose(input: &DiagnosisInput) -> Vec<ReadinessBlocker> {
    let mut diagnosed: Vec<ReadinessBlocker> = input.duplicate_ids().collect();
    if let Some(reason) = &input.failure {
        let text = format!("node {} is not participating in the cluster: {reason}", input.node_id);
        diagnosed.push(ReadinessBlocker { kind: BlockerKind::Stopped, text });
        return diagnosed;
    }
    if let Some(leader) = input.local_report.leader_id {
        diagnosed.extend(input.unreachable_leader(leader));
        return diagnosed;
    }
    if let Some(not_member) = input.not_member() {
        diagnosed.push(not_member);
        return diagnosed;
    }
    diagnosed.extend(input.quorum_lost_its_data().or_else(|| input.no_quorum()));
    diagnosed.extend(input.unreachable_voters());
    diagnosed.extend(input.address_mismatches());
    let has_moved = diagnosed.iter().any(|blocker| blocker.kind == BlockerKind::AddressMismatch);
    if input.has_quorum() && !has_moved {
        let partitions: Vec<ReadinessBlocker> =
            input.one_way_partition().into_iter().chain(input.partitions_between_peers()).collect();
        let is_explained = !partitions.is_empty() || !diagnosed.is_empty();
        diagnosed.extend(partitions);
        diagnosed.extend((!is_explained).then(|| input.election_in_progress()));
    }
    diagnosed
}

impl DiagnosisInput {
    /// The reports of this node and of every peer that sent one.
    fn reports(&self) -> impl Iterator<Item = (NodeId, &NodeReport)> {
        let peers = self.peers.iter().filter_map(|(id, (_, result))| Some((*id, result.report()?)));
        [(self.node_id, &self.local_report)].into_iter().chain(peers)
    }

    /// The report with the latest membership, and its sender.
    fn latest_report(&self) -> (NodeId, &NodeReport) {
        let with_members = self.reports().filter(|(_, report)| !report.members.is_empty());
        let latest_report =
            with_members.max_by_key(|(id, report)| (report.membership_index, *id == self.node_id));
        latest_report.unwrap_or((self.node_id, &self.local_report))
    }

    /// The voters of the latest membership, or the configured nodes before bootstrap.
    fn voters(&self) -> BTreeSet<NodeId> {
        let (_, latest_report) = self.latest_report();
        if latest_report.voters.is_empty() {
            self.peers.keys().copied().chain([self.node_id]).collect()
        } else {
            latest_report.voters.clone()
        }
    }

    fn is_reachable(&self, id: NodeId) -> bool {
        id == self.node_id || self.peers.get(&id).is_some_and(|(_, result)| result.is_reachable())
    }

    fn reachable_voters(&self) -> Vec<NodeId> {
        self.voters().into_iter().filter(|id| self.is_reachable(*id)).collect()
    }

    fn has_quorum(&self) -> bool {
        self.reachable_voters().len() > self.voters().len() / 2
    }

    fn duplicate_ids(&self) -> impl Iterator<Item = ReadinessBlocker> + '_ {
        let ids: BTreeSet<NodeId> =
            self.reports().flat_map(|(_, report)| report.duplicate_ids.clone()).collect();
        ids.into_iter().map(|id| ReadinessBlocker {
            kind: BlockerKind::DuplicateId,
            text: format!(
                "duplicate node ID {id}: two processes use it and overwrite each other's votes and \
                 acknowledgments. Stop the one that was started by mistake, and keep both data directories. To add it \
                 as a new node, give it a unique ID and a new data_dir"
            ),
        })
    }

    /// Set if this node is not a member of its peers' cluster.
    fn not_member(&self) -> Option<ReadinessBlocker> {
        let (reporter, latest_report) = self.latest_report();
        let id = self.node_id;
        if latest_report.members.is_empty() || latest_report.members.contains_key(&id) {
            return None;
        }
        let members = ids(latest_report.members.keys());
        let (kind, text) = if self.local_report.members.is_empty() {
            (
                BlockerKind::NotMember,
                format!(
                    "node {id} is not yet a member of the cluster ({members}). Add it: rs-registry cluster \
                     add-learner {id}={} --urls URL, using the URL of a member",
                    self.peer_addr
                ),
            )
        } else {
            (
                BlockerKind::Removed,
                format!(
                    "node {id} was removed from the cluster: node {reporter} lists {members} as members. \
                     Stop node {id}; to add the machine again, start it with --join, a new data_dir \
                     and a new ID"
                ),
            )
        };
        Some(ReadinessBlocker { kind, text })
    }

    fn no_quorum(&self) -> Option<ReadinessBlocker> {
        let (voters, reachable) = (self.voters(), self.reachable_voters());
        if self.has_quorum() {
            return None;
        }
        let missing: Vec<NodeId> = voters.iter().copied().filter(|id| !reachable.contains(id)).collect();
        let shortfall = format!(
            "node {} reaches {} of {} voters, including itself, and needs {}",
            self.node_id,
            reachable.len(),
            voters.len(),
            voters.len() / 2 + 1,
        );
        let mismatches: BTreeMap<NodeId, ConfigMismatch> = missing
            .iter()
            .filter_map(|id| Some((*id, ConfigMismatch::of(&self.peers.get(id)?.1)?)))
            .collect();
        // Recovery discards the other voters, so advise it only if they may really be lost.
        let text = if reachable.len() + mismatches.len() > voters.len() / 2 {
            let causes: BTreeSet<&str> = mismatches.values().map(|mismatch| mismatch.cause()).collect();
            format!(
                "{shortfall}, but a majority is running and may have a quorum without it. It cannot communicate \
                 with {} because {}",
                ids(mismatches.keys()),
                Vec::from_iter(causes).join(", and "),
            )
        } else if self.latest_report().1.members.is_empty() {
            format!(
                "no quorum: {shortfall}. It has not joined a cluster yet, so the others may have a quorum without \
                 it. Start {}, or check initial_cluster and connectivity",
                ids(&missing),
            )
        } else if self.local_report.has_lost_state || self.local_report.members.is_empty() {
            format!("no quorum: {shortfall}. Bring back {}; this node has no usable data", ids(&missing))
        } else {
            let longest_log =
                self.longest_log().map(|longest_log| format!(". Of the reachable nodes, {longest_log}"));
            format!(
                "no quorum: {shortfall}. Bring back {}; only if their data is permanently lost, use rs-registry recover{}",
                ids(&missing),
                longest_log.unwrap_or_default(),
            )
        };
        Some(ReadinessBlocker { kind: BlockerKind::NoQuorum, text })
    }

    /// Set if enough voters have lost their data that none of them can be admitted again, even if all other
    /// voters are running. The text is the same on every node.
    fn quorum_lost_its_data(&self) -> Option<ReadinessBlocker> {
        let has_lost_state =
            |id: &NodeId| self.reports().any(|(reporter, report)| reporter == *id && report.has_lost_state);
        let voters = self.voters();
        let (lost, survivors): (Vec<NodeId>, Vec<NodeId>) = voters.iter().copied().partition(has_lost_state);
        // A single voter is also admitted once all others respond, as in a cluster of two.
        if lost.len() < 2 || survivors.len() > voters.len() / 2 {
            return None;
        }
        let recovery = match survivors[..] {
            [] => "restore a backup with rs-registry restore. To start empty instead, empty every data directory \
                   while all nodes are stopped"
                .to_owned(),
            [id] => format!(
                "run rs-registry recover --data-dir DIR --members {id}={} on node {id}",
                self.latest_report().1.members.get(&id).map_or("HOST:PORT", String::as_str)
            ),
            _ => format!("run rs-registry recover on whichever of {} has the latest log", ids(&survivors)),
        };
        let text = format!(
            "no quorum: {} of {} voters ({}) have an empty or stale data directory and cannot vote, so the \
             cluster cannot recover automatically. If their data still exists, such as on an unmounted volume, \
             restart them with it. Otherwise stop all nodes and {recovery}; see {} in docs/operate/backup.md",
            lost.len(),
            voters.len(),
            ids(&lost),
            if survivors.is_empty() {
                r#""Restore" and "Start empty""#
            } else {
                r#""Permanent quorum loss""#
            },
        );
        Some(ReadinessBlocker { kind: BlockerKind::NoQuorum, text })
    }

    /// Names the voter with the longest log, unless all logs are equally long.
    fn longest_log(&self) -> Option<String> {
        let voters = self.voters();
        let reports: Vec<_> =
            self.reports().filter(|(id, report)| voters.contains(id) && !report.has_lost_state).collect();
        let (id, longest_log) = reports.iter().max_by_key(|(id, report)| (report.last_log_index, *id))?;
        let description = format!("node {id} has the longest log (index {})", longest_log.last_log_index);
        let is_ahead = reports.iter().any(|(_, report)| report.last_log_index < longest_log.last_log_index);
        is_ahead.then_some(description)
    }

    fn unreachable_voters(&self) -> Vec<ReadinessBlocker> {
        let voters = self.voters();
        let peers = self.peers.iter().filter(|(id, _)| voters.contains(id));
        let unreachable_voters = peers.filter_map(|(id, (addr, result))| {
            let (local_id, reason) = (self.node_id, result.failure()?);
            let remedy = ConfigMismatch::of(result).map(|mismatch| mismatch.remedy(local_id));
            Some(if matches!(result, PeerPollResult::Rejected(_) | PeerPollResult::OtherCluster(_)) {
                let remedy = remedy.unwrap_or_else(|| "Check what that address resolves to".to_owned());
                ReadinessBlocker {
                    kind: BlockerKind::WrongNode,
                    text: format!(
                        "a different node responds at {addr}, where node {local_id} expects node {id}: {reason}. \
                         {remedy}"
                    ),
                }
            } else {
                let remedy = remedy.unwrap_or_else(|| format!("Start it, or check connectivity from node {local_id}"));
                ReadinessBlocker {
                    kind: BlockerKind::Unreachable,
                    text: format!("node {id} is unreachable from node {local_id} at {addr} ({reason}). {remedy}"),
                }
            })
        });
        unreachable_voters.collect()
    }

    /// Returns a blocker if this node receives messages from the leader but cannot forward writes to it.
    fn unreachable_leader(&self, leader: NodeId) -> Option<ReadinessBlocker> {
        let (addr, result) = self.peers.get(&leader)?;
        let reason = result.failure()?;
        let id = self.node_id;
        let remedy = ConfigMismatch::of(result).map(|mismatch| mismatch.remedy(id));
        let remedy = remedy.unwrap_or_else(|| format!("Check connectivity from node {id}"));
        let text = format!(
            "node {id} cannot reach the leader, node {leader}, at {addr} ({reason}), so it cannot accept \
             writes. {remedy}"
        );
        Some(ReadinessBlocker { kind: BlockerKind::Partitioned, text })
    }

    /// Finds nodes whose address differs from the one in the membership.
    fn address_mismatches(&self) -> Vec<ReadinessBlocker> {
        let (_, latest_report) = self.latest_report();
        let local = (self.node_id, self.peer_addr.clone());
        let unreachable = self.caller_addresses.iter().filter(|(id, _)| !self.is_reachable(**id));
        let mut configured: BTreeMap<NodeId, String> =
            unreachable.map(|(id, addr)| (*id, addr.clone())).collect();
        configured.extend([local]);
        let moved = configured.into_iter().filter_map(|(id, addr)| {
            let member = latest_report.members.get(&id).filter(|member| **member != addr)?;
            Some(ReadinessBlocker {
                kind: BlockerKind::AddressMismatch,
                text: format!(
                    "node {id} is configured with {addr}, but the membership has {member}. Run rs-registry \
                     cluster set-address {id}={addr}, or revert its peer_addr"
                ),
            })
        });
        let disagreeing = self.reports().flat_map(|(reporter, report)| {
            let members = report.members.iter().filter_map(move |(id, addr)| {
                let other = latest_report.members.get(id).filter(|other| *other != addr)?;
                Some((reporter, *id, addr, other))
            });
            members.map(|(reporter, id, addr, other)| ReadinessBlocker {
                kind: BlockerKind::AddressMismatch,
                text: format!(
                    "node {reporter} has node {id} at {addr}, but other nodes have {other}: it missed a \
                     membership change. Route both addresses to node {id} until a leader is elected"
                ),
            })
        });
        moved.chain(disagreeing).collect()
    }

    /// Returns a blocker if the peers have a leader from which this node receives no messages.
    fn one_way_partition(&self) -> Option<ReadinessBlocker> {
        let (_, leader) = self
            .reports()
            .filter_map(|(id, report)| Some((id, report.leader_id?)))
            .find(|(_, leader)| *leader != self.node_id)?;
        let text = format!(
            "node {leader} is the leader, but node {} receives no heartbeats from it. Check that node \
             {leader} can connect to {}",
            self.node_id, self.peer_addr
        );
        Some(ReadinessBlocker { kind: BlockerKind::NoHeartbeats, text })
    }

    fn partitions_between_peers(&self) -> Vec<ReadinessBlocker> {
        let reachable = self.reachable_voters();
        let others = self.reports().filter(|(id, _)| *id != self.node_id && reachable.contains(id));
        let partitions = others.flat_map(|(id, report)| {
            let missing =
                reachable.iter().filter(move |other| **other != id && !report.reached.contains(other));
            missing.map(move |other| ReadinessBlocker {
                kind: BlockerKind::Partitioned,
                text: format!(
                    "node {id} cannot reach node {other}. Check that it can connect to {}",
                    report.members.get(other).map_or("its peer address", String::as_str)
                ),
            })
        });
        partitions.collect()
    }

    fn election_in_progress(&self) -> ReadinessBlocker {
        let longest_log = self.longest_log().map(|longest_log| format!("; {longest_log}"));
        let text = format!(
            "{} of {} voters are reachable, but there is no leader yet: election in progress{}",
            self.reachable_voters().len(),
            self.voters().len(),
            longest_log.unwrap_or_default()
        );
        ReadinessBlocker { kind: BlockerKind::Election, text }
    }
}

fn ids<'a>(ids: impl IntoIterator<Item = &'a NodeId>) -> String {
    let ids: Vec<String> = ids.into_iter().map(NodeId::to_string).collect();
    format!("node{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}

#[cfg(test)]
mod tests;
