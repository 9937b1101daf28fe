//! Measures a node's CPU time for full registry fetches by a single client.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::ensure;
use rs_registry_testkit::{Connection, Document, Request};
use serde_json::json;

use super::common::cpu;

#[derive(Clone, Copy)]
pub struct Asked {
    pub addr: SocketAddr,
    pub pid: u32,
}

pub struct Cost {
    pub cpu_us: f64,
    pub answer_bytes: f64,
}

const ANSWER_LIMIT: Duration = Duration::from_secs(30);
/// Enough iterations to make the coarse resolution of CPU time negligible.
const CHANGES: u32 = 200;

/// Measures the cost of a full fetch while the registry is unchanged.
pub fn reads(asked: Asked, time: Duration) -> anyhow::Result<Cost> {
    let mut client = Client::open(asked)?;
    // Exclude the first fetch, which builds the shared cached page.
    client.read_all()?;
    let (before, since) = (cpu(asked.pid)?, Instant::now());
    let (mut count, mut bytes) = (0, 0);
    while since.elapsed() < time {
        bytes += client.read_all()?;
        count += 1;
    }
    Cost::of(cpu(asked.pid)? - before, bytes, count)
}

/// Measures the cost of changing one instance in a 100-instance application, followed by a full fetch.
pub fn reads_of_changes(asked: Asked) -> anyhow::Result<Cost> {
    let mut client = Client::open(asked)?;
    client.change(0)?;
    client.read_all()?;
    let before = cpu(asked.pid)?;
    let mut bytes = 0;
    for change in 1..=CHANGES {
        client.change(change)?;
        bytes += client.read_all()?;
    }
    Cost::of(cpu(asked.pid)? - before, bytes, CHANGES)
}

struct Client {
    addr: SocketAddr,
    connection: Connection,
}

impl Client {
    fn open(asked: Asked) -> anyhow::Result<Self> {
        Ok(Self { addr: asked.addr, connection: Connection::open(asked.addr, ANSWER_LIMIT)? })
    }

    /// Fetches the full registry and returns the body length.
    fn read_all(&mut self) -> anyhow::Result<usize> {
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

impl Cost {
    fn of(cpu: Duration, bytes: usize, count: u32) -> anyhow::Result<Self> {
        let count = f64::from(count);
        Ok(Self { cpu_us: cpu.as_secs_f64() * 1e6 / count, answer_bytes: bytes as f64 / count })
    }
}
