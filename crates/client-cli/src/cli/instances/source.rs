//! Chooses the node that a command reads from, and warns on stderr if its data may be stale.
//!
//! This never fails: without any node's status, the read itself reports what is wrong.

use hyper::StatusCode;
use rs_registry_api::cluster::ClusterStatus;

use super::format_duration;
use crate::cli::admin_client::{AdminClient, parse};
use crate::cli::{plain, print_to_stderr};

pub(crate) struct ReadSource {
    /// Tries the chosen node first.
    pub client: AdminClient,
    /// The position of that node among the URLs.
    pub index: usize,
    status: Option<ClusterStatus>,
}

impl ReadSource {
    /// The first node that is ready, or else the one with the newest data.
    pub(crate) async fn ready_node(client: &AdminClient) -> Self {
        let source = Self::select(client, is_ready).await;
        source.warn_if_stale();
        source
    }

    /// The leader, even if it is not among the URLs. If it is unreachable, the node with the newest data.
    pub(super) async fn leader(client: &AdminClient) -> Self {
        let listed = Self::select(client, ClusterStatus::is_leader).await;
        let source = listed.unlisted_leader().await.unwrap_or(listed);
        source.warn_if_stale();
        if let Some(status) = &source.status
            && is_ready(status)
            && !status.is_leader()
        {
            print_to_stderr(&format!(
                "note: cannot reach the leader, so removal times and probe results are those of node {}",
                status.node_id
            ));
        }
        source
    }

    pub(super) fn is_quorum_lost(&self) -> bool {
        self.status.as_ref().is_some_and(is_quorum_lost)
    }

    /// Queries the URLs in order, until a node is `preferred`.
    async fn select(client: &AdminClient, preferred: fn(&ClusterStatus) -> bool) -> Self {
        let mut best: Option<(usize, ClusterStatus)> = None;
        for (index, url) in client.nodes().iter().enumerate() {
            let Ok(response) = client.cluster_status(url).await else { continue };
            // The read does not fail over in this case either.
            if matches!(response.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
                break;
            }
            let Ok(status) = response.into_body().and_then(|body| parse::<ClusterStatus>(&body)) else {
                continue;
            };
            if preferred(&status) {
                best = Some((index, status));
                break;
            }
            if best.as_ref().is_none_or(|(_, other)| freshness(&status) > freshness(other)) {
                best = Some((index, status));
            }
        }
        let (index, status) = best.unzip();
        let index = index.unwrap_or(0);
        Self { client: client.starting_at(index), index, status }
    }

    async fn unlisted_leader(&self) -> Option<Self> {
        let follower = self.status.as_ref().filter(|status| !status.is_leader())?;
        let http_addr = follower.nodes.get(&follower.leader_id?)?.http_addr.as_ref()?;
        let source = Self::select(&self.client.for_node(http_addr), ClusterStatus::is_leader).await;
        // Seen from outside a proxy, the address may belong to another cluster.
        let status = source.status.as_ref()?;
        let is_leader = status.is_leader() && status.cluster_id == follower.cluster_id;
        is_leader.then_some(source)
    }

    fn warn_if_stale(&self) {
        if let Some(reason) = self.status.as_ref().and_then(stale_reason) {
            print_to_stderr(&format!(
                "warning: the data may be stale: {reason}; run `rs-registry cluster status`"
            ));
        }
    }
}

fn is_ready(status: &ClusterStatus) -> bool {
    status.leader_id.is_some() && status.not_ready.is_none()
}

fn is_quorum_lost(status: &ClusterStatus) -> bool {
    status.leader_id.is_none() && status.blockers.iter().any(|blocker| blocker.code == "no_quorum")
}

fn freshness(status: &ClusterStatus) -> (bool, u64) {
    (is_ready(status), status.applied_index)
}

fn stale_reason(status: &ClusterStatus) -> Option<String> {
    let node_id = status.node_id;
    if status.leader_id.is_some() {
        let reason = status.not_ready.as_deref()?;
        return Some(format!("node {node_id} is not ready ({})", plain(reason)));
    }
    let missing = if is_quorum_lost(status) { "quorum" } else { "leader" };
    // A restarted node counts from its start.
    let duration = format_duration(status.last_contact_ms.cast_signed());
    Some(format!("node {node_id} has had no {missing} for at least {duration}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_ready_node_is_not_stale() {
        for (body, expected) in [
            (json!({"leader_id": 2}), None),
            (json!({"leader_id": 2, "not_ready": "catching up"}), Some("node 1 is not ready (catching up)")),
            (json!({"obstacles": [{"code": "election"}]}), Some("node 1 has had no leader for at least 7 s")),
            (
                json!({"obstacles": [{"code": "no_quorum"}]}),
                Some("node 1 has had no quorum for at least 7 s"),
            ),
        ] {
            let parsed: ClusterStatus = parse(&body).unwrap();
            let status = ClusterStatus { node_id: 1, last_contact_ms: 7000, ..parsed };
            assert_eq!(stale_reason(&status).as_deref(), expected);
            assert_eq!(is_ready(&status), expected.is_none());
        }
    }
}
