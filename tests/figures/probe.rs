//! Detects when a cluster accepts writes again.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rs_registry_testkit::Document;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::client::{Call, Client};

/// Delay after a failed attempt. One request in flight is enough, because batches commit sequentially.
const RETRY: Duration = Duration::from_millis(5);
const PATIENCE: Duration = Duration::from_secs(60);

/// Sends a registration to every node and returns the time of the first acknowledgment. Panics after
/// [`PROBE_TIMEOUT`].
pub fn first_register(runtime: &Runtime, addrs: &[SocketAddr], name: &str) -> Instant {
    let document = Document::new("PROBE", name);
    let mut nodes = JoinSet::new();
    for addr in addrs {
        nodes.spawn_on(acknowledged(Client::new(*addr), Call::register(&document)), runtime.handle());
    }
    runtime.block_on(async {
        let first = tokio::time::timeout(PATIENCE, nodes.join_next()).await;
        let first = first.unwrap_or_else(|_| panic!("no registration was acknowledged within {PATIENCE:?}"));
        first.expect("at least one node").unwrap_or_else(|error| panic!("probe task failed: {error}"))
    })
}

/// Retries a request until it succeeds, and returns the time of the response.
pub async fn acknowledged(mut client: Client, call: Call) -> Instant {
    loop {
        match client.send(&call).await {
            Ok(answer) if answer.status == 200 || answer.status == 204 => return Instant::now(),
            Ok(answer) => assert_eq!(answer.status, 503, "{call:?} at {}", client.addr()),
            Err(_) => {}
        }
        tokio::time::sleep(RETRY).await;
    }
}
