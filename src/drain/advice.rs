//! Describes the callers that a drain is waiting for, and suggests what the operator can do.

use std::time::Duration;

use rs_registry_api::readers::{Caller, DrainStatus, UnreportedNode};
use rs_registry_support::runtime::millis;
use tokio::time::Instant;

use super::MAX_LISTED;
use super::callers::PendingCallers;
use crate::raft::NodeId;
use crate::readers::{DEFAULT_POLL_INTERVAL, ReaderInfo};

/// A caller counts as overdue once it is late by this much plus an eighth of its poll interval.
const OVERDUE_GRACE: Duration = Duration::from_secs(1);
/// The time for a change to reach every node, and for a response to be delivered.
const DELIVERY_GRACE: Duration = Duration::from_secs(1);
/// The time for the leader to send a change to a peer, and to commit that it has.
const PEER_GRACE: Duration = Duration::from_secs(5);
const MAX_TYPICAL_INTERVAL: Duration = Duration::from_secs(60);

/// Adds the pending callers to a progress line.
pub(crate) fn add(line: &mut DrainStatus, pending: &PendingCallers, timed_out: bool, now: Instant) {
    let listed = pending.readers.iter().take(MAX_LISTED);
    line.behind = Some(listed.map(|(node, reader)| caller(*node, reader, now)).collect());
    line.behind_count = Some(pending.readers.len() + pending.unlisted);
    let nodes = pending.nodes.iter().map(|(id, left)| UnreportedNode {
        node_id: *id,
        left_ms: millis(*left),
        may_have_stuck_callers: pending.frozen.contains(id),
    });
    line.unreported_nodes = Some(nodes.collect());
    let advice = advice(pending, timed_out, Duration::from_millis(line.elapsed_ms), now);
    line.advice = Some(advice + &exemption_hint(pending).unwrap_or_default());
}

/// Explains how to exempt the slowest reader, if it polls too rarely to be a typical caller.
fn exemption_hint(pending: &PendingCallers) -> Option<String> {
    let (_, reader) = pending.readers.iter().max_by_key(|(_, reader)| reader.interval)?;
    if reader.interval? <= MAX_TYPICAL_INTERVAL {
        return None;
    }
    // Without the version, and without anything that a shell would interpret.
    let is_product_name = |c: &char| c.is_ascii_alphanumeric() || "-_.".contains(*c);
    let product: String = reader.agent.chars().take_while(is_product_name).collect();
    Some(format!(
        " If {} calls no instance, start every node with --ignored-clients={product}@{}",
        reader.name(),
        reader.address
    ))
}

fn caller(node: NodeId, reader: &ReaderInfo, now: Instant) -> Caller {
    Caller {
        name: reader.name(),
        address: reader.address.to_string(),
        agent: reader.agent.clone(),
        node_id: node,
        index: reader.index,
        read_ms_ago: Some(millis(idle_time(reader, now))),
        interval_ms: reader.interval.map(millis),
        is_connected: reader.is_connected,
    }
}

fn idle_time(reader: &ReaderInfo, now: Instant) -> Duration {
    now.saturating_duration_since(reader.last_read)
}

/// Whether a pending caller has completed a fetch since the drain started, `elapsed` ago. Without a cookie, that fetch
/// may have come from another process.
fn has_fetched_during_drain(reader: &ReaderInfo, elapsed: Duration, now: Instant) -> bool {
    let idle = idle_time(reader, now);
    // The last fetch may still be in flight, so judge by the one before it.
    let fetch_age =
        if idle < DELIVERY_GRACE { idle + reader.interval.unwrap_or(DEFAULT_POLL_INTERVAL) } else { idle };
    reader.has_cookie && fetch_age + DELIVERY_GRACE < elapsed
}

/// Returns a hint about the caller most likely to be faulty, or otherwise how long to wait.
fn advice(pending: &PendingCallers, timed_out: bool, elapsed: Duration, now: Instant) -> String {
    let interval = |reader: &ReaderInfo| reader.interval.unwrap_or(DEFAULT_POLL_INTERVAL);
    let readers = || pending.readers.iter().map(|(_, reader)| reader);
    let is_overdue = |reader: &&ReaderInfo| {
        !reader.is_connected && idle_time(reader, now) > interval(reader) * 9 / 8 + OVERDUE_GRACE
    };
    if let Some(reader) = readers().find(|reader| reader.is_connected) {
        let name = reader.name();
        return format!("{name} is connected but has not accepted the change: check its log, or restart it.");
    }
    if let Some(reader) = readers().filter(is_overdue).max_by_key(|reader| idle_time(reader, now)) {
        let remaining = (2 * interval(reader)).saturating_sub(idle_time(reader, now));
        return format!(
            "{} is overdue for its next fetch: restart it if it hangs. If it has exited or lost its cookie, \
             the drain stops waiting for it in {}.",
            reader.name(),
            seconds(remaining)
        );
    }
    if let Some(reader) = readers().find(|reader| has_fetched_during_drain(reader, elapsed, now)) {
        return format!(
            "{} has fetched, but is still behind. Unless its node lags, it owes a full fetch: restart it, and \
             check that it compares the delta's hash code.",
            reader.name()
        );
    }
    if let Some(node) = pending.frozen.first() {
        return format!(
            "Node {node} or the whole cluster is or was unreachable, so callers with Spring's default timeouts may hang \
             or back off. If every caller has the recommended properties, drain with --known-callers (known_callers=yes \
             over HTTP)."
        );
    }
    if (timed_out || elapsed > PEER_GRACE)
        && let Some(peer) = pending.peers.first()
    {
        return format!(
            "The peer {peer} has not accepted the change: see rs-registry cluster status. If it has no callers, drain \
             with --peer-wait 0s."
        );
    }
    let max_interval = readers().map(interval).max();
    match (max_interval, pending.due(now).filter(|due| *due > now)) {
        (Some(max_interval), _) if timed_out => format!(
            "Drain again with a timeout of more than {}, the callers' fetch interval.",
            seconds(max_interval)
        ),
        (_, Some(due)) if timed_out => format!("Drain again in {}.", seconds(due - now)),
        (_, Some(due)) => format!("All callers should fetch again within {}.", seconds(due - now)),
        (None, None) if !pending.peers.is_empty() => "Replication usually takes a few seconds.".to_owned(),
        (_, None) => "The callers are about to fetch again.".to_owned(),
    }
}

/// Formats whole seconds, rounded up.
fn seconds(time: Duration) -> String {
    format!("{} s", time.as_millis().div_ceil(1000))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::readers::{Interest, ReaderId};

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn advice_matches_the_cause_of_the_delay() {
        let now = Instant::now() + 600 * SECOND;
        let pending = |idle_time: u32, is_connected| {
            let reader = ReaderInfo {
                reader: ReaderId::from_u64(1),
                address: "10.0.0.9".parse().unwrap(),
                agent: "Java/17".to_owned(),
                has_cookie: true,
                is_connected,
                instances: Vec::new(),
                interests: vec![Interest::Everything],
                interval: Some(30 * SECOND),
                last_read: now - idle_time * SECOND,
                index: 7,
            };
            PendingCallers { readers: vec![(1, reader)], ..PendingCallers::default() }
        };
        let advice_for =
            |pending: &PendingCallers, timed_out| advice(pending, timed_out, Duration::ZERO, now);
        assert_eq!(advice_for(&pending(12, false), false), "All callers should fetch again within 18 s.");
        assert_eq!(advice_for(&pending(31, false), false), "The callers are about to fetch again.");
        assert_eq!(
            advice_for(&pending(12, false), true),
            "Drain again with a timeout of more than 30 s, the callers' fetch interval."
        );
        assert_eq!(
            advice_for(&pending(40, false), false),
            "10.0.0.9 (Java/17) is overdue for its next fetch: restart it if it hangs. If it has exited or \
             lost its cookie, the drain stops waiting for it in 20 s."
        );
        assert!(
            advice_for(&pending(0, true), false).contains("is connected but has not accepted the change")
        );
        for (idle_secs, elapsed_secs, is_owed) in
            [(12, 20, true), (12, 10, false), (0, 20, false), (0, 40, true)]
        {
            let mut callers = pending(idle_secs, false);
            let elapsed = Duration::from_secs(elapsed_secs);
            assert_eq!(advice(&callers, true, elapsed, now).contains("owes a full fetch"), is_owed);
            callers.readers[0].1.has_cookie = false;
            assert!(!advice(&callers, true, elapsed, now).contains("owes a full fetch"));
        }
        let restarted = PendingCallers { nodes: vec![(2, 7 * SECOND)], ..PendingCallers::default() };
        assert_eq!(advice_for(&restarted, false), "All callers should fetch again within 7 s.");
        assert_eq!(advice_for(&restarted, true), "Drain again in 7 s.");
        let frozen = advice_for(&PendingCallers { frozen: [2].into(), ..restarted }, true);
        assert!(
            frozen.starts_with("Node 2 ") && frozen.contains("--known-callers") && !frozen.contains("again")
        );

        let mut slow = pending(12, false);
        assert_eq!(exemption_hint(&slow), None);
        slow.readers[0].1.interval = Some(300 * SECOND);
        let mut line = DrainStatus::default();
        add(&mut line, &slow, true, now);
        assert_eq!(
            line.advice.as_deref().unwrap(),
            "Drain again with a timeout of more than 300 s, the callers' fetch interval. If 10.0.0.9 (Java/17) \
             calls no instance, start every node with --ignored-clients=Java@10.0.0.9"
        );

        add(&mut line, &pending(12, false), false, now);
        let caller = &json!(line)["behind"][0];
        assert_eq!(
            (&caller["agent"], &caller["address"], &caller["read_ms_ago"]),
            (&json!("Java/17"), &json!("10.0.0.9"), &json!(12_000))
        );
    }
}
