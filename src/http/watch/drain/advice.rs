//! Describes the callers that a drain is waiting for, and suggests what the operator can do.

use std::time::Duration;

use rs_registry_support::runtime::millis;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::NAMED;
use super::callers::Behind;
use crate::raft::{NodeId, USUAL_INTERVAL};
use crate::readers::ReaderInfo;

/// A caller counts as overdue once it is late by this much plus an eighth of its poll interval.
const USUAL_DELAY: Duration = Duration::from_secs(1);

/// Adds the pending callers to a progress line.
pub fn add(line: &mut Value, behind: &Behind, is_over: bool, now: Instant) {
    line["behind"] =
        behind.readers.iter().take(NAMED).map(|(node, reader)| caller(*node, reader, now)).collect();
    line["behind_count"] = (behind.readers.len() + behind.unlisted).into();
    let nodes = behind.nodes.iter().map(|(node, left)| json!({"node_id": node, "left_ms": millis(*left)}));
    line["silent_nodes"] = nodes.collect();
    line["advice"] = advice(behind, is_over, now).into();
}

fn caller(node: NodeId, reader: &ReaderInfo, now: Instant) -> Value {
    json!({
        "name": reader.name(),
        "address": reader.address,
        "agent": reader.agent,
        "node_id": node,
        "index": reader.index,
        "read_ms_ago": millis(silence(reader, now)),
        "interval_ms": reader.interval.map(millis),
        "is_connected": reader.is_connected,
    })
}

fn silence(reader: &ReaderInfo, now: Instant) -> Duration {
    now.saturating_duration_since(reader.last)
}

/// Returns a hint about the caller most likely to be faulty, or otherwise how long to wait.
fn advice(behind: &Behind, is_over: bool, now: Instant) -> String {
    let interval = |reader: &ReaderInfo| reader.interval.unwrap_or(USUAL_INTERVAL);
    let readers = || behind.readers.iter().map(|(_, reader)| reader);
    let is_late = |reader: &&ReaderInfo| {
        !reader.is_connected && silence(reader, now) > interval(reader) * 9 / 8 + USUAL_DELAY
    };
    if let Some(reader) = readers().find(|reader| reader.is_connected) {
        let name = reader.name();
        return format!("{name} is connected but has not accepted the change: check its log, or restart it.");
    }
    if let Some(reader) = readers().filter(is_late).max_by_key(|reader| silence(reader, now)) {
        let left = (2 * interval(reader)).saturating_sub(silence(reader, now));
        return format!(
            "{} is overdue for its next fetch: restart it if it hangs. If it has exited, the drain stops waiting for it in {}.",
            reader.name(),
            seconds(left)
        );
    }
    let longest = readers().map(interval).max();
    match (longest, behind.due(now).filter(|due| *due > now)) {
        (Some(longest), _) if is_over => format!(
            "Drain again with a timeout of more than {}, the callers' fetch interval.",
            seconds(longest)
        ),
        (_, Some(due)) if is_over => format!("Drain again in {}.", seconds(due - now)),
        (_, Some(due)) => format!("All callers should fetch again within {}.", seconds(due - now)),
        (_, None) => "The callers are about to fetch again.".to_owned(),
    }
}

/// Formats whole seconds, rounded up.
fn seconds(time: Duration) -> String {
    format!("{} s", time.as_millis().div_ceil(1000))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readers::{Interest, ReaderId};

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_advice_fits_what_is_wrong() {
        let now = Instant::now() + 600 * SECOND;
        let behind = |silence: u32, is_connected| {
            let reader = ReaderInfo {
                reader: ReaderId::from_u64(1),
                address: "10.0.0.9".parse().unwrap(),
                agent: "Java/17".to_owned(),
                has_cookie: true,
                is_connected,
                instances: Vec::new(),
                interests: vec![Interest::Everything],
                interval: Some(30 * SECOND),
                last: now - silence * SECOND,
                index: 7,
            };
            Behind { readers: vec![(1, reader)], ..Behind::default() }
        };
        let of = |behind: &Behind, is_over| advice(behind, is_over, now);
        assert_eq!(of(&behind(12, false), false), "All callers should fetch again within 18 s.");
        assert_eq!(of(&behind(31, false), false), "The callers are about to fetch again.");
        assert_eq!(
            of(&behind(12, false), true),
            "Drain again with a timeout of more than 30 s, the callers' fetch interval."
        );
        assert_eq!(
            of(&behind(40, false), false),
            "10.0.0.9 (Java/17) is overdue for its next fetch: restart it if it hangs. If it has exited, the drain stops waiting for it in 20 s."
        );
        assert!(of(&behind(0, true), false).contains("is connected but has not accepted the change"));
        let restarted = Behind { nodes: vec![(2, 7 * SECOND)], ..Behind::default() };
        assert_eq!(of(&restarted, false), "All callers should fetch again within 7 s.");
        assert_eq!(of(&restarted, true), "Drain again in 7 s.");

        let mut line = json!({});
        add(&mut line, &behind(12, false), false, now);
        let caller = &line["behind"][0];
        assert_eq!(
            (&caller["agent"], &caller["address"], &caller["read_ms_ago"]),
            (&json!("Java/17"), &json!("10.0.0.9"), &json!(12_000))
        );
    }
}
