//! Server-sent event frames, and fragments of the JSON response to a long poll. Compact JSON contains no raw
//! newlines, so each payload fits in one `data:` line.

use axum::body::Bytes;
use rs_registry_api::InstanceRef;
use rs_registry_core::registry::{ExpiryPolicy, InstanceKey, Registration};

use super::snapshot::EncodedInstance;
use crate::changes::{ChangeKind, ChangeRecord, QualifiedPosition, WatchAction};
use crate::dashboard::detail_at_change;

const DATA: &str = "\ndata: ";

/// Sets the client's reconnection delay.
pub(crate) fn retry(ms: u32) -> Bytes {
    format!("retry: {ms}\n\n").into()
}

/// Clears the client's position. If it disconnects during the snapshot, it resumes with 0 instead of its
/// previous position, which another node might accept as valid.
pub(crate) fn clear_position() -> Bytes {
    Bytes::from_static(b"id: 0\n\n")
}

pub(crate) fn reset() -> Bytes {
    Bytes::from_static(b"event: reset\nid: 0\ndata: {}\n\n")
}

/// A frame that carries only a position: `end` after the snapshot, or `bookmark`.
pub(crate) fn position(event: &str, position: QualifiedPosition) -> Bytes {
    format!("event: {event}\nid: {position}{DATA}{{\"position\":\"{position}\"}}\n\n").into()
}

/// A snapshot chunk built from pre-encoded instances. It has no ID, because the state is still incomplete.
pub(crate) fn snapshot(instances: &[EncodedInstance]) -> Bytes {
    let mut frame = b"event: snapshot\ndata: {\"instances\":[".to_vec();
    for (index, instance) in instances.iter().enumerate() {
        if index > 0 {
            frame.push(b',');
        }
        frame.extend_from_slice(&instance.text);
    }
    frame.extend_from_slice(b"]}\n\n");
    frame.into()
}

/// The frame for a change. It is encoded once and shared by all watchers that see the same event.
pub(crate) fn change(recorded: &ChangeRecord, seen: WatchAction, policy: ExpiryPolicy) -> Bytes {
    let ChangeKind::Instance { key, after, .. } = &recorded.kind else {
        return Bytes::new();
    };
    let frame = |event: &str, data: &[u8]| {
        let head = format!("event: {event}\nid: {}{DATA}", recorded.id());
        Bytes::from([head.as_bytes(), data, b"\n\n"].concat())
    };
    match (seen, after) {
        (WatchAction::Put, Some(registration)) => {
            let lifetime_ms =
                policy.lifetime_ms(registration.lease_terms(), registration.lease.has_renewed());
            recorded.text(|| frame("put", &instance(key, registration, lifetime_ms))).clone()
        }
        (_, None) => recorded.text(|| frame("delete", &deleted(key))).clone(),
        // The instance still exists but no longer matches the filter.
        (WatchAction::Deleted, Some(_)) => frame("delete", &deleted(key)),
    }
}

/// Extracts the payload of a frame.
pub(crate) fn data(frame: &Bytes) -> Bytes {
    let start = frame.windows(DATA.len()).position(|part| part == DATA.as_bytes());
    let start = start.map_or(frame.len(), |start| start + DATA.len());
    frame.slice(start..frame.len().saturating_sub(2).max(start))
}

/// Encodes an instance in the format of `/api/instances/{app}/{id}`.
pub(crate) fn instance(key: &InstanceKey, registration: &Registration, lifetime_ms: u64) -> Bytes {
    // Serializing plain data cannot fail.
    serde_json::to_vec(&detail_at_change(key, registration, lifetime_ms)).unwrap_or_default().into()
}

fn deleted(key: &InstanceKey) -> Vec<u8> {
    serde_json::to_vec(&InstanceRef { app: key.app.to_string(), id: key.id.to_string() }).unwrap_or_default()
}

/// Follows the last event.
pub(crate) const BODY_END: &[u8] = b"]}\n";

/// Precedes the first event.
pub(crate) fn poll_head(position: QualifiedPosition, reset: bool) -> Bytes {
    format!("{{\"position\":\"{position}\",\"reset\":{reset},\"events\":[").into()
}

pub(crate) fn poll_event(recorded: &ChangeRecord, seen: WatchAction, policy: ExpiryPolicy) -> Bytes {
    let data = data(&change(recorded, seen, policy));
    match seen {
        WatchAction::Put => poll_put(&data),
        // Splice an `event` field into the payload object.
        WatchAction::Deleted => {
            [&b"{\"event\":\"delete\","[..], data.get(1..).unwrap_or_default()].concat().into()
        }
    }
}

/// Wraps a pre-encoded instance in a `put` event.
pub(crate) fn poll_put(instance: &[u8]) -> Bytes {
    [&b"{\"event\":\"put\",\"instance\":"[..], instance, b"}"].concat().into()
}
