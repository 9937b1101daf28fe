//! Measures a node's CPU time for full registry fetches by a single client.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::ensure;
use rs_registry_testkit::{Connection, Document, Request};
use serde_json::json;

use super::common::cpu_time;

#[derive(Clone, Copy)]
pub struct TargetNode {
    pub addr: SocketAddr,
    pub pid: u32,
}

pub struct FetchCost {
    pub cpu_us: f64,
    pub response_bytes: f64,
}

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Enough iterations to make the coarse resolution of CPU time negligible.
const CHANGES: u32 = 200;

/// Measures the cost of a full fetch while the registry is unchanged.
pub fn measure_cached_fetch(node: TargetNode, duration: Duration) -> anyhow::Result<FetchCost> {
    let mut client = Client::open(node)?;
    // Exclude the first fetch, which builds the shared cached page.
    client.fetch_all()?;
    let (before, start) = (cpu_time(node.pid)?, Instant::now());
    let (mut count, mut bytes) = (0, 0);
    while start.elapsed() < duration {
        bytes += client.fetch_all()?;
        count += 1;
    }
    FetchCost::per_request(cpu_time(node.pid)? - before, bytes, count)
}

/// Measures the cost of changing one instance in a 100-instance application, followed by a full fetch.
pub fn measure_fetch_after_change(node: TargetNode) -> anyhow::Result<FetchCost> {
    let mut client = Client::open(node)?;
    client.change(0)?;
    client.fetch_all()?;
    let before = cpu_time(node.pid)?;
    let mut bytes = 0;
    for change in 1..=CHANGES {
        client.change(change)?;
        bytes += client.fetch_all()?;
    }
    FetchCost::per_request(cpu_time(node.pid)? - before, bytes, CHANGES)
}

struct Client {
    addr: SocketAddr,
    connection: Connection,
}

impl Client {
    fn open(node: TargetNode) -> anyhow::Result<Self> {
        Ok(Self { addr: node.addr, connection: Connection::open(node.addr, RESPONSE_TIMEOUT)? })
    }

    /// Fetches the full registry and returns the body length.
    fn fetch_all(&mut self) -> anyhow::Result<usize> {
        self.send(&Request::get("/eureka/apps").accept_json().header("Accept-Encoding", "gzip"))
    }

    fn change(&mut self, change: u32) -> anyhow::Result<()> {
        let instance = Document::new("BENCH-0", "changing").lease_secs(3600);
        self.send(&instance.set("metadata", json!({"change": change.to_string()})).register()).map(drop)
    }

    fn send(&mut self, request: &Request) -> anyhow::Result<usize> {
        self.connection.send(&request.bytes(self.addr))?;
        let response = self.connection.receive(request.method())?;
        let (method, path, status) = (request.method(), request.path(), response.status);
        ensure!((200..300).contains(&status), "{method} {path} returned {status}");
        Ok(response.body.len())
    }
}

impl FetchCost {
    fn per_request(cpu: Duration, bytes: usize, count: u32) -> anyhow::Result<Self> {
        let count = f64::from(count);
        Ok(Self { cpu_us: cpu.as_secs_f64() * 1e6 / count, response_bytes: bytes as f64 / count })
    }
}
