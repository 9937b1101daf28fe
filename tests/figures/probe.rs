//! Detects when a cluster accepts writes again.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rs_registry_testkit::Document;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::client::{Client, RequestTemplate};

/// Delay after a failed attempt. One request in flight is enough, because batches commit sequentially.
const RETRY_DELAY: Duration = Duration::from_millis(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a registration to every node and returns the time of the first acknowledgment. Panics after
/// [`PROBE_TIMEOUT`].
pub fn wait_for_first_write(runtime: &Runtime, addrs: &[SocketAddr], name: &str) -> Instant {
    let document = Document::new("PROBE", name);
    let mut nodes = JoinSet::new();
    for addr in addrs {
        nodes.spawn_on(
            retry_until_success(Client::new(*addr), RequestTemplate::register(&document)),
            runtime.handle(),
        );
    }
    runtime.block_on(async {
        let first = tokio::time::timeout(PROBE_TIMEOUT, nodes.join_next()).await;
        let first =
            first.unwrap_or_else(|_| panic!("no registration was acknowledged within {PROBE_TIMEOUT:?}"));
        first.expect("at least one node").unwrap_or_else(|error| panic!("probe task failed: {error}"))
    })
}

/// Retries a request until it succeeds, and returns the time of the response.
pub async fn retry_until_success(mut client: Client, call: RequestTemplate) -> Instant {
    loop {
        match client.send(&call).await {
            Ok(response) if response.status == 200 || response.status == 204 => return Instant::now(),
            Ok(response) => assert_eq!(response.status, 503, "{call:?} at {}", client.addr()),
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
