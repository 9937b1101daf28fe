//! Diagnoses why nodes return an empty 503.

use serde_json::Value;

use super::admin_client::AdminClient;

/// Makes the node query the other members before responding. Older nodes ignore the parameter.
pub const MEMBERS_ASKED: &str = "/api/cluster?ask=members";
const NO_LEADER: &str = "no node knows a leader with a quorum. Check that a majority of voters are running and can \
 reach each other: rs-registry cluster status";
const TEMPORARY: &str = "the leader has just changed, or the node is overloaded. Try again in a moment";

/// Queries all nodes and returns the reason along with a suggested fix.
pub async fn why_unavailable(client: &AdminClient) -> String {
    let answers = client.ask_each(MEMBERS_ASKED).await;
    let answers = answers.into_iter().filter_map(|(_, answer)| answer.ok()?.good().ok());
    reason(&answers.collect::<Vec<_>>())
}

fn reason(answers: &[Value]) -> String {
    let mut reasons: Vec<&str> = Vec::new();
    for answer in answers {
        let obstacles = answer["obstacles"].as_array().into_iter().flatten();
        for text in obstacles.filter_map(|obstacle| obstacle["text"].as_str()) {
            if !reasons.contains(&text) {
                reasons.push(text);
            }
        }
    }
    if !reasons.is_empty() {
        return reasons.join(". ");
    }
    match answers.iter().any(|answer| answer["leader_id"].is_u64()) {
        true => TEMPORARY.to_owned(),
        false => NO_LEADER.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_reason_is_given_once() {
        let node = |texts: &[&str]| {
            let obstacles: Vec<Value> = texts.iter().map(|text| json!({"code": "c", "text": text})).collect();
            json!({"leader_id": null, "obstacles": obstacles})
        };
        assert_eq!(reason(&[node(&["a", "b"]), node(&["b", "c"])]), "a. b. c");
        assert_eq!(reason(&[json!({"leader_id": null})]), NO_LEADER, "an older node");
        assert_eq!(reason(&[]), NO_LEADER);
        assert_eq!(reason(&[json!({"leader_id": 2, "obstacles": []})]), TEMPORARY);
    }
}
