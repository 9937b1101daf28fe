//! A client that sends random operations to one node, one at a time.
//!
//! A client's connection to its node. It never retries, and it distinguishes requests that were definitely
//! not sent from those that may have been.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use rs_registry_testkit::{Document, Request};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::history::{History, HistoryEntry};
use super::plan::{ClientTask, Workload};
use crate::linearizability::{
    InstanceAction, InstanceState, Operation, OperationResponse, Outcome, Status, Version,
};

/// Backoff after a failed operation, to avoid busy-looping against a dead node.
const FAILURE_BACKOFF: Duration = Duration::from_millis(100);
/// Longer than a round, so that no lease expires.
const LEASE_SECS: u32 = 24 * 60 * 60;

pub struct WorkloadClient {
    pub number: u64,
    pub node: u64,
    pub session: ClientSession,
    pub history: Arc<History>,
}

impl WorkloadClient {
    /// Runs operations on the given instances until `stop` is set.
    pub async fn run(mut self, ids: Arc<Vec<String>>, choices: Workload, stop: Arc<AtomicBool>) {
        for choice in choices {
            sleep(choice.delay).await;
            if stop.load(Ordering::Relaxed) {
                return;
            }
            if self.execute(&ids[choice.instance], choice.task).await.is_none() {
                sleep(FAILURE_BACKOFF).await;
            }
        }
    }

    /// Runs one operation, records it in the history, and returns its response, if any.
    pub async fn execute(
        &mut self,
        id: &str,
        ClientTask { action, timeout }: ClientTask,
    ) -> Option<OperationResponse> {
        let request = request(&Document::new("CONTENDED", id).lease_secs(LEASE_SECS), action);
        let connected = self.session.connect().await;
        let invoked = self.history.now();
        let response = if connected { self.session.exchange(&request, timeout).await } else { None };
        let returned = self.history.now();
        let outcome = match (connected, response) {
            (false, _) => Outcome::NotSent,
            (true, None) => Outcome::Unknown,
            (true, Some((status, body))) => outcome(action, status, &body).unwrap_or_else(|| {
                let text = String::from_utf8_lossy(&body);
                self.history.record_invalid_response(&format!(
                    "node {} returned {status} for {action:?} of {id}: {text}",
                    self.node
                ));
                Outcome::Unknown
            }),
        };
        let operation = Operation { action, invoked, returned, outcome };
        self.history.add(HistoryEntry {
            client: self.number,
            node: self.node,
            instance: id.to_owned(),
            operation,
        });
        operation.response()
    }
}

fn request(document: &Document, action: InstanceAction) -> Request {
    let path = document.path();
    match action {
        InstanceAction::Register(Version(version)) => {
            document.clone().set("metadata", json!({"version": version.to_string()})).register()
        }
        InstanceAction::Renew => document.renew(),
        InstanceAction::Cancel => document.cancel(),
        InstanceAction::SetOverride(status) => {
            Request::put(&format!("{path}/status?value={}", status.as_str()))
        }
        InstanceAction::RemoveOverride(None) => Request::delete(&format!("{path}/status")),
        InstanceAction::RemoveOverride(Some(status)) => {
            Request::delete(&format!("{path}/status?value={}", status.as_str()))
        }
        InstanceAction::Read => Request::get(&format!("{path}?consistency=linearizable")).accept_json(),
    }
}

/// Classifies a response. Returns `None` if the response is never valid for the action.
fn outcome(action: InstanceAction, status: u16, body: &[u8]) -> Option<Outcome> {
    match (action, status) {
        (_, 503) => Some(Outcome::Unknown),
        (InstanceAction::Register(_), 204) => Some(Outcome::Completed(OperationResponse::Done)),
        (InstanceAction::Register(_), _) => None,
        (_, 404) => Some(Outcome::Completed(OperationResponse::NotFound)),
        (InstanceAction::Read, 200) => {
            Some(Outcome::Completed(OperationResponse::Found(parse_instance(body)?)))
        }
        (_, 200) => Some(Outcome::Completed(OperationResponse::Done)),
        _ => None,
    }
}

fn parse_instance(body: &[u8]) -> Option<InstanceState> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let instance = &body["instance"];
    let version = Version(instance["metadata"]["version"].as_str()?.parse().ok()?);
    let status = Status::parse(instance["status"].as_str()?)?;
    let overridden = Status::parse(instance["overriddenStatus"].as_str()?)?;
    Some(InstanceState { version, status, overridden: Some(overridden).filter(|it| *it != Status::Unknown) })
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

type RequestSender = SendRequest<Full<Bytes>>;

pub struct ClientSession {
    addr: SocketAddr,
    sender: Option<RequestSender>,
}

impl ClientSession {
    pub fn new(addr: SocketAddr) -> Self {
        Self { addr, sender: None }
    }

    /// Connects if necessary. Returns whether a connection is open.
    pub async fn connect(&mut self) -> bool {
        if let Some(sender) = &mut self.sender
            && sender.ready().await.is_err()
        {
            self.sender = None;
        }
        if self.sender.is_none() {
            self.sender = timeout(CONNECT_TIMEOUT, connection(self.addr)).await.ok().flatten();
        }
        self.sender.is_some()
    }

    /// Sends a request and returns the response status and body. Returns `None` on a timeout or error, in
    /// which case the request may or may not have been applied.
    pub async fn exchange(&mut self, request: &Request, request_timeout: Duration) -> Option<(u16, Bytes)> {
        // Drop the connection on failure: a late response could be attributed to the next request.
        let mut sender = self.sender.take()?;
        let request = to_hyper_request(self.addr, request);
        let exchange = async {
            let response = sender.send_request(request).await.ok()?;
            let status = response.status().as_u16();
            let body = response.into_body().collect().await.ok()?.to_bytes();
            Some((status, body))
        };
        let response = timeout(request_timeout, exchange).await.ok()??;
        self.sender = Some(sender);
        Some(response)
    }
}

async fn connection(addr: SocketAddr) -> Option<RequestSender> {
    let stream = TcpStream::connect(addr).await.ok()?;
    stream.set_nodelay(true).ok()?;
    let (sender, connection) = handshake(TokioIo::new(stream)).await.ok()?;
    tokio::spawn(connection);
    Some(sender)
}

fn to_hyper_request(addr: SocketAddr, request: &Request) -> hyper::Request<Full<Bytes>> {
    let mut builder = hyper::Request::builder().method(request.method()).uri(request.path());
    builder = builder.header(HOST, addr.to_string());
    for (name, value) in request.headers() {
        builder = builder.header(name, value);
    }
    builder.body(Full::new(Bytes::copy_from_slice(request.content()))).expect("a valid request")
}
