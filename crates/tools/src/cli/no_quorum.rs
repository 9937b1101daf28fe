//! Diagnoses why nodes return an empty 503.

use serde_json::Value;

use super::admin_client::AdminClient;

/// Makes the node query the other members before responding. Older nodes ignore the parameter.
pub const CLUSTER_WITH_MEMBERS_PATH: &str = "/api/cluster?ask=members";
const NO_LEADER: &str = "no node knows a leader with a quorum. Check that a majority of voters are running and can \
 reach each other: rs-registry cluster status";
const TEMPORARY: &str = "the leader has just changed, or the node is overloaded. Try again in a moment";

/// Queries all nodes and returns the reason along with a suggested fix.
pub async fn why_unavailable(client: &AdminClient) -> String {
    let responses = client.get_from_all(CLUSTER_WITH_MEMBERS_PATH).await;
    let responses = responses.into_iter().filter_map(|(_, response)| response.ok()?.into_body().ok());
    reason(&responses.collect::<Vec<_>>())
}

fn reason(responses: &[Value]) -> String {
    let mut reasons: Vec<&str> = Vec::new();
    for response in responses {
        let blockers = response["obstacles"].as_array().into_iter().flatten();
        for text in blockers.filter_map(|blocker| blocker["text"].as_str()) {
            if !reasons.contains(&text) {
                reasons.push(text);
            }
        }
    }
    if !reasons.is_empty() {
        return reasons.join(". ");
    }
    match responses.iter().any(|response| response["leader_id"].is_u64()) {
        true => TEMPORARY.to_owned(),
        false => NO_LEADER.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reasons_are_deduplicated() {
        let node = |texts: &[&str]| {
            let blockers: Vec<Value> = texts.iter().map(|text| json!({"code": "c", "text": text})).collect();
            json!({"leader_id": null, "obstacles": blockers})
        };
        assert_eq!(reason(&[node(&["a", "b"]), node(&["b", "c"])]), "a. b. c");
        assert_eq!(reason(&[json!({"leader_id": null})]), NO_LEADER, "an older node");
        assert_eq!(reason(&[]), NO_LEADER);
        assert_eq!(reason(&[json!({"leader_id": 2, "obstacles": []})]), TEMPORARY);
    }
}
