//! The transport and the scheduler of a default Spring Cloud client, at a fifteenth of real time.
//!
//! This follows `SessionedEurekaHttpClient`, `RetryableEurekaHttpClient`, `ZoneAffinityClusterResolver` and
//! `TimedSupervisorTask` of eureka-client 2.0.6. A process has one transport for writes and another for fetches.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, header};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::client::{ClientContext, ClientRequest};
use super::host::SimResponse;
use super::network::NodeId;

/// Between heartbeats, and between fetches.
pub const INTERVAL: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(20);
const READ_TIMEOUT_MS: u64 = 12_000;
const SHUFFLE_INTERVAL_MS: u64 = 20_000;
const SESSION_MS: Range<u64> = 40_000..120_000;
const ATTEMPTS: usize = 3;
/// The real supervisor allows a task one interval. The nodes' write timeout is not scaled, and a 503 never takes that
/// long in real time, so this applies to each attempt and exceeds the write timeout.
const SUPERVISOR_TIMEOUT: Duration = Duration::from_millis(2500);
/// Distant nodes need this many round trips longer to detect a frozen node. That time is not scaled either, and an
/// undetected freeze never outlasts the real supervisor's 30 s.
const ROUND_TRIPS_PER_FREEZE_DETECTION: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallError {
    /// The supervisor gave up. The task does not fail over, and the next one is delayed.
    Interrupted,
    Failed,
}

/// Spring builds a new HTTP client, with an empty cookie store, whenever it picks a node.
struct NodeClient {
    node: NodeId,
    cookie: Option<String>,
    /// When the first request that hangs runs into the read timeout, and its response.
    hanging: Option<(u64, oneshot::Receiver<SimResponse>)>,
}

pub struct SpringTransport {
    context: ClientContext,
    rng: StdRng,
    urls: Vec<NodeId>,
    next_shuffle_ms: u64,
    session_end_ms: u64,
    quarantined: BTreeSet<NodeId>,
    current: Option<NodeClient>,
    delay: Duration,
    /// Only Netflix's client 1.x has these, one for each host name.
    jars: Option<BTreeMap<NodeId, String>>,
    /// Increases whenever it picks a node.
    pub generation: u64,
}

impl SpringTransport {
    /// Starts at a random point of a session.
    pub fn new(context: &ClientContext, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        Self {
            context: context.clone(),
            urls: context.nodes.clone(),
            next_shuffle_ms: 0,
            session_end_ms: rng.random_range(0..SESSION_MS.end),
            quarantined: BTreeSet::new(),
            current: None,
            delay: INTERVAL,
            jars: None,
            generation: 0,
            rng,
        }
    }

    /// Makes it keep each node's cookie while it uses another node.
    pub fn with_cookie_jars(self) -> Self {
        Self { jars: Some(BTreeMap::new()), ..self }
    }

    pub fn has_cookie_jars(&self) -> bool {
        self.jars.is_some()
    }

    pub fn current_node(&self) -> Option<NodeId> {
        self.current.as_ref().map(|client| client.node)
    }

    /// Another client, whose only URL is the node that this one uses.
    pub fn for_current_node(&self) -> Self {
        let urls = self.current.iter().map(|client| client.node).collect();
        Self { urls, ..Self::new(&self.context, 0) }
    }

    pub fn now_ms(&self) -> u64 {
        self.context.now_ms.load(Ordering::Relaxed)
    }

    /// Waits until the supervisor runs the task again.
    pub async fn wait_after(&mut self, result: Result<(), CallError>) {
        let has_timed_out = result == Err(CallError::Interrupted);
        self.delay = if has_timed_out { (self.delay * 2).min(MAX_BACKOFF) } else { INTERVAL };
        sleep(self.delay).await;
    }

    /// Has the effect of a failed request.
    pub fn disconnect(&mut self) {
        self.current = None;
    }

    pub async fn call(
        &mut self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<SimResponse, CallError> {
        self.run_timers();
        if self.quarantined.len() >= self.urls.len() * 66 / 100 {
            self.quarantined.clear();
        }
        let candidates: Vec<NodeId> =
            self.urls.iter().copied().filter(|node| !self.quarantined.contains(node)).collect();
        let mut candidates = candidates.into_iter();
        for _ in 0..ATTEMPTS {
            let is_new = self.current.is_none();
            let mut client = match self.current.take() {
                Some(client) => client,
                None => {
                    let node = candidates.next().ok_or(CallError::Failed)?;
                    let cookie = self.jars.as_ref().and_then(|jars| jars.get(&node)).cloned();
                    NodeClient { node, cookie, hanging: None }
                }
            };
            self.generation += u64::from(is_new);
            let read_deadline_ms = self.now_ms() + READ_TIMEOUT_MS;
            let mut response = self.send(&client, method.clone(), path, body);
            match timeout(self.supervisor_timeout(), &mut response).await {
                Ok(Ok(response)) if response.status < 500 => {
                    let cookie = set_cookie(&response).or(client.cookie);
                    if let Some((jars, cookie)) = self.jars.as_mut().zip(cookie.clone()) {
                        jars.insert(client.node, cookie);
                    }
                    self.current = Some(NodeClient { node: client.node, cookie, hanging: None });
                    return Ok(response);
                }
                Ok(_) => self.quarantined.extend(is_new.then_some(client.node)),
                Err(_) => {
                    client.hanging.get_or_insert((read_deadline_ms, response));
                    self.current = Some(client);
                    return Err(CallError::Interrupted);
                }
            }
        }
        Err(CallError::Failed)
    }

    fn supervisor_timeout(&self) -> Duration {
        let detection_delay_ms = ROUND_TRIPS_PER_FREEZE_DETECTION * self.context.round_trip_ms;
        SUPERVISOR_TIMEOUT + Duration::from_millis(detection_delay_ms)
    }

    fn run_timers(&mut self) {
        let now_ms = self.now_ms();
        if now_ms >= self.next_shuffle_ms {
            self.urls.shuffle(&mut self.rng);
            self.next_shuffle_ms = now_ms + SHUFFLE_INTERVAL_MS;
        }
        if now_ms >= self.session_end_ms {
            self.current = None;
            self.quarantined.clear();
            self.session_end_ms = now_ms + self.rng.random_range(SESSION_MS);
        }
        // The remaining attempts of an interrupted task fail instantly, which overflows and resets the quarantine.
        let hanging = self.current.as_ref().and_then(|client| client.hanging.as_ref());
        if hanging.is_some_and(|(deadline_ms, response)| now_ms >= *deadline_ms && response.is_empty()) {
            self.current = None;
            self.quarantined.clear();
        }
    }

    fn send(
        &self,
        client: &NodeClient,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> oneshot::Receiver<SimResponse> {
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json");
        if let Some(cookie) = &client.cookie {
            request = request.header(header::COOKIE, cookie);
        }
        let body = body.map_or(Body::empty(), |body| Body::from(body.to_string()));
        let (reply, response) = oneshot::channel();
        drop(self.context.outbox.send(ClientRequest {
            from: None,
            to: client.node,
            request: request.body(body).expect("a request"),
            reply,
            // An interrupt does not close the socket.
            disconnect_delay_ms: READ_TIMEOUT_MS,
        }));
        response
    }
}

fn set_cookie(response: &SimResponse) -> Option<String> {
    let header = response.headers.get(header::SET_COOKIE)?.to_str().ok()?;
    Some(header.split(';').next()?.to_owned())
}
