//! Diagnostics for a cluster that has no leader or an unresponsive node.

use std::collections::BTreeMap;

use super::health::state_difference;
use super::look::Look;
use crate::cli::table::{plain, table};
use crate::raft::{NodeId, NodeReport};

/// Returns newline-terminated lines, or an empty string if the cluster is healthy.
pub fn reasons(look: &Look) -> String {
    let has_leader = look.status.leader_id.is_some();
    let mut lines = String::new();
    if look.urls.iter().any(|(_, answer)| answer.is_err()) {
        lines.push('\n');
    }
    for (authority, answer) in &look.urls {
        if let Err(error) = answer {
            lines += &format!("{authority} did not respond as expected: {}\n", plain(error));
        }
    }
    let mut texts: Vec<&str> = Vec::new();
    let answers = look.urls.iter().filter_map(|(_, answer)| answer.as_ref().ok()).chain([&look.status]);
    for reason in answers.flat_map(|status| &status.obstacles) {
        if !texts.contains(&reason.text.as_str()) {
            texts.push(&reason.text);
        }
    }
    let difference = state_difference(look);
    texts.extend(difference.as_deref());
    if !texts.is_empty() {
        lines += if has_leader { "\nWhat is wrong:\n" } else { "\nWhy there is no leader:\n" };
        lines.extend(texts.iter().map(|text| format!("- {}\n", plain(text))));
    }
    if !has_leader || look.members.values().any(Result::is_err) {
        lines += &format!("\nStatus of each node:\n\n{}", own_words(&look.members));
    }
    lines
}

const HEAD: [&str; 6] = ["node", "leader", "term", "last entry", "reaches", "state"];

fn own_words(members: &BTreeMap<NodeId, Result<NodeReport, String>>) -> String {
    let lines = members.iter().map(|(id, answer)| match answer {
        Ok(standing) => {
            let reached: Vec<String> = standing.reached.iter().map(NodeId::to_string).collect();
            [
                id.to_string(),
                standing.leader_id.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
                standing.term.to_string(),
                standing.last_log_index.to_string(),
                if reached.is_empty() { "-".to_owned() } else { reached.join(", ") },
                match (&standing.not_ready, standing.leader_id) {
                    (Some(reason), _) => plain(reason),
                    (None, Some(_)) => "ready".to_owned(),
                    // Older nodes report no reason.
                    (None, None) => "not ready".to_owned(),
                },
            ]
        }
        Err(reason) => {
            let unknown = || "-".to_owned();
            [id.to_string(), unknown(), unknown(), unknown(), unknown(), plain(reason)]
        }
    });
    let lines: Vec<_> = [HEAD.map(str::to_owned)].into_iter().chain(lines).collect();
    table(&lines, "  ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn look(leader_id: Option<NodeId>) -> Look {
        let status = json!({
            "node_id": 1, "leader_id": leader_id, "term": 3, "last_log_index": 90, "voters": [1, 2], "learners": [],
            "instances": 0, "failing": [], "nodes": {"1": {"peer_addr": "h:1"}, "2": {"peer_addr": "h:2"}},
        });
        Look::of(serde_json::from_value(status).unwrap())
    }

    #[test]
    fn a_cluster_that_is_well_has_no_reasons() {
        assert_eq!(reasons(&look(Some(1))), "");
    }

    #[test]
    fn without_a_leader_each_reason_and_each_node_is_shown_once() {
        let mut look = look(None);
        look.status.not_ready = Some("no leader known".to_owned());
        look.members.insert(1, Ok(look.status.standing()));
        let reason = json!({"code": "no_quorum", "text": "there is no quorum"});
        look.status.obstacles = vec![serde_json::from_value(reason).unwrap()];
        look.urls = vec![
            ("h:8761".to_owned(), Ok(look.status.clone())),
            ("h:8762".to_owned(), Err("cannot reach h:8762".to_owned())),
        ];
        look.members.insert(2, Err("has not responded to node 1: refused".to_owned()));
        assert_eq!(
            reasons(&look),
            "\n\
             h:8762 did not respond as expected: cannot reach h:8762\n\
             \n\
             Why there is no leader:\n\
             - there is no quorum\n\
             \n\
             Status of each node:\n\
             \n  \
               node  leader  term  last entry  reaches  state\n  \
               1     none    3     90          -        no leader known\n  \
               2     -       -     -           -        has not responded to node 1: refused\n"
        );
    }
}
