//! Collects the status of a cluster. Queries all nodes in `--urls` concurrently, then each remaining member,
//! either directly or through the nodes that can reach it.

use std::collections::BTreeMap;

use anyhow::Context;
use serde_json::{Value, json};

use super::status::ClusterStatus;
use crate::cli::admin_client::{AdminAnswer, AdminClient};
use crate::cli::no_quorum::MEMBERS_ASKED;
use crate::raft::{NodeId, NodeReport};

pub struct Look {
    /// The status from the leader, or else from the most up-to-date node.
    pub status: ClusterStatus,
    pub raw: Value,
    /// The response or error for each URL, labeled HOST:PORT.
    pub urls: Vec<(String, Result<ClusterStatus, String>)>,
    /// Each member's own report, or why it is unreachable. Members reachable only from a leader on an older
    /// version are omitted.
    pub members: BTreeMap<NodeId, Result<NodeReport, String>>,
}

type Answer = (ClusterStatus, Value);

impl Look {
    /// Fails if no URL returns a valid cluster status.
    pub async fn at(client: &AdminClient) -> anyhow::Result<Self> {
        let mut urls = Vec::new();
        let mut answers: Vec<Answer> = Vec::new();
        let mut last = None;
        for (authority, answer) in client.ask_each(MEMBERS_ASKED).await {
            match answer.and_then(read) {
                Ok((status, raw)) => {
                    urls.push((authority, Ok(status.clone())));
                    answers.push((status, raw));
                }
                Err(error) => {
                    urls.push((authority, Err(format!("{error:#}"))));
                    last = Some(error);
                }
            }
        }
        if answers.is_empty() {
            return Err(last.context("no URL specified")?);
        }
        answers.extend(leader_elsewhere(client, &answers).await);
        let mut members = members(answers.iter().map(|(status, _)| status));
        let best = answers
            .into_iter()
            .max_by_key(|(status, _)| (status.leads(), status.leader_id.is_some(), status.term));
        let (status, raw) = best.context("no URL specified")?;
        for (id, node) in &status.nodes {
            if let (false, Some(http_addr)) = (members.contains_key(id), &node.http_addr) {
                // The address may be unreachable from here, or belong to a different node.
                if let Some((member, _)) =
                    one(client, http_addr).await.filter(|(member, _)| member.node_id == *id)
                {
                    members.insert(*id, Ok(member.standing()));
                }
            }
        }
        Ok(Self { status, raw, urls, members })
    }

    /// Builds a survey from a single node's status.
    #[cfg(test)]
    pub fn of(status: ClusterStatus) -> Self {
        let members = members([&status].into_iter());
        Self { status, raw: Value::Null, urls: Vec::new(), members }
    }

    /// The commit index that the leader reports.
    pub fn committed_index(&self) -> Option<u64> {
        let leader = self.members.get(&self.status.leader_id?)?.as_ref().ok()?;
        (leader.leader_id == self.status.leader_id).then_some(leader.committed_index)
    }

    /// The raw form of `status`, with a summary of each URL's response under `urls`.
    pub fn json(&self) -> Value {
        let urls = self.urls.iter().map(|(authority, answer)| match answer {
            Ok(status) => json!({
                "url": authority,
                "node_id": status.node_id,
                "leader_id": status.leader_id,
                "term": status.term,
                "last_log_index": status.last_log_index,
                "not_ready": status.not_ready,
                "obstacles": status.obstacles,
            }),
            Err(error) => json!({"url": authority, "error": error}),
        });
        let mut raw = self.raw.clone();
        raw["urls"] = urls.collect();
        raw
    }
}

/// Queries the leader at its advertised address if it is not among the URLs.
async fn leader_elsewhere(client: &AdminClient, answers: &[Answer]) -> Option<Answer> {
    if answers.iter().any(|(status, _)| status.leads()) {
        return None;
    }
    let knowing = answers.iter().filter(|(status, _)| status.leader_id.is_some());
    let (status, _) = knowing.max_by_key(|(status, _)| status.term)?;
    let http_addr = status.nodes.get(&status.leader_id?)?.http_addr.as_ref()?;
    one(client, http_addr).await
}

async fn one(client: &AdminClient, http_addr: &str) -> Option<Answer> {
    let (_, answer) = client.at(http_addr).ask_each(MEMBERS_ASKED).await.pop()?;
    answer.and_then(read).ok()
}

fn read(answer: AdminAnswer) -> anyhow::Result<Answer> {
    let raw = answer.good()?;
    let status = serde_json::from_value(raw.clone())
        .context("unexpected response; check that the URL points to an rs-registry node")?;
    Ok((status, raw))
}

/// Each member's report, preferring a direct response over one relayed by another node.
fn members<'a>(
    answers: impl Iterator<Item = &'a ClusterStatus> + Clone,
) -> BTreeMap<NodeId, Result<NodeReport, String>> {
    let mut members: BTreeMap<_, _> =
        answers.clone().map(|status| (status.node_id, Ok(status.standing()))).collect();
    for status in answers.filter(|status| status.members_asked) {
        for (id, node) in &status.nodes {
            let answer = match (&node.standing, &node.unreached) {
                (Some(standing), _) => Ok(standing.clone()),
                (None, Some(reason)) => {
                    Err(format!("has not responded to node {}: {reason}", status.node_id))
                }
                (None, None) => continue,
            };
            let known = members.entry(*id).or_insert_with(|| answer.clone());
            if known.is_err() && answer.is_ok() {
                *known = answer;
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
    fn a_member_that_anybody_reaches_is_there() {
        let (reached, unreached) = (
            json!({"peer_addr": "h:1", "standing": {"last_log_index": 7}}),
            json!({"peer_addr": "h:1", "unreached": "refused"}),
        );
        let one = status(1, json!({"1": {"peer_addr": "h:1"}, "2": unreached, "3": unreached}));
        let two = status(2, json!({"1": unreached, "2": {"peer_addr": "h:1"}, "3": reached}));
        let found = members([&one, &two].into_iter());
        assert_eq!(found[&3].as_ref().map(|standing| standing.last_log_index), Ok(7));
        assert_eq!(
            found[&1].as_ref().map(|standing| standing.last_log_index),
            Ok(9),
            "the direct response takes precedence"
        );
        let found = members([&one].into_iter());
        assert_eq!(found[&3], Err("has not responded to node 1: refused".to_owned()));
    }
}
