//! Records the writes that servers acknowledge, so that a failed test can be checked for a lost one.
//!
//! [`Request::send`] records every registration, deregistration, status change and metadata change. Writes from
//! subcommands, load generators and raw connections are not recorded.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use percent_encoding::percent_decode_str;
use rs_registry_core::registry::LaneName;
use serde_json::Value;

use crate::http::Request;
use crate::registry::{encode, id_of};

/// Bounds the memory of a long test. The record of a server that reaches this is incomplete.
pub(crate) const MAX_RECORDED_WRITES: usize = 20_000;

/// How far the time of a log entry can differ from this process's clock.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(20);

const REGISTRATION_EVENTS: &[&str] =
    &["registered", "registered_again", "document", "metadata", "status", "put_back", "heartbeats_resumed"];
const STATUS_EVENTS: &[&str] = &["taken_out", "overridden", "put_back", "status"];

static WRITES: Mutex<BTreeMap<SocketAddr, Vec<AcknowledgedWrite>>> = Mutex::new(BTreeMap::new());

pub(crate) struct AcknowledgedWrite {
    /// The method, the path and the instance ID.
    pub(crate) description: String,
    /// A request for the events that show that this write was applied.
    pub(crate) events: Request,
}

impl AcknowledgedWrite {
    /// Returns `None` if the request is a read or a renewal.
    fn new(request: &Request, sent_at: SystemTime) -> Option<Self> {
        let path = request.path().split('?').next()?;
        let (options, resource) = path.strip_prefix("/eureka")?.split_once("/apps/")?;
        let segments: Vec<&str> = resource.split('/').collect();
        let (app, id, kinds) = match (request.method(), segments.as_slice()) {
            ("POST", [app]) => (app, registered_id(request), REGISTRATION_EVENTS),
            ("DELETE", [app, id]) => (app, Some(decode(id)), ["cancelled"].as_slice()),
            ("PUT" | "DELETE", [app, id, "status"]) => (app, Some(decode(id)), STATUS_EVENTS),
            ("PUT", [app, id, "metadata"]) => (app, Some(decode(id)), ["metadata"].as_slice()),
            _ => return None,
        };

        let mut app = decode(app);
        if let Some(lane) = options.split('/').find_map(|option| option.strip_prefix("lane-")) {
            app = LaneName::parse(lane).ok()?.qualify_app(&app);
        }

        let since = epoch_ms(sent_at - CLOCK_TOLERANCE);
        let until = epoch_ms(SystemTime::now() + CLOCK_TOLERANCE);
        let mut query = format!("app={}&since={since}&until={until}", encode(&app));
        let mut description = format!("{} {}", request.method(), request.path());
        if let Some(id) = id {
            query.push_str(&format!("&id={}", encode(&id)));
            description.push_str(&format!(" for {id}"));
        }
        for kind in kinds {
            query.push_str(&format!("&kind={kind}"));
        }
        Some(Self { description, events: Request::get(&format!("/api/changes?{query}")) })
    }
}

/// Call it as soon as the server at `addr` has responded with a success.
pub(crate) fn record(addr: SocketAddr, request: &Request, sent_at: SystemTime) {
    let Some(write) = AcknowledgedWrite::new(request, sent_at) else { return };
    let mut writes = WRITES.lock().unwrap_or_else(PoisonError::into_inner);
    let writes = writes.entry(addr).or_default();
    if writes.len() < MAX_RECORDED_WRITES {
        writes.push(write);
    }
}

/// Removes and returns the writes that the server at `addr` has acknowledged.
pub(crate) fn take(addr: SocketAddr) -> Vec<AcknowledgedWrite> {
    WRITES.lock().unwrap_or_else(PoisonError::into_inner).remove(&addr).unwrap_or_default()
}

/// Returns `None` unless the body is plain JSON.
fn registered_id(request: &Request) -> Option<String> {
    let body: Value = serde_json::from_slice(request.content()).ok()?;
    id_of(&body["instance"])
}

fn decode(segment: &str) -> String {
    percent_decode_str(segment).decode_utf8_lossy().into_owned()
}

fn epoch_ms(time: SystemTime) -> u128 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()
}
