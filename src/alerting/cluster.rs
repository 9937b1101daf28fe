//! Alerts about the registry's own nodes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rs_registry_core::registry::Severity;
use rs_registry_support::metrics::{Warning, WarningKind};

use super::alert::{Alert, AlertKind, abbreviated_list, key, list_up_to};
use crate::raft::NodeId;

/// A peer is reported as unreachable after this long without a response.
const UNREACHABLE_AFTER_MS: i64 = 2000;
/// Startup grace period: a node that has been unready for less than this may still be starting.
const NOT_READY_AFTER_MS: i64 = 15_000;
/// For this long after a leader change, a peer's latest report may be from the election.
const ELECTION_REPORT_AGE_MS: i64 = 3000;
const LEADER_CHANGE_WINDOW_MS: i64 = 600_000;
const MAX_LEADER_CHANGES: usize = 3;
const MAX_LISTED_NODES: usize = 6;
pub(crate) const NODE_LABEL: &str = "node";

/// The cluster as this node sees it.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterSnapshot {
    pub node_id: NodeId,
    pub voters: BTreeSet<NodeId>,
    /// Includes this node.
    pub nodes: BTreeMap<NodeId, NodeSnapshot>,
    /// The nodes whose state diverges from this node's, with the log index of the divergence.
    pub diverged: BTreeMap<NodeId, u64>,
    /// The diagnosis and repair advice that `cluster status` prints.
    pub advice: Vec<String>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct NodeSnapshot {
    pub is_unreachable: bool,
    pub version: Option<String>,
    pub http_addr: Option<String>,
    pub peer_addr: Option<String>,
    /// The current leader as seen by this node; `None` if it has no contact with one.
    pub leader: Option<NodeId>,
    pub not_ready: Option<String>,
    pub warnings: Vec<Warning>,
}

impl ClusterSnapshot {
    fn leader(&self) -> Option<NodeId> {
        self.nodes.get(&self.node_id)?.leader
    }

    pub(crate) fn unreachable(&self) -> BTreeSet<NodeId> {
        self.nodes.iter().filter(|(_, node)| node.is_unreachable).map(|(id, _)| *id).collect()
    }

    fn advice_or(&self, default: &str) -> String {
        if self.advice.is_empty() {
            return default.to_owned();
        }
        // The advice quotes other nodes, and a backtick in a next step must delimit a command.
        self.advice.iter().map(|advice| sentence(advice)).collect::<Vec<_>>().join(" ").replace('`', "'")
    }

    /// Such as "node 3 (node3:9761)".
    fn describe_node(&self, id: NodeId) -> String {
        match self.nodes.get(&id).and_then(|node| node.peer_addr.as_ref()) {
            Some(addr) => format!("node {id} ({addr})"),
            None => format!("node {id}"),
        }
    }
}

/// Tracks state across snapshots: the duration of each condition and the frequency of leader changes.
#[derive(Debug, Default)]
pub(crate) struct ClusterHealthTracker {
    last_known_leader: Option<NodeId>,
    leader_changes_ms: VecDeque<i64>,
    /// The nodes that have been unreachable for long enough to report.
    pub(super) unreachable: BTreeSet<NodeId>,
    first_seen_ms: BTreeMap<String, i64>,
}

impl ClusterHealthTracker {
    /// Returns the current alerts.
    pub(crate) fn observe(&mut self, cluster: &ClusterSnapshot, now_ms: i64) -> Vec<Alert> {
        self.track_leader(cluster.leader(), now_ms);
        let mut alerts = Vec::new();
        for (id, node) in &cluster.nodes {
            let mut found = node_alerts(cluster, *id, node);
            if *id != cluster.node_id && self.may_predate_leader(node, now_ms) {
                found.retain(|alert| alert.kind != AlertKind::NodeNotReady);
            }
            alerts.extend(found);
        }
        alerts.extend(diverged(cluster).chain(version_skew(cluster)).chain(self.leader_flapping(cluster)));
        let first_seen = |key: String| {
            let since_ms = self.first_seen_ms.get(&key).copied().unwrap_or(now_ms);
            (key, since_ms)
        };
        // Track how long nodes are unreachable even while the quorum loss alert replaces their alerts.
        let unreachable_key = |id: &NodeId| format!("unreachable {id}");
        let keys = alerts
            .iter()
            .map(|alert| alert.key.clone())
            .chain(cluster.unreachable().iter().map(unreachable_key).collect::<Vec<_>>());
        self.first_seen_ms = keys.map(first_seen).collect();
        let has_lasted =
            |key: &str, ms| self.first_seen_ms.get(key).is_some_and(|since_ms| now_ms - since_ms >= ms);
        alerts.retain_mut(|alert| {
            alert.observed_since_ms = alert.observed_since_ms.min(self.first_seen_ms[&alert.key]);
            if alert.kind == AlertKind::NodeNotReady
                && alert.severity == Severity::Warning
                && !has_lasted(&alert.key, NOT_READY_AFTER_MS)
            {
                alert.severity = Severity::Info;
            }
            alert.kind != AlertKind::NodeUnreachable || has_lasted(&alert.key, UNREACHABLE_AFTER_MS)
        });
        let mut unreachable = cluster.unreachable();
        unreachable.retain(|id| has_lasted(&unreachable_key(id), UNREACHABLE_AFTER_MS));
        self.unreachable = unreachable;
        alerts
    }

    /// Whether a working peer may have reported that it has no leader only because it was polled during the election.
    fn may_predate_leader(&self, peer: &NodeSnapshot, now_ms: i64) -> bool {
        let Some(changed_ms) = self.leader_changes_ms.back() else { return false };
        !peer.is_unreachable && peer.leader.is_none() && now_ms - changed_ms < ELECTION_REPORT_AGE_MS
    }

    fn track_leader(&mut self, leader: Option<NodeId>, now_ms: i64) {
        if leader.is_some() && leader != self.last_known_leader {
            self.leader_changes_ms.extend(self.last_known_leader.map(|_| now_ms));
            self.last_known_leader = leader;
        }
        self.leader_changes_ms.retain(|at_ms| now_ms - at_ms < LEADER_CHANGE_WINDOW_MS);
    }

    fn leader_flapping(&self, cluster: &ClusterSnapshot) -> Option<Alert> {
        let changes = self.leader_changes_ms.len();
        let alert =
            Alert::new(AlertKind::LeaderFlapping, Severity::Warning, "Cluster", "keeps changing its leader")
                .keyed("elections");
        let description =
            format!("The leader changed {changes} times in 10 minutes. Writes stall during each election.");
        let alert = alert
            .explain(description, "Check for slow disks, CPU throttling and packet loss between the nodes.");
        // A rolling restart can move the leadership once per voter.
        (changes > MAX_LEADER_CHANGES.max(cluster.voters.len()))
            .then(|| alert.since(self.leader_changes_ms.front().copied()))
    }
}

fn node_alert(kind: AlertKind, severity: Severity, id: NodeId, predicate: &str) -> Alert {
    Alert::new(kind, severity, format!("Node {id}"), predicate).label(NODE_LABEL, id)
}

fn node_alerts(cluster: &ClusterSnapshot, id: NodeId, node: &NodeSnapshot) -> Vec<Alert> {
    let is_this_node = id == cluster.node_id;
    let readiness =
        if is_this_node { own_readiness(cluster, node) } else { peer_readiness(cluster, id, node) };
    let is_reported =
        |warning: &&Warning| node.not_ready.as_ref().is_some_and(|reason| reason.contains(&warning.text));
    let warnings =
        node.warnings.iter().filter(|it| !is_reported(it)).map(|it| warning_alert(id, it, is_this_node));
    readiness.into_iter().chain(warnings).collect()
}

pub(super) fn quorum_lost(cluster: &ClusterSnapshot) -> Alert {
    let id = cluster.node_id;
    let unreachable = cluster.unreachable();
    let cause = if unreachable.is_empty() {
        format!("Node {id} knows no leader; an election may be in progress.")
    } else {
        let nodes = unreachable.iter().map(|other| cluster.describe_node(*other));
        format!("Node {id} cannot reach {}.", list_up_to(MAX_LISTED_NODES, nodes))
    };
    let mut description = format!("{cause} Reads continue, and no lease expires.");
    if cluster.voters.intersection(&unreachable).count() > cluster.voters.len() / 2 {
        description.push_str(" If those nodes are running, they may have a quorum without it.");
    }
    let advice = cluster.advice_or("Bring back a majority of the voters.");
    let alert = Alert::new(AlertKind::QuorumLost, Severity::Critical, "Cluster", "").keyed("no_quorum");
    let alert =
        alert.explain(description, format!("{advice} For details, run `rs-registry cluster status`."));
    Alert { summary: "Quorum lost: registry is read-only".to_owned(), ..alert }
}

fn own_readiness(cluster: &ClusterSnapshot, node: &NodeSnapshot) -> Option<Alert> {
    let leader_of_others = cluster.nodes.values().filter(|it| !it.is_unreachable).find_map(|it| it.leader);
    let Some(leader) = leader_of_others else { return Some(quorum_lost(cluster)) };
    let reason = node.not_ready.as_ref()?;
    let address =
        cluster.nodes.get(&leader).and_then(|it| it.http_addr.as_ref()).map(|addr| format!(" ({addr})"));
    // During an election, the other nodes may still name this node as their leader.
    let leader_hint = if leader == cluster.node_id {
        String::new()
    } else {
        format!("; node {leader}{} is the leader", address.unwrap_or_default())
    };
    let description = format!("{} Data from this node may be stale{leader_hint}.", sentence(reason));
    let alert = node_alert(AlertKind::NodeNotReady, Severity::Critical, cluster.node_id, "is not ready")
        .keyed("not_ready");
    Some(alert.explain(description, cluster.advice_or("Check this node's log.")))
}

/// Without a leader, this node's own alert covers its peers.
fn peer_readiness(cluster: &ClusterSnapshot, id: NodeId, node: &NodeSnapshot) -> Option<Alert> {
    cluster.leader()?;
    let reachable_voters = cluster.voters.difference(&cluster.unreachable()).count();
    let tolerance =
        format!("Fault tolerance: {}.", reachable_voters.saturating_sub(cluster.voters.len() / 2 + 1));
    // A node that has stopped participating in Raft still reports why it is not ready.
    if let Some(reason) = &node.not_ready {
        let alert =
            node_alert(AlertKind::NodeNotReady, Severity::Warning, id, "is not ready").keyed("not_ready");
        let description =
            if node.is_unreachable { format!("{} {tolerance}", sentence(reason)) } else { sentence(reason) };
        return Some(alert.explain(description, cluster.advice_or("Check that node's log and /readyz.")));
    }
    if !node.is_unreachable {
        return None;
    }
    let advice = cluster.advice_or(&format!(
        "Restart node {id}. If its data is lost, see \"Rebuild a node that lost its disk\" in docs/operate/membership.md."
    ));
    let alert =
        node_alert(AlertKind::NodeUnreachable, Severity::Warning, id, "is unreachable").keyed("node_lost");
    Some(alert.explain(
        format!("The cluster still has a quorum without {}. {tolerance}", cluster.describe_node(id)),
        format!("{advice} To list the leases that wait for it, run `rs-registry get holds`."),
    ))
}

fn warning_alert(id: NodeId, Warning { kind, subject, text }: &Warning, is_this_node: bool) -> Alert {
    let differs = format!("differs from other nodes in {subject}");
    let drift =
        |severity| (AlertKind::ConfigDrift, severity, differs.as_str(), "Give all nodes the same value.");
    let (alert_kind, severity, predicate, next_step) = match kind {
        WarningKind::RecentDrift => drift(Severity::Info),
        WarningKind::LastingDrift => drift(Severity::Warning),
        WarningKind::Unprotected => (
            AlertKind::ConfigDrift,
            Severity::Critical,
            "does not authenticate clients",
            "Set auth_file on that node, and restart it.",
        ),
        WarningKind::Reload | WarningKind::UnusableCertificate => (
            AlertKind::InvalidFile,
            Severity::Warning,
            "cannot use a file",
            "Correct the file before that node restarts. `rs-registry config check` finds most errors.",
        ),
        WarningKind::Disk => (
            AlertKind::DiskFailure,
            Severity::Critical,
            "cannot write to its disk",
            "Free space in the data directory, or replace the disk.",
        ),
        WarningKind::Certificate => (
            AlertKind::CertificateExpiry,
            Severity::Critical,
            "has an expiring certificate",
            "Renew the certificate.",
        ),
        WarningKind::Webhook => (
            AlertKind::WebhookFailing,
            Severity::Warning,
            "cannot deliver to a webhook",
            "Check the webhook's URL and its receiver.",
        ),
        WarningKind::EurekaPeer => (
            AlertKind::EurekaPeerUnreachable,
            Severity::Warning,
            "cannot replicate to a Eureka peer",
            "Check that server, or remove it from the configuration.",
        ),
        WarningKind::DeniedWrites => (
            AlertKind::WriteDenied,
            Severity::Info,
            "denied writes",
            "Correct the client's credentials, or its permissions in the auth file.",
        ),
        WarningKind::IdentityProvider => (
            AlertKind::IdentityProviderUnreachable,
            Severity::Warning,
            "cannot reach an identity provider",
            "Check the provider, and the issuer's url, ca_file and proxy_url. Until then, sign in with a password. \
             `rs-registry get holds` lists the clients that cannot renew.",
        ),
        WarningKind::History => (
            AlertKind::NodeWarning,
            Severity::Warning,
            "cannot store all of its event history",
            "Check that node's disk. The registry is unaffected, and other nodes have their own history.",
        ),
        WarningKind::Overload => (
            AlertKind::NodeWarning,
            Severity::Warning,
            "is overloaded",
            "Give the nodes more CPU, or make clients fetch less often or fewer applications.",
        ),
        WarningKind::Quota => (
            AlertKind::NodeWarning,
            Severity::Warning,
            "has a nearly full registry",
            "Stop the faulty client and run `rs-registry delete APP --all`, or give the nodes more memory.",
        ),
        WarningKind::MemberList => (
            AlertKind::NodeWarning,
            Severity::Warning,
            "has a stale member list",
            "Update that node's configuration, and restart it.",
        ),
        WarningKind::InitialRegistry => (
            AlertKind::NodeWarning,
            Severity::Warning,
            "skipped a stale initial registry",
            "Clients register with their next heartbeat. If the cluster lost its data, restore a backup to get the \
             overrides back. Then remove initial_registry, and restart that node.",
        ),
        WarningKind::RoundTrip => (
            AlertKind::NodeWarning,
            Severity::Warning,
            "is too far from another node",
            "Raise election_timeout_max_ms on every node, or move the nodes closer together.",
        ),
        WarningKind::Provisional => (
            AlertKind::NodeWarning,
            Severity::Info,
            "serves provisional changes",
            "They end automatically once that node has a quorum. `rs-registry get provisional` lists them.",
        ),
        WarningKind::Other => {
            (AlertKind::NodeWarning, Severity::Warning, "reports a warning", "Check that node's log.")
        }
    };
    // Version 0.3 derived these keys from its own messages, so they must not follow today's wording.
    let message = match (kind, subject.as_str()) {
        (WarningKind::Webhook, _) => &format!("the webhook {subject} does not accept events"),
        (WarningKind::DeniedWrites, _) => "2 writes were refused in the last 10 minutes",
        (WarningKind::Disk, "log") => "the log cannot be written",
        (WarningKind::Disk, "state") => "the state cannot be written",
        (WarningKind::Disk, "snapshot") => "no snapshot can be written",
        (WarningKind::Disk, _) => "no file can be opened",
        _ => text,
    };
    let words = message.split([':', ';']).next().unwrap_or_default();
    let words: String = words.chars().filter(|it| !it.is_ascii_digit()).take(80).collect();
    let legacy_key = match kind {
        WarningKind::EurekaPeer => format!("eureka_server Eureka server {subject}"),
        WarningKind::Disk if is_this_node => format!("disk Node {id} {words}"),
        _ => format!("node_warning Node {id} {words}"),
    };
    // Only the leader sends to webhooks and peers, so those alerts move with the leadership.
    let follows_leader = matches!(kind, WarningKind::Webhook | WarningKind::EurekaPeer);
    let identity = if follows_leader { subject.clone() } else { format!("Node {id} {subject}") };
    let alert = node_alert(alert_kind, severity, id, predicate).explain(sentence(text), next_step);
    let mut alert =
        Alert { key: key(alert_kind.as_str(), identity.trim_end()), legacy_key: Some(legacy_key), ..alert };
    if follows_leader {
        alert.labels = BTreeMap::from([("target", subject.clone())]);
    }
    alert
}

fn diverged(cluster: &ClusterSnapshot) -> impl Iterator<Item = Alert> {
    cluster.diverged.iter().map(|(id, index)| {
        let alert = node_alert(AlertKind::StateDiverged, Severity::Critical, *id, "has diverged")
            .keyed("state_differs");
        let description = format!("Its state differs from node {}'s at log index {index}.", cluster.node_id);
        alert.explain(
            description,
            "Follow \"Nodes have different states\" in docs/operate/troubleshooting.md.",
        )
    })
}

fn version_skew(cluster: &ClusterSnapshot) -> Option<Alert> {
    let versions: BTreeSet<&str> =
        cluster.nodes.values().filter_map(|node| node.version.as_deref()).collect();
    let alert = Alert::new(AlertKind::VersionSkew, Severity::Info, "Cluster", "runs mixed versions")
        .keyed("versions");
    (versions.len() > 1).then(|| {
        alert.explain(
            format!("Versions: {}.", abbreviated_list(versions.iter())),
            "Upgrade the remaining nodes.",
        )
    })
}

fn sentence(text: &str) -> String {
    let mut letters = text.trim_end_matches('.').chars();
    letters.next().map(|first| format!("{}{}.", first.to_uppercase(), letters.as_str())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_not_blamed_for_the_election_that_has_just_ended() {
        let following = |leader| NodeSnapshot { leader: Some(leader), ..NodeSnapshot::default() };
        let electing =
            NodeSnapshot { not_ready: Some("no leader known".to_owned()), ..NodeSnapshot::default() };
        let cluster = |own, peer| ClusterSnapshot {
            node_id: 2,
            nodes: BTreeMap::from([(2, own), (3, peer)]),
            ..ClusterSnapshot::default()
        };
        let mut tracker = ClusterHealthTracker::default();
        assert!(tracker.observe(&cluster(following(3), following(3)), 0).is_empty());

        let after_election = cluster(following(2), electing);
        assert!(tracker.observe(&after_election, 1000).is_empty());
        let alerts = tracker.observe(&after_election, 1000 + ELECTION_REPORT_AGE_MS);
        let summaries: Vec<&str> = alerts.iter().map(|alert| alert.summary.as_str()).collect();
        assert_eq!(summaries, ["Node 3 is not ready"]);
    }

    #[test]
    fn not_ready_alert_separates_advice_and_does_not_name_itself_as_leader() {
        let own = NodeSnapshot { not_ready: Some("no leader known".to_owned()), ..NodeSnapshot::default() };
        let follower = NodeSnapshot { leader: Some(1), ..NodeSnapshot::default() };
        let cluster = ClusterSnapshot {
            node_id: 1,
            nodes: BTreeMap::from([(1, own.clone()), (2, follower)]),
            advice: vec!["node 3 is unreachable".to_owned(), "restart it".to_owned()],
            ..ClusterSnapshot::default()
        };
        let alert = own_readiness(&cluster, &own).unwrap();
        assert_eq!(alert.description, "No leader known. Data from this node may be stale.");
        assert_eq!(alert.next_step, "Node 3 is unreachable. Restart it.");
    }
}
