//! Sends the requests of the test harness to a [`ScriptedCluster`].

use std::sync::Arc;

use axum::body::Body;
use rs_registry_testkit::{Document, Request};
use serde_json::Value;
use tokio::sync::oneshot::{self, Receiver};

use super::host::{SimHost, SimResponse};
use super::network::NodeId;
use super::scripted_cluster::ScriptedCluster;

/// Exceeds the longest drain, and the time that an alert takes to be announced.
const MAX_WAIT_MS: u64 = 150_000;
const POLL_INTERVAL_MS: u64 = 100;

/// Dropping the receiver disconnects the client. It is closed if the node is not running, or exits.
pub fn submit(host: &SimHost, request: &Request) -> Receiver<SimResponse> {
    let mut builder = axum::http::Request::builder().method(request.method()).uri(request.path());
    for (name, value) in request.headers() {
        builder = builder.header(name, value);
    }
    let request = builder.body(Body::from(request.content().to_vec())).expect("a request");
    let (reply, response) = oneshot::channel();
    host.serve(request, None, Arc::default(), reply);
    response
}

impl ScriptedCluster {
    #[track_caller]
    pub fn request(&mut self, node: NodeId, request: &Request) -> SimResponse {
        let pending = submit(self.node(node), request);
        self.response(pending)
    }

    #[track_caller]
    pub fn response(&mut self, mut pending: Receiver<SimResponse>) -> SimResponse {
        let deadline_ms = self.now_ms() + MAX_WAIT_MS;
        loop {
            match pending.try_recv() {
                Ok(response) => return response,
                Err(oneshot::error::TryRecvError::Closed) => panic!("the node is not running"),
                Err(oneshot::error::TryRecvError::Empty) => {}
            }
            assert!(self.now_ms() < deadline_ms, "no response");
            self.run_ms(1);
        }
    }

    #[track_caller]
    pub fn expect(&mut self, node: NodeId, request: &Request, status: u16) -> SimResponse {
        let response = self.request(node, request);
        assert_eq!(response.status, status, "{request:?} at node {node}: {response:?}");
        response
    }

    #[track_caller]
    pub fn get_at(&mut self, node: NodeId, path: &str) -> Value {
        self.expect(node, &Request::get(path).accept_json(), 200).value()
    }

    /// Polls until `probe` returns `Ok`, and fails with its last error if it never does.
    #[track_caller]
    pub fn until<T>(&mut self, mut probe: impl FnMut(&mut Self) -> Result<T, String>) -> T {
        let deadline_ms = self.now_ms() + MAX_WAIT_MS;
        loop {
            match probe(self) {
                Ok(value) => return value,
                Err(reason) => assert!(self.now_ms() < deadline_ms, "timed out; last error: {reason}"),
            }
            self.run_ms(POLL_INTERVAL_MS);
        }
    }

    #[track_caller]
    pub fn until_status(&mut self, node: NodeId, request: &Request, status: u16) -> SimResponse {
        self.until(|cluster| match cluster.request(node, request) {
            response if response.status == status => Ok(response),
            response => Err(format!("{request:?} at node {node}: {response:?}")),
        })
    }

    #[track_caller]
    pub fn wait_ready(&mut self, node: NodeId) {
        self.until_status(node, &Request::get("/readyz"), 200);
    }

    #[track_caller]
    pub fn wait_unready(&mut self, node: NodeId, reason: &str) {
        self.until(|cluster| match cluster.request(node, &Request::get("/readyz")) {
            response if response.status == 503 && response.text().contains(reason) => Ok(()),
            response => Err(format!("node {node}: {response:?}")),
        });
    }

    /// The status of an instance as Eureka's clients get it, or `None` if it is not listed.
    pub fn status(&mut self, node: NodeId, document: &Document) -> Option<String> {
        let response = self.request(node, &document.read());
        if response.status == 404 {
            return None;
        }
        Some(response.value()["instance"]["status"].as_str().expect("a status").to_owned())
    }

    /// Waits until these nodes have applied the same entries, and compares their states.
    #[track_caller]
    pub fn assert_states_equal(&mut self, nodes: &[NodeId]) {
        let hashes = self.until(|cluster| {
            let mut states = Vec::new();
            for node in nodes {
                states.push(cluster.node(*node).machine().expect("a running node").applied_state());
            }
            if states.iter().any(|state| state.index != states[0].index) {
                return Err("the nodes have applied different entries".to_owned());
            }
            Ok(states.iter().map(|state| state.state_hash).collect::<Vec<_>>())
        });
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    }
}
