//! Bidirectional replication between a cluster and Eureka servers.

mod eureka_server;
mod incoming;
mod outgoing;

use rs_registry_testkit::Request;
use serde_json::{Value, json};

/// Builds a replication batch in Eureka's format.
fn batch(items: &[Value]) -> Request {
    let body = json!({"replicationList": items});
    Request::post("/eureka/peerreplication/batch/").accept_json().json(body.to_string())
}

fn item(action: &str, id: &str) -> Value {
    json!({"action": action, "appName": "APP", "id": id, "lastDirtyTimestamp": 1_700_000_000_000_i64, "status": "UP"})
}
