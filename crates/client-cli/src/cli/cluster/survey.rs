//! Collects the status of a cluster. Queries all nodes in `--urls` concurrently, then each remaining member,
//! either directly or through the nodes that can reach it.

use std::collections::BTreeMap;

use anyhow::Context;
use hyper::StatusCode;
use rs_registry_api::NodeId;
use rs_registry_api::cluster::{ClusterStatus, NodeReport};
use serde::Serialize;
use serde_json::{Value, json};

use crate::cli::admin_client::{
    AdminClient, AdminResponse, CLUSTER_WITH_MEMBERS_PATH, UNEXPECTED_RESPONSE, UrlFailures, parse,
};

pub(crate) struct ClusterSurvey {
    /// The status from the leader, or else from the most up-to-date node.
    pub status: ClusterStatus,
    pub raw: Value,
    /// The response or error for each URL, labeled HOST:PORT.
    pub urls: Vec<(String, Result<ClusterStatus, String>)>,
    /// Each member's own report, or why it is unreachable.
    pub members: BTreeMap<NodeId, Result<NodeReport, String>>,
}

type StatusResponse = (ClusterStatus, Value);

impl ClusterSurvey {
    /// Fails if no URL returns a valid cluster status.
    pub(crate) async fn collect(client: &AdminClient) -> anyhow::Result<Self> {
        let mut urls = Vec::new();
        let mut responses: Vec<StatusResponse> = Vec::new();
        let mut failures = UrlFailures::default();
        for (authority, response) in client.get_from_all(CLUSTER_WITH_MEMBERS_PATH).await {
            match response.and_then(parse_status) {
                Ok((status, raw)) => {
                    urls.push((authority, Ok(status.clone())));
                    responses.push((status, raw));
                }
                Err(error) => {
                    urls.push((authority.clone(), Err(format!("{error:#}"))));
                    failures.push(&authority, error);
                }
            }
        }
        if responses.is_empty() {
            return Err(failures.into_error());
        }
        responses.extend(query_unlisted_leader(client, &responses).await);
        let mut members = members(responses.iter().map(|(status, _)| status));
        let best = responses
            .into_iter()
            .max_by_key(|(status, _)| (status.is_leader(), status.leader_id.is_some(), status.term));
        let (status, raw) = best.context("no URL specified")?;
        for (id, node) in &status.nodes {
            if let (false, Some(http_addr)) = (members.contains_key(id), &node.http_addr) {
                // The address may be unreachable from here, or belong to a different node.
                if let Some((member, _)) =
                    query_node(client, http_addr).await.filter(|(member, _)| member.node_id == *id)
                {
                    members.insert(*id, Ok(member.report()));
                }
            }
        }
        Ok(Self { status, raw, urls, members })
    }

    /// Builds a survey from a single node's status.
    #[cfg(test)]
    pub(crate) fn from_status(status: ClusterStatus) -> Self {
        let members = members([&status].into_iter());
        Self { status, raw: Value::Null, urls: Vec::new(), members }
    }

    /// The commit index that the leader reports.
    pub(crate) fn committed_index(&self) -> Option<u64> {
        let leader = self.members.get(&self.status.leader_id?)?.as_ref().ok()?;
        (leader.leader_id == self.status.leader_id).then_some(leader.committed_index)
    }

    /// The raw form of `status`, with a summary of each URL's response under `urls`.
    pub(crate) fn json(&self) -> Value {
        #[derive(Serialize)]
        struct Output<'a> {
            #[serde(flatten)]
            status: &'a Value,
            urls: Vec<Value>,
        }
        let urls = self.urls.iter().map(|(authority, response)| match response {
            Ok(status) => json!({
                "url": authority,
                "node_id": status.node_id,
                "leader_id": status.leader_id,
                "term": status.term,
                "last_log_index": status.last_log_index,
                "not_ready": status.not_ready,
                "obstacles": status.blockers,
            }),
            Err(error) => json!({"url": authority, "error": error}),
        });
        json!(Output { status: &self.raw, urls: urls.collect() })
    }
}

/// Queries the leader at its advertised address if it is not among the URLs.
async fn query_unlisted_leader(client: &AdminClient, responses: &[StatusResponse]) -> Option<StatusResponse> {
    if responses.iter().any(|(status, _)| status.is_leader()) {
        return None;
    }
    let with_leader = responses.iter().filter(|(status, _)| status.leader_id.is_some());
    let (status, _) = with_leader.max_by_key(|(status, _)| status.term)?;
    let http_addr = status.nodes.get(&status.leader_id?)?.http_addr.as_ref()?;
    query_node(client, http_addr).await
}

async fn query_node(client: &AdminClient, http_addr: &str) -> Option<StatusResponse> {
    let (_, response) = client.for_node(http_addr).get_from_all(CLUSTER_WITH_MEMBERS_PATH).await.pop()?;
    response.and_then(parse_status).ok()
}

fn parse_status(response: AdminResponse) -> anyhow::Result<StatusResponse> {
    anyhow::ensure!(
        response.status != StatusCode::NOT_FOUND,
        "/api/cluster returned 404; check that the URL points to an rs-registry node. For a Eureka server, list its \
         instances with `rs-registry get`, or check them with `rs-registry import --dry-run --from URL`"
    );
    let raw = response.into_body()?;
    let status: ClusterStatus = parse(&raw)?;
    anyhow::ensure!(status.is_from_node(), UNEXPECTED_RESPONSE);
    Ok((status, raw))
}

/// Each member's report, preferring a direct response over one relayed by another node.
fn members<'a>(
    responses: impl Iterator<Item = &'a ClusterStatus> + Clone,
) -> BTreeMap<NodeId, Result<NodeReport, String>> {
    let mut members: BTreeMap<_, _> =
        responses.clone().map(|status| (status.node_id, Ok(status.report()))).collect();
    for status in responses.filter(|status| status.members_asked == Some(true)) {
        for (id, node) in &status.nodes {
            let response = match (&node.report, &node.unreached) {
                (Some(Some(report)), _) => Ok(report.clone()),
                (_, Some(Some(reason))) => {
                    Err(format!("has not responded to node {}: {reason}", status.node_id))
                }
                _ => continue,
            };
            let entry = members.entry(*id).or_insert_with(|| response.clone());
            if entry.is_err() && response.is_ok() {
                *entry = response;
            }
        }
    }
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(node_id: NodeId, nodes: Value) -> ClusterStatus {
        let status = json!({
            "node_id": node_id, "leader_id": null, "term": 3, "last_log_index": 9, "voters": [1, 2, 3], "learners": [],
            "instances": 0, "failing": [], "nodes": nodes, "members_asked": true,
        });
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn member_is_reported_if_any_node_reaches_it() {
        let (reached, unreached) = (
            json!({"peer_addr": "h:1", "standing": {"last_log_index": 7}}),
            json!({"peer_addr": "h:1", "unreached": "refused"}),
        );
        let first = status(1, json!({"1": {"peer_addr": "h:1"}, "2": unreached, "3": unreached}));
        let second = status(2, json!({"1": unreached, "2": {"peer_addr": "h:1"}, "3": reached}));
        let reports = members([&first, &second].into_iter());
        assert_eq!(reports[&3].as_ref().map(|report| report.last_log_index), Ok(7));
        assert_eq!(
            reports[&1].as_ref().map(|report| report.last_log_index),
            Ok(9),
            "the direct response takes precedence"
        );
        let reports = members([&first].into_iter());
        assert_eq!(reports[&3], Err("has not responded to node 1: refused".to_owned()));
    }
}
