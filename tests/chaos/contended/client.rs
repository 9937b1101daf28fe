//! A client that sends random operations to one node, one at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rs_registry_testkit::{Document, Request};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::history::{Done, History};
use super::plan::{Choices, Task};
use super::session::Session;
use crate::linearizability::{Action, Answer, Operation, Outcome, Registered, Status, Version};

/// Backoff after a failed operation, to avoid busy-looping against a dead node.
const BREATH: Duration = Duration::from_millis(100);
/// Longer than a round, so that no lease expires.
const LEASE_SECS: u32 = 24 * 60 * 60;

pub struct Client {
    pub number: u64,
    pub node: u64,
    pub session: Session,
    pub history: Arc<History>,
}

impl Client {
    /// Runs operations on the given instances until `stop` is set.
    pub async fn run(mut self, ids: Arc<Vec<String>>, choices: Choices, stop: Arc<AtomicBool>) {
        for choice in choices {
            sleep(choice.pause).await;
            if stop.load(Ordering::Relaxed) {
                return;
            }
            if self.operate(&ids[choice.instance], choice.task).await.is_none() {
                sleep(BREATH).await;
            }
        }
    }

    /// Runs one operation, records it in the history, and returns its response, if any.
    pub async fn operate(&mut self, id: &str, Task { action, patience }: Task) -> Option<Answer> {
        let request = request(&Document::new("CONTENDED", id).lease_secs(LEASE_SECS), action);
        let connected = self.session.connect().await;
        let invoked = self.history.now();
        let exchanged = if connected { self.session.exchange(&request, patience).await } else { None };
        let returned = self.history.now();
        let outcome = match (connected, exchanged) {
            (false, _) => Outcome::NotSent,
            (true, None) => Outcome::Unknown,
            (true, Some((status, body))) => outcome(action, status, &body).unwrap_or_else(|| {
                let text = String::from_utf8_lossy(&body);
                self.history
                    .odd(&format!("node {} returned {status} for {action:?} of {id}: {text}", self.node));
                Outcome::Unknown
            }),
        };
        let operation = Operation { action, invoked, returned, outcome };
        self.history.add(Done { client: self.number, node: self.node, instance: id.to_owned(), operation });
        operation.answer()
    }
}

fn request(document: &Document, action: Action) -> Request {
    let path = document.path();
    match action {
        Action::Register(Version(version)) => {
            document.clone().set("metadata", json!({"version": version.to_string()})).register()
        }
        Action::Renew => document.renew(),
        Action::Cancel => document.cancel(),
        Action::SetOverride(status) => Request::put(&format!("{path}/status?value={}", status.as_str())),
        Action::RemoveOverride(None) => Request::delete(&format!("{path}/status")),
        Action::RemoveOverride(Some(status)) => {
            Request::delete(&format!("{path}/status?value={}", status.as_str()))
        }
        Action::Read => Request::get(&format!("{path}?consistency=linearizable")).accept_json(),
    }
}

/// Classifies a response. Returns `None` if the response is never valid for the action.
fn outcome(action: Action, status: u16, body: &[u8]) -> Option<Outcome> {
    match (action, status) {
        (_, 503) => Some(Outcome::Unknown),
        (Action::Register(_), 204) => Some(Outcome::Answered(Answer::Done)),
        (Action::Register(_), _) => None,
        (_, 404) => Some(Outcome::Answered(Answer::NotFound)),
        (Action::Read, 200) => Some(Outcome::Answered(Answer::Shown(registered(body)?))),
        (_, 200) => Some(Outcome::Answered(Answer::Done)),
        _ => None,
    }
}

fn registered(body: &[u8]) -> Option<Registered> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let instance = &body["instance"];
    let version = Version(instance["metadata"]["version"].as_str()?.parse().ok()?);
    let status = Status::parse(instance["status"].as_str()?)?;
    let overridden = Status::parse(instance["overriddenStatus"].as_str()?)?;
    Some(Registered { version, status, overridden: Some(overridden).filter(|it| *it != Status::Unknown) })
}
