//! Simulated clients. Like real ones, they stick to one node, time out after a second, and fail over to the
//! next node. They report everything they observe to the invariant checker.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, header};
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry::http::AfterPause;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::faults::LONGEST_MS;
use super::host::{Answer, BEGIN_EPOCH_MS};
use super::last_word::Word;
use super::rules::{ClientWrite, Rules, UNNOTICED};
use super::wire::{NodeId, peer_addr};

const PATIENCE: Duration = Duration::from_secs(1);
/// The application that all instances belong to.
pub const APP: &str = "SIM";
const MEMBERS: &str = "/api/cluster/members";

/// A request to a node, and the channel for its response.
pub struct SentRequest {
    pub to: NodeId,
    pub request: Request<Body>,
    pub reply: oneshot::Sender<Answer>,
    /// Delay between the client abandoning the request and the node noticing the disconnect.
    pub noticed_after_ms: u64,
}

/// One client and its instance.
pub struct Client {
    id: String,
    duration_s: u64,
    word: Word,
    nodes: Vec<NodeId>,
    /// Index into `nodes` of the current node.
    at: usize,
    outbox: mpsc::UnboundedSender<SentRequest>,
    now_ms: Arc<AtomicU64>,
    lure: Arc<AtomicU64>,
    rules: Rules,
    rng: StdRng,
}

/// The handles that all clients share with the simulation.
#[derive(Clone)]
pub struct Access {
    pub nodes: Vec<NodeId>,
    pub outbox: mpsc::UnboundedSender<SentRequest>,
    pub now_ms: Arc<AtomicU64>,
    /// The paused node that clients should send their updates to, or 0 for none.
    pub lure: Arc<AtomicU64>,
    pub rules: Rules,
}

impl Client {
    pub fn new(id: &str, access: &Access, seed: u64) -> Self {
        let Access { nodes, outbox, now_ms, lure, rules } = access.clone();
        let mut rng = StdRng::seed_from_u64(seed);
        let duration_s = rng.random_range(5..=10);
        let at = rng.random_range(0..nodes.len());
        let word = Word::up(&mut rng);
        Self { id: id.to_owned(), duration_s, word, nodes, at, outbox, now_ms, lure, rules, rng }
    }

    /// Registers and renews until the end of the run.
    pub async fn renew_forever(mut self) {
        self.register().await;
        loop {
            self.renew_for(Duration::from_secs(3600)).await;
        }
    }

    /// Re-registers with new details every few seconds, and immediately on a node that was just paused.
    /// After a timeout it sends different details to the next node.
    pub async fn say_news(mut self) {
        loop {
            self.word = Word { since_ms: self.epoch_ms(), ..Word::any(&mut self.rng) };
            if self.register_once().await {
                let until_ms = self.now_ms() + self.rng.random_range(200..6000);
                while self.now_ms() < until_ms && !self.is_lured() {
                    self.renew_for(Duration::from_millis(500)).await;
                }
            }
        }
    }

    /// Switches to the paused node, if there is one. Returns whether the client switched.
    fn is_lured(&mut self) -> bool {
        let to = self.lure.load(Ordering::Relaxed);
        let place = self.nodes.iter().position(|node| *node == to).filter(|place| *place != self.at);
        self.at = place.unwrap_or(self.at);
        place.is_some()
    }

    /// Renews for a while, crashes, and re-registers well after its lease must have expired.
    pub async fn crash_sometimes(mut self) {
        loop {
            self.word = Word::any(&mut self.rng);
            self.register().await;
            let alive_s = self.rng.random_range(2..20);
            self.renew_for(Duration::from_secs(alive_s)).await;
            self.rules.died(&self.id, self.now_ms());
            let away_s = self.duration_s * 2 + self.rng.random_range(0..10);
            tokio::time::sleep(Duration::from_secs(away_s)).await;
        }
    }

    /// Renews just before or after the lease expires. Either response is valid, but the state must match it.
    pub async fn renew_at_the_last_moment(mut self) {
        loop {
            self.register().await;
            loop {
                let pause_ms = self.duration_s * 1000 - 100 + self.rng.random_range(0..700);
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                let sent_ms = self.now_ms();
                let path = self.heartbeat();
                match self.ask_until_answered(Method::PUT, &path, None).await.status {
                    200 => self.rules.acknowledged(&self.id, ClientWrite::Renew, sent_ms),
                    404 if self.rules.may_be_replaced(&self.id) => break,
                    404 => break self.rules.renewal_refused(&self.id, sent_ms),
                    status => self.rules.broken(format!("renewal of {} returned {status}", self.id)),
                }
            }
        }
    }

    /// Periodically cancels its lease. No read may return the instance afterward.
    pub async fn cancel_sometimes(mut self) {
        loop {
            self.register().await;
            let alive_s = self.rng.random_range(2..8);
            self.renew_for(Duration::from_secs(alive_s)).await;
            self.settle().await;
            self.cancel().await;
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(500..6000))).await;
        }
    }

    /// Increments a counter in its metadata.
    pub async fn count(mut self) {
        self.register().await;
        for number in 1.. {
            self.rules.counting(&self.id, number);
            let sent_ms = self.now_ms();
            let path = format!("/eureka/apps/{APP}/{}/metadata?count={number}", self.id);
            while self.ask_until_answered(Method::PUT, &path, None).await.status != 200 {}
            self.rules.counted(&self.id, number, sent_ms);
            self.settle().await;
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(200..1000))).await;
        }
    }

    /// Registers dozens of times per second to fill the log.
    pub async fn register_repeatedly(mut self) {
        loop {
            self.register().await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Alternates between setting and removing a status override.
    pub async fn override_status(mut self) {
        self.register().await;
        loop {
            self.change_status(Method::PUT, "OUT_OF_SERVICE").await;
            self.change_status(Method::DELETE, "UP").await;
        }
    }

    async fn change_status(&mut self, method: Method, status: &str) {
        let alive_s = self.rng.random_range(2..8);
        self.renew_for(Duration::from_secs(alive_s)).await;
        self.settle().await;
        let sent_ms = self.now_ms();
        let path = format!("/eureka/apps/{APP}/{}", self.id);
        let asked = format!("{path}/status?value={status}");
        match self.ask_until_answered(method, &asked, None).await.status {
            200 => self.rules.overridden(&self.id, status, sent_ms),
            other => self.rules.broken(format!("setting {} to {status} returned {other}", self.id)),
        }
        self.settle().await;
        self.at = self.rng.random_range(0..self.nodes.len());
        let read = self.ask(Method::GET, &format!("{path}?consistency=linearizable"), None).await;
        let Some(answer) = read.filter(|answer| answer.status < 500) else {
            return;
        };
        let found = text_in(&answer.body, "/instance/status");
        if found.as_deref() != Some(status) {
            self.rules.broken(format!("{}: expected {status}, got {found:?} ({})", self.id, answer.status));
        }
    }

    /// Reads another client's counter with linearizable reads.
    pub async fn read_linearizable(mut self) {
        let path = format!("/eureka/apps/{APP}/{}?consistency=linearizable", self.id);
        loop {
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(100..900))).await;
            self.at = self.rng.random_range(0..self.nodes.len());
            let least = self.rules.least_count(&self.id);
            let Some(answer) = self.ask(Method::GET, &path, None).await else {
                continue;
            };
            let node = self.nodes[self.at];
            match answer.status {
                200 => self.rules.check_count(&self.id, node, least, counted_in(&answer.body)),
                404 if least.is_some() => {
                    self.rules.broken(format!("linearizable read on node {node} did not find {}", self.id));
                }
                _ => {}
            }
        }
    }

    /// Lists all instances on each node in turn. Every response must include the steadily renewing clients.
    pub async fn read_all_instances(mut self) {
        loop {
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(100..600))).await;
            self.at = (self.at + 1) % self.nodes.len();
            let path = format!("/eureka/apps/{APP}");
            if let Some(answer) =
                self.ask(Method::GET, &path, None).await.filter(|answer| answer.status < 500)
            {
                let shown = String::from_utf8_lossy(&answer.body);
                self.rules.check_list(self.nodes[self.at], answer.status, &shown);
            }
        }
    }

    /// Acts as an operator who adds a node and later removes it, disconnecting during each voter change.
    pub async fn change_members(mut self, node: NodeId, until_ms: u64) {
        let member = json!({"node_id": node, "peer_addr": peer_addr(node)});
        while !self.rules.is_member(node) && self.now_ms() < until_ms {
            self.pause_s(1..5).await;
            self.ask_for(Duration::from_secs(5), Method::POST, MEMBERS, Some(&member)).await;
        }
        let promotion = format!("{MEMBERS}/{node}/promote");
        while !self.rules.is_to_vote(node) && self.now_ms() < until_ms {
            self.pause_s(1..5).await;
            self.ask_and_disconnect(Method::POST, &promotion, Some(&json!({}))).await;
        }
        self.pause_s(5..20).await;
        while self.rules.votes(node) && self.now_ms() < until_ms {
            self.ask_and_disconnect(Method::DELETE, &format!("{MEMBERS}/{node}"), None).await;
            self.pause_s(1..5).await;
        }
    }

    async fn ask_and_disconnect(&mut self, method: Method, path: &str, body: Option<&Value>) {
        self.at = self.rng.random_range(0..self.nodes.len());
        // A membership change takes about 10 ms, half of it in joint consensus.
        let patience_ms = self.rng.random_range(2..12);
        self.rules.trace(format!("{method} {path} at node {} for {patience_ms} ms", self.nodes[self.at]));
        self.ask_for(Duration::from_millis(patience_ms), method, path, body).await;
    }

    async fn pause_s(&mut self, seconds: Range<u64>) {
        tokio::time::sleep(Duration::from_secs(self.rng.random_range(seconds))).await;
    }

    async fn register(&mut self) {
        self.word.since_ms = self.epoch_ms();
        while !self.register_once().await {}
    }

    /// Sends one registration attempt, and fails over if it gets no response.
    async fn register_once(&mut self) -> bool {
        let Word { status, ip_addr, port, since_ms } = &self.word;
        let body = json!({"instance": {
            "instanceId": self.id, "app": APP, "hostName": "host", "ipAddr": ip_addr, "status": status.as_str(),
            "port": {"$": port, "@enabled": "true"}, "lastDirtyTimestamp": since_ms.to_string(),
            "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
            "leaseInfo": {"durationInSecs": self.duration_s, "renewalIntervalInSecs": self.duration_s / 3},
        }});
        self.rules.registering(&self.id, self.duration_s * 1000, self.word.clone());
        let sent_ms = self.now_ms();
        match self.ask_once(Method::POST, &format!("/eureka/apps/{APP}"), Some(&body)).await {
            Some(Answer { status: 204, .. }) => {
                self.rules.acknowledged(&self.id, ClientWrite::Register, sent_ms);
                return true;
            }
            Some(answer) => {
                self.rules.broken(format!("registration of {} returned {}", self.id, answer.status));
                tokio::time::sleep(PATIENCE).await;
            }
            None => self.rules.registration_given_up(&self.id),
        }
        false
    }

    fn heartbeat(&self) -> String {
        let Word { status, since_ms, .. } = &self.word;
        format!("/eureka/apps/{APP}/{}?status={}&lastDirtyTimestamp={since_ms}", self.id, status.as_str())
    }

    async fn renew_for(&mut self, time: Duration) {
        let until = tokio::time::Instant::now() + time;
        while tokio::time::Instant::now() < until {
            let pause_ms = self.duration_s * 1000 / 3;
            let pause = tokio::time::Instant::now() + Duration::from_millis(pause_ms);
            tokio::time::sleep_until(pause.min(until)).await;
            let path = self.heartbeat();
            loop {
                let sent_ms = self.now_ms();
                match self.ask_until_answered(Method::PUT, &path, None).await.status {
                    200 => break self.rules.acknowledged(&self.id, ClientWrite::Renew, sent_ms),
                    404 if self.rules.may_be_replaced(&self.id) => break Box::pin(self.register()).await,
                    status => self.rules.broken(format!("renewal of {} returned {status}", self.id)),
                }
                tokio::time::sleep(PATIENCE).await;
            }
        }
    }

    /// Renews until no failed request can still commit, since a late commit could undo the next action.
    async fn settle(&mut self) {
        self.renew_for(Duration::from_secs(1)).await;
        while !self.rules.is_settled(&self.id) {
            self.renew_for(Duration::from_secs(1)).await;
        }
    }

    async fn cancel(&mut self) {
        let path = format!("/eureka/apps/{APP}/{}", self.id);
        let sent_ms = self.now_ms();
        self.rules.cancelling(&self.id);
        self.ask_until_answered(Method::DELETE, &path, None).await;
        self.rules.cancelled(&self.id, sent_ms);
        // Read from the node that acknowledged the cancel, then linearizably from a random node.
        let answer = self.ask(Method::GET, &path, None).await;
        let linearizable = format!("{path}?consistency=linearizable");
        self.at = self.rng.random_range(0..self.nodes.len());
        let other = self.ask(Method::GET, &linearizable, None).await;
        for answer in [answer, other].into_iter().flatten().filter(|answer| answer.status == 200) {
            self.rules.broken(format!("read of canceled {} returned {}", self.id, answer.status));
        }
    }

    /// Retries a request across nodes until it gets a non-5xx response.
    async fn ask_until_answered(&mut self, method: Method, path: &str, body: Option<&Value>) -> Answer {
        loop {
            if let Some(answer) = self.ask_once(method.clone(), path, body).await {
                return answer;
            }
        }
    }

    /// Sends a request to the current node, and fails over on a timeout or 5xx.
    async fn ask_once(&mut self, method: Method, path: &str, body: Option<&Value>) -> Option<Answer> {
        let answer = self.ask(method, path, body).await.filter(|answer| answer.status < 500);
        if answer.is_none() {
            self.at = (self.at + 1) % self.nodes.len();
            self.rules.request_failed(&self.id, self.now_ms());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        answer
    }

    async fn ask(&self, method: Method, path: &str, body: Option<&Value>) -> Option<Answer> {
        self.ask_for(PATIENCE, method, path, body).await
    }

    async fn ask_for(
        &self,
        patience: Duration,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Option<Answer> {
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, "application/json")
            .body(body.map_or(Body::empty(), |body| Body::from(body.to_string())))
            .expect("a request");
        if self.duration_s.is_multiple_of(2) {
            request.extensions_mut().insert(AfterPause);
        }
        let (reply, answer) = oneshot::channel();
        let noticed_after_ms = if self.id.starts_with(UNNOTICED) { LONGEST_MS } else { 0 };
        drop(self.outbox.send(SentRequest { to: self.nodes[self.at], request, reply, noticed_after_ms }));
        tokio::time::timeout(patience, answer).await.ok()?.ok()
    }

    fn epoch_ms(&self) -> i64 {
        BEGIN_EPOCH_MS + self.now_ms().cast_signed()
    }

    fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::Relaxed)
    }
}

fn counted_in(body: &Bytes) -> u64 {
    text_in(body, "/instance/metadata/count").and_then(|count| count.parse().ok()).unwrap_or(0)
}

fn text_in(body: &Bytes, pointer: &str) -> Option<String> {
    let document: Value = serde_json::from_slice(body).unwrap_or_default();
    document.pointer(pointer).and_then(Value::as_str).map(str::to_owned)
}
