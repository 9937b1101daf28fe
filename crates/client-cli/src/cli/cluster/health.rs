//! Cluster health evaluation for `cluster wait-healthy`.

use std::collections::BTreeMap;

use rs_registry_api::NodeId;
use rs_registry_api::cluster::{ClusterStatus, NodeReport};

use super::survey::ClusterSurvey;

/// A member within this many entries of the leader counts as caught up. Under load there is always some lag.
const MAX_HEALTHY_LAG: u64 = 1_000;

/// Returns the first problem, if any. `committed` is the log index that every member must have applied.
pub(crate) fn first_problem(survey: &ClusterSurvey, committed: u64) -> Option<String> {
    let Some(leader) = survey.status.leader_id else {
        let reason = survey.status.blockers.first().map(|reason| format!(": {}", reason.text));
        return Some(format!("no leader is known{}", reason.unwrap_or_default()));
    };
    let leader_report = match survey.members.get(&leader) {
        Some(Ok(leader_report)) => leader_report,
        Some(Err(reason)) => return Some(format!("node {leader} is the leader but {reason}")),
        None => return Some(format!("node {leader} is the leader but is unreachable from here")),
    };
    if leader_report.leader_id != Some(leader) {
        return Some(format!("node {leader} is no longer the leader"));
    }
    if let Some(reason) = reported_problem(survey, leader) {
        return Some(reason);
    }
    let first_problem = leader_report.members.keys().find_map(|id| match survey.members.get(id) {
        Some(Ok(member)) => {
            member_problem(member, leader_report, committed).map(|reason| format!("node {id}: {reason}"))
        }
        Some(Err(reason)) => Some(format!("node {id} {reason}")),
        None => Some(format!("node {id} is unreachable from here")),
    });
    first_problem
        .or_else(|| state_divergence(survey))
        .or_else(|| survey.status.is_leader().then(|| problem_seen_by_leader(&survey.status)).flatten())
}

/// Reports an expected node that the leader does not list. The cluster cannot know that a node is about to join.
pub(crate) fn missing_member(survey: &ClusterSurvey, expected: &[NodeId]) -> Option<String> {
    let leader = survey.members.get(&survey.status.leader_id?)?.as_ref().ok()?;
    let missing = expected.iter().find(|id| !leader.members.contains_key(id))?;
    let own_status = survey
        .urls
        .iter()
        .find_map(|(_, status)| status.as_ref().ok().filter(|status| status.node_id == *missing));
    let blocker =
        own_status.and_then(|status| status.blockers.iter().find(|blocker| blocker.code == "cannot_join"));
    Some(
        blocker.map_or_else(|| format!("node {missing} is not a member yet"), |blocker| blocker.text.clone()),
    )
}

/// Reports two members whose state diverges at the same log index. Under load, members are rarely at the same
/// index, so this also uses the checkpoint comparisons that the nodes run themselves.
pub(crate) fn state_divergence(survey: &ClusterSurvey) -> Option<String> {
    let mut hashes = BTreeMap::new();
    let current = survey.members.iter().find_map(|(id, member)| {
        let member = member.as_ref().ok()?;
        let hash = member.state_hash.as_ref()?;
        let (first, first_hash) = *hashes.entry(member.applied_index).or_insert((*id, hash));
        (first_hash != hash).then_some((first, *id, member.applied_index))
    });
    let mut statuses =
        survey.urls.iter().filter_map(|(_, status)| status.as_ref().ok()).chain([&survey.status]);
    let (one, other, index) = current.or_else(|| {
        statuses.find_map(|status| {
            let (other, index) = status.state_differs_at.first_key_value()?;
            Some((status.node_id, *other, *index))
        })
    })?;
    Some(format!(
        "nodes {one} and {other} have different states at log index {index}; see \"Nodes have different states\" in \
         docs/operate/troubleshooting.md"
    ))
}

/// Finds a problem that can occur even with a leader: a duplicate node, or one that cannot reach the leader.
fn reported_problem(survey: &ClusterSurvey, leader: NodeId) -> Option<String> {
    if let Some(duplicate) = survey.status.blockers.iter().find(|reason| reason.code == "runs_twice") {
        return Some(duplicate.text.clone());
    }
    survey.urls.iter().filter_map(|(_, response)| response.as_ref().ok()).find_map(|status| {
        let unreachable_reason = status
            .nodes
            .get(&leader)?
            .unreached
            .clone()
            .flatten()
            .filter(|_| status.members_asked == Some(true))?;
        Some(format!("node {} cannot reach the leader, node {leader}: {unreachable_reason}", status.node_id))
    })
}

/// Describes how a member's own status differs from the leader's.
fn member_problem(member: &NodeReport, leader: &NodeReport, committed: u64) -> Option<String> {
    if let Some(reason) = &member.not_ready {
        return Some(reason.clone());
    }
    if member.leader_id != leader.leader_id {
        return Some("it does not follow the leader yet".to_owned());
    }
    if member.applied_index < committed {
        return Some(format!("it has applied log entry {} of {committed}", member.applied_index));
    }
    let differs = member.members != leader.members || member.voters != leader.voters;
    differs.then(|| "its list of members differs from the leader's".to_owned())
}

/// A problem with the leader itself, or with a member as seen by the leader.
fn problem_seen_by_leader(status: &ClusterStatus) -> Option<String> {
    if let Some(failing) = status.failing.first() {
        return Some(format!("node {}: {failing}", status.node_id));
    }
    status.nodes.iter().find_map(|(id, node)| match (node.answered_ms_ago.flatten(), status.lag(node)) {
        _ if node.answers == Some(true) && status.lag(node).is_some_and(|lag| lag <= MAX_HEALTHY_LAG) => None,
        (None, _) => Some(format!("node {id} has not responded yet")),
        (Some(ago), _) if node.answers != Some(true) => {
            Some(format!("node {id} has not responded for {} s", ago / 1000))
        }
        (_, None) => Some(format!("the lag of node {id} is not known yet")),
        (_, Some(lag)) => Some(format!("node {id} is behind by {lag} log entries")),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::status::text;
    use super::*;

    fn status(change: impl FnOnce(&mut serde_json::Value)) -> ClusterStatus {
        let node = |port: u16| {
            let addr = format!("h:{port}");
            json!({"peer_addr": addr, "http_addr": null, "matched_index": 5000, "answers": true, "answered_ms_ago": 12})
        };
        let mut status = json!({
            "node_id": 1, "role": "leader", "leader_id": 1, "term": 3, "last_log_index": 5100, "instances": 7,
            "voters": [1, 2], "learners": [3], "failing": [], "nodes": {"1": node(1), "2": node(2), "3": node(3)},
        });
        change(&mut status);
        serde_json::from_value(status).unwrap()
    }

    /// A survey in which every member reports what the leader does.
    fn unanimous(status: ClusterStatus) -> ClusterSurvey {
        let mut survey = ClusterSurvey::from_status(status);
        survey.members = survey.status.nodes.keys().map(|id| (*id, Ok(survey.status.report()))).collect();
        survey
    }

    #[test]
    fn member_without_a_report_is_not_healthy() {
        let mut survey = unanimous(status(|_| ()));
        survey.members.remove(&3);
        assert_eq!(first_problem(&survey, 0).unwrap(), "node 3 is unreachable from here");
        survey.status.leader_id = Some(3);
        assert_eq!(first_problem(&survey, 0).unwrap(), "node 3 is the leader but is unreachable from here");
    }

    #[test]
    fn healthy_when_every_member_responds_and_has_caught_up() {
        let first_problem = |change: fn(&mut serde_json::Value)| first_problem(&unanimous(status(change)), 0);
        assert_eq!(first_problem(|_| ()), None);
        let reason = |change| first_problem(change).unwrap();
        assert_eq!(reason(|it| it["leader_id"] = json!(null)), "no leader is known");
        assert!(reason(|it| it["failing"] = json!(["the state cannot be written"])).contains("the state"));
        assert!(
            reason(|it| {
                it["nodes"]["2"]["answers"] = json!(false);
                it["nodes"]["2"]["answered_ms_ago"] = json!(null);
            })
            .contains("node 2 has not responded yet")
        );
        assert!(reason(|it| it["nodes"]["3"]["answers"] = json!(false)).contains("node 3 has not"));
        assert!(reason(|it| it["nodes"]["3"]["matched_index"] = json!(20)).contains("behind by 5080"));
    }

    #[test]
    fn each_member_report_is_checked() {
        let member = |change: fn(&mut NodeReport)| {
            let mut survey = ClusterSurvey::from_status(status(|_| ()));
            let mut report = survey.status.report();
            report.applied_index = 5000;
            survey.members.insert(1, Ok(report.clone()));
            survey.members.insert(3, Ok(report.clone()));
            change(&mut report);
            survey.members.insert(2, Ok(report));
            first_problem(&survey, 5000)
        };
        assert_eq!(member(|_| ()), None);
        assert_eq!(member(|it| it.not_ready = Some("stopping".to_owned())).unwrap(), "node 2: stopping");
        assert!(
            member(|it| it.applied_index = 0).unwrap().contains("applied log entry 0 of 5000"),
            "a member with a wiped data directory"
        );
        assert!(member(|it| it.leader_id = Some(3)).unwrap().contains("does not follow the leader"));
        assert!(member(|it| drop(it.members.remove(&3))).unwrap().contains("list of members differs"));
        let mut survey = unanimous(status(|it| {
            it["obstacles"] = json!([{"code": "runs_twice", "text": "node 3 runs twice"}]);
        }));
        assert_eq!(first_problem(&survey, 0).unwrap(), "node 3 runs twice");
        survey.status.blockers.clear();
        let follower = status(|it| {
            it["node_id"] = json!(2);
            it["members_asked"] = json!(true);
            it["nodes"]["1"]["unreached"] = json!("refused");
        });
        survey.urls = vec![("h:8762".to_owned(), Ok(follower))];
        assert_eq!(first_problem(&survey, 0).unwrap(), "node 2 cannot reach the leader, node 1: refused");
        survey.urls.clear();
        survey.members.insert(3, Err("has not responded to node 1: refused".to_owned()));
        assert_eq!(first_problem(&survey, 0).unwrap(), "node 3 has not responded to node 1: refused");
    }

    #[test]
    fn members_must_have_equal_hashes_at_equal_indexes() {
        let with_member = |index: u64, hash: Option<&str>| {
            let mut survey = unanimous(status(|it| {
                it["applied_index"] = json!(5000);
                it["state_hash"] = json!("aa");
            }));
            let state_hash = hash.map(str::to_owned);
            survey
                .members
                .insert(2, Ok(NodeReport { applied_index: index, state_hash, ..survey.status.report() }));
            first_problem(&survey, 0)
        };
        assert_eq!(with_member(5000, Some("aa")), None);
        assert_eq!(with_member(4999, Some("bb")), None);
        assert_eq!(with_member(5000, None), None);
        let reason = with_member(5000, Some("bb")).unwrap();
        assert!(reason.starts_with("nodes 1 and 2 have different states at log index 5000"), "{reason}");
        let under_load = unanimous(status(|it| it["state_differs_at"] = json!({"2": 4992})));
        let reason = first_problem(&under_load, 0).unwrap();
        assert!(reason.starts_with("nodes 1 and 2 have different states at log index 4992"), "{reason}");
    }

    #[test]
    fn leader_report_can_be_relayed_by_other_nodes() {
        let mut survey = ClusterSurvey::from_status(status(|it| it["leader_id"] = json!(2)));
        survey.members.insert(2, Ok(survey.status.report()));
        assert!(first_problem(&survey, 0).unwrap().contains("node 3 is unreachable from here"));
        survey.members.insert(3, Ok(survey.status.report()));
        assert_eq!(first_problem(&survey, 0), None);
    }

    #[test]
    fn status_is_formatted_as_a_table() {
        let text = text(&status(|_| ()));
        let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
        assert_eq!(lines[0], "node 1 is the leader in term 3; 2 voters (quorum 2), 1 learner; 7 instances");
        assert_eq!(lines[3], "  1     leader   h:1           -             100  12 ms ago");
        assert_eq!(lines[5], "  3     learner  h:3           -             100  12 ms ago");
        let follower = self::text(&status(|it| it["node_id"] = json!(2)));
        assert!(
            follower.ends_with(
                "reported by node 2, which is not the leader: only the leader knows the lag of each node"
            ),
            "{follower}"
        );
    }

    #[test]
    fn eureka_peers_are_listed_below_the_members() {
        let server = json!([{
            "url": "http://e1/eureka", "told_from_here": false, "reachable": null, "queue": 0, "lag_ms": 0,
            "last_error": null, "last_error_age_ms": null,
        }]);
        let text = text(&status(|it| {
            it["node_id"] = json!(2);
            it["eureka_peers"] = server;
        }));
        assert!(text.contains("\n\n  Eureka server     state    queue  lag  last error\n"), "{text}");
        assert!(text.ends_with("the lag of each node and the state of the Eureka servers"), "{text}");
    }
}
