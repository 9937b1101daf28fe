//! The registry client for `run`. It sticks to the last node that responded and fails over to the next.
//!
//! Before each write it checks who holds the registration, and never modifies another process's. The check is
//! not atomic: a process that registers between the check and the write loses its lease, and registers again
//! on its next renewal.

use std::net::IpAddr;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use hyper::{Method, StatusCode, header};
use rs_registry_core::registry::LaneName;
use rs_registry_support::http_client::{Request, ServerUrl};
use rs_registry_support::runtime::WallClock;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::health::Status;
use super::holder::{Found, Holder};
use super::instance::Instance;
use super::lifecycle::{DrainOutcome, DrainRules};
use super::registration::{Write, WriteOutcome};
use crate::cli::admin_client::{ANSWER_MAX_BYTES, AdminAnswer, AdminClient};
use crate::cli::credentials::HOW_TO_GIVE;
use crate::cli::drain::peers::peer_duration;
use crate::cli::drain::progress::behind;
use crate::cli::instances::{path_of, segment};
use crate::cli::one_line;
use crate::cli::table::plain;

/// A node completes a write, or reports that it has no quorum, within 2 seconds.
const PATIENCE: Duration = Duration::from_secs(4);
/// Extra time allowed for a drain response beyond the requested timeout.
const DRAIN_DELAY: Duration = Duration::from_secs(10);
/// Stays below the 15 s default route timeout of an Envoy proxy in front of the registry.
const LONGEST_DRAIN_REQUEST: Duration = Duration::from_secs(10);

pub struct Registry {
    client: AdminClient,
    instance: Instance,
    /// The lane in which the instance is registered.
    lane: Option<LaneName>,
    /// The index of the node to try first.
    current: watch::Sender<usize>,
    /// The `lastDirtyTimestamp` that identifies the last registration sent; 0 before the first.
    registered_ms: AtomicI64,
}

impl Registry {
    pub fn new(client: AdminClient, instance: Instance, lane: Option<LaneName>) -> Self {
        let current = watch::Sender::new(0);
        Self { client, instance, lane, current, registered_ms: AtomicI64::new(0) }
    }

    pub async fn write(&self, write: Write) -> WriteOutcome {
        let begin = *self.current.borrow();
        let mut last = String::new();
        for attempt in 0..self.client.node_count() {
            let place = (begin + attempt) % self.client.node_count();
            match self.write_at(place, write).await {
                Ok(outcome) => {
                    self.move_to(place);
                    return outcome;
                }
                Err(error) => last = one_line(&error),
            }
        }
        WriteOutcome::Failed(last)
    }

    async fn write_at(&self, place: usize, write: Write) -> anyhow::Result<WriteOutcome> {
        let node = &self.node(place)?;
        let ip = self.instance.address.towards(node).await?;
        let found = self.find(node, ip).await?;
        let request = match (write, found.holder) {
            (_, Holder::Newer(address)) => return Ok(WriteOutcome::Replaced(address)),
            (Write::Register(status), _) => {
                if found.is_overridden && self.registered_ms.load(Ordering::Relaxed) == 0 {
                    // The override targeted the previous process with this ID. Deregistering clears it.
                    self.send(Request::new(Method::DELETE, node, self.path()), PATIENCE).await?;
                }
                self.registering(node, ip, status, found.dirty_ms)
            }
            (Write::Renew, Holder::This) => Request::new(Method::PUT, node, self.path()),
            (Write::Cancel, Holder::This) => Request::new(Method::DELETE, node, self.path()),
            (Write::Renew | Write::Cancel, _) => return Ok(WriteOutcome::NoLease),
        };
        let answer = self.send(request, PATIENCE).await?;
        match answer.status {
            status if status.is_success() => Ok(WriteOutcome::Done),
            StatusCode::NOT_FOUND if !matches!(write, Write::Register(_)) => Ok(WriteOutcome::NoLease),
            _ => Err(refusal(node, &answer)),
        }
    }

    /// Reads the stored registration and determines its holder. `ip` is this process's address.
    async fn find(&self, node: &ServerUrl, ip: IpAddr) -> anyhow::Result<Found> {
        // The last write may have gone through another node.
        let path = format!("{}?consistency=linearizable", self.path());
        let answer = self.send(Request::new(Method::GET, node, path), PATIENCE).await?;
        let registered_ms = self.registered_ms.load(Ordering::Relaxed);
        match answer.status {
            StatusCode::OK => {
                Ok(Found::of(&answer.body["instance"], (ip, self.instance.port), registered_ms))
            }
            StatusCode::NOT_FOUND => Ok(Found::NOTHING),
            _ => Err(refusal(node, &answer)),
        }
    }

    /// Builds a registration whose timestamp is newer than `dirty_ms`, regardless of clock skew.
    fn registering<'n>(&self, node: &'n ServerUrl, ip: IpAddr, status: Status, dirty_ms: i64) -> Request<'n> {
        let registered_ms = WallClock::system().epoch_ms().max(dirty_ms.saturating_add(1));
        // Store it first: the request may be applied even if no response arrives.
        self.registered_ms.store(registered_ms, Ordering::Relaxed);
        let document = self.instance.document(ip, status, registered_ms).to_string();
        let lane = self.lane.as_ref().map(|lane| format!("/lane-{lane}")).unwrap_or_default();
        let path = format!("/eureka{lane}/apps/{}", segment(&self.instance.app));
        Request::new(Method::POST, node, path).body("application/json", document)
    }

    /// The path of the instance. In a lane it uses the lane-qualified application name, because the lane URL
    /// could resolve to a baseline instance with the same ID.
    fn path(&self) -> String {
        let app = &self.instance.app;
        match &self.lane {
            Some(lane) => path_of(&lane.application(app), &self.instance.id),
            None => path_of(app, &self.instance.id),
        }
    }

    /// Takes the instance out of service and waits until its callers have seen the change.
    pub async fn drain(&self, rules: DrainRules) -> DrainOutcome {
        let mut current = self.current.subscribe();
        let place = *current.borrow_and_update();
        tokio::select! {
            drained = self.drain_at(place, rules) => drained.unwrap_or_else(|error| {
                self.move_to((place + 1) % self.client.node_count());
                DrainOutcome::Failed(one_line(&error))
            }),
            // A renewal failed over, so this node is unresponsive.
            _ = current.changed() => DrainOutcome::Failed("the node stopped responding".to_owned()),
        }
    }

    async fn drain_at(&self, place: usize, rules: DrainRules) -> anyhow::Result<DrainOutcome> {
        let node = self.node(place)?;
        let ip = self.instance.address.towards(&node).await?;
        if matches!(self.find(&node, ip).await?.holder, Holder::Nobody | Holder::Newer(_)) {
            // Callers may still have the instance cached.
            return Ok(DrainOutcome::Unwatched);
        }
        let deadline = Instant::now() + rules.timeout;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let timeout = left.min(LONGEST_DRAIN_REQUEST);
            let path = format!(
                "{}/status?value=OUT_OF_SERVICE&wait=readers&settle=0ms&peer_wait=0ms&timeout={}ms",
                self.path(),
                timeout.as_millis()
            );
            let answer = self.send(Request::new(Method::PUT, &node, path), timeout + DRAIN_DELAY).await?;
            match drain_outcome(&answer) {
                Some(DrainOutcome::Behind(_)) if left > timeout => {}
                Some(DrainOutcome::AllKnow) => {
                    sleep(rules.settle).await;
                    return Ok(DrainOutcome::AllKnow);
                }
                outcome => return outcome.ok_or_else(|| refusal(&node, &answer)),
            }
        }
    }

    async fn send(&self, request: Request<'_>, patience: Duration) -> anyhow::Result<AdminAnswer> {
        let request = request.header(header::ACCEPT, "application/json");
        let answer = self.client.client.send(request, patience, ANSWER_MAX_BYTES).await?;
        Ok(AdminAnswer::new(answer.status, &answer.body))
    }

    fn node(&self, place: usize) -> anyhow::Result<ServerUrl> {
        self.client.node(place)
    }

    fn move_to(&self, place: usize) {
        self.current.send_if_modified(|current| std::mem::replace(current, place) != place);
    }
}

/// Returns `None` if the response is not a drain result.
fn drain_outcome(answer: &AdminAnswer) -> Option<DrainOutcome> {
    match (answer.status, answer.body["state"].as_str()) {
        (StatusCode::OK, Some("drained")) => Some(match peer_duration(&answer.body, "worst_case_ms") {
            Some(worst_case) => DrainOutcome::PeersPending { worst_case },
            None => DrainOutcome::AllKnow,
        }),
        (StatusCode::GATEWAY_TIMEOUT, Some("timed_out")) => Some(DrainOutcome::Behind(behind(&answer.body))),
        // Eureka servers and older nodes respond immediately. A missing instance cannot be tracked either,
        // but callers may still have it cached.
        (StatusCode::OK | StatusCode::NOT_FOUND, _) => Some(DrainOutcome::Unwatched),
        _ => None,
    }
}

fn refusal(node: &ServerUrl, answer: &AdminAnswer) -> anyhow::Error {
    let authority = node.authority();
    match answer.status {
        StatusCode::UNAUTHORIZED => {
            anyhow::anyhow!("{authority} returned 401: {HOW_TO_GIVE}")
        }
        StatusCode::NOT_FOUND => {
            anyhow::anyhow!("{authority} returned 404; check that the URL points to a node")
        }
        status => match answer.body.as_str().map(str::trim) {
            Some(text) if !text.is_empty() => {
                anyhow::anyhow!("{authority} returned {status}: {}", plain(text))
            }
            // Older nodes send no reason.
            _ if status == StatusCode::FORBIDDEN => {
                anyhow::anyhow!("{authority} returned 403; the user needs the write role")
            }
            _ => anyhow::anyhow!("{authority} returned {status}"),
        },
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_answer_to_a_drain_says_who_does_not_know() {
        let outcome = |status, body| drain_outcome(&AdminAnswer { status, body });
        let drained = json!({"state": "drained", "index": 7});
        assert_eq!(outcome(StatusCode::OK, drained), Some(DrainOutcome::AllKnow));
        let timed_out =
            json!({"state": "timed_out", "behind": [{"name": "BILLING (10.0.0.7)"}], "behind_count": 9});
        let named = DrainOutcome::Behind("9 callers: BILLING (10.0.0.7); …".to_owned());
        assert_eq!(outcome(StatusCode::GATEWAY_TIMEOUT, timed_out), Some(named));
        assert_eq!(outcome(StatusCode::OK, json!("")), Some(DrainOutcome::Unwatched));
        assert_eq!(outcome(StatusCode::NOT_FOUND, json!("")), Some(DrainOutcome::Unwatched));
        for status in [StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT, StatusCode::CONFLICT] {
            assert_eq!(outcome(status, json!("")), None, "retryable on another node");
        }
    }
}
