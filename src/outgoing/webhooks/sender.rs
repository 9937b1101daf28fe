//! Subscribes to the change feed on behalf of one webhook and delivers its events.

use std::future::pending;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::Method;
use hyper::header::{HeaderName, HeaderValue, USER_AGENT};
use rs_registry_support::http_client::Request;
use rs_registry_support::input::NamePattern;
use rs_registry_support::metrics::WarningKind;
use rs_registry_support::runtime::WallClock;
use tokio::time::timeout;

use super::answer::{Refusal, RefusalKind, accepted};
use super::delivery::{Delivered, Sender, deliver_all};
use super::message::{Event, request_id};
use super::resume::{Resume, first_progress};
use super::{PROGRESS_STEP, Webhook};
use crate::changes::Outdated;
use crate::outgoing::{Receiver, off_thread};
use crate::raft::propose::Proposer;
use crate::state_machine::StateMachine;

/// The Standard Webhooks specification recommends at least 15 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Only the status and headers matter. If the body exceeds this size, the connection is closed.
const MAX_ANSWER_BYTES: usize = 64 * 1024;

const ID: HeaderName = HeaderName::from_static("webhook-id");
const TIMESTAMP: HeaderName = HeaderName::from_static("webhook-timestamp");
const SIGNATURE: HeaderName = HeaderName::from_static("webhook-signature");

impl Receiver for Webhook {
    fn kind(&self) -> &'static str {
        "webhook"
    }

    fn key(&self) -> &str {
        &self.progress_key
    }

    fn received_ms(&self) -> Option<i64> {
        Some(self.delivered_ms.load(Ordering::Relaxed)).filter(|ms| *ms > 0)
    }

    fn progress_step_ms(&self) -> i64 {
        PROGRESS_STEP.as_millis() as i64
    }

    fn send<'s>(&'s self, machine: &'s StateMachine, _: &'s Proposer) -> BoxFuture<'s, ()> {
        Box::pin(async move {
            let _silence = TakesWarningBack(self);
            self.follow(machine).await;
            tracing::warn!(
                webhook = self.name,
                "the webhook answers 410 Gone, and this node sends it nothing more: remove it from the configuration"
            );
            pending().await
        })
    }
}

/// Clears this node's webhook warning on drop, because the next leader takes over delivery and reporting.
struct TakesWarningBack<'w>(&'w Webhook);

impl Drop for TakesWarningBack<'_> {
    fn drop(&mut self) {
        self.0.warn(None);
    }
}

impl Webhook {
    /// Sets or clears this node's warning about the webhook.
    fn warn(&self, warning: Option<String>) {
        self.metrics.warnings.set(WarningKind::Webhook, &self.name, warning);
    }

    /// Delivers changes until the receiver returns 410 Gone.
    async fn follow(&self, machine: &StateMachine) {
        let changes = machine.changes();
        let listener = changes.listen(&[]);
        let resume = machine.with_registry(|registry| {
            let known_ms = registry.peer_progress().get(&self.progress_key).copied();
            let delivered_ms = known_ms.unwrap_or_else(|| first_progress(registry, changes));
            self.delivered_ms.store(delivered_ms, Ordering::Relaxed);
            Resume::after(delivered_ms, registry, machine.view(), changes)
        });
        let mut position = resume.position;
        let (history, wanted, applications) = (changes.clone(), self.subscription, self.applications.clone());
        let missed = move || Self::wanted(resume.missed(&history, wanted), &applications).collect();
        let mut delivered = deliver_all(off_thread(missed).await, self).await;
        while delivered != Delivered::Gone {
            // Read the time before the feed, so that the feed includes every change up to it.
            let now_ms = machine.with_registry(|registry| registry.now_ms());
            let part = match changes.after(position, &[]) {
                Ok(part) => part,
                Err(Outdated) => {
                    // Take the position before sending. The receiver then refetches the registry, which
                    // includes everything up to that position.
                    position = changes.since();
                    self.counts.missed.inc();
                    delivered = deliver_all(vec![Event::missed(now_ms)], self).await;
                    continue;
                }
            };
            let last_ms = part.changes.last().map(|recorded| recorded.at_ms).filter(|_| !part.is_last);
            let (changes, applications) = (part.changes, self.applications.clone());
            let events = move || {
                let events = changes.iter().flat_map(|it| Event::of(it, wanted)).collect();
                Self::wanted(events, &applications).collect()
            };
            let mut events: Vec<Event> = off_thread(events).await;
            if !events.is_empty() {
                if delivered == Delivered::NotFound {
                    events.insert(0, Event::missed(now_ms));
                }
                delivered = deliver_all(events, self).await;
            }
            position = part.position;
            // Subtract one because further changes may share this timestamp.
            self.delivered_ms.store(last_ms.unwrap_or(now_ms) - 1, Ordering::Relaxed);
            if part.is_last {
                // Wake up periodically so that progress also advances while idle.
                drop(timeout(PROGRESS_STEP, listener.changed()).await);
            }
        }
    }

    /// Keeps the events that match the webhook's application patterns, and those without an application.
    fn wanted(events: Vec<Event>, applications: &[NamePattern]) -> impl Iterator<Item = Event> {
        let is_wanted = |event: &Event| match &event.application {
            Some(application) if !applications.is_empty() => {
                applications.iter().any(|pattern| pattern.matches(application))
            }
            _ => true,
        };
        events.into_iter().filter(is_wanted)
    }
}

impl Sender for Webhook {
    async fn send(&self, events: &[Event]) -> Result<(), Refusal> {
        let failed = |reason| Refusal { kind: RefusalKind::Other, reason };
        let (id, body) = (request_id(events), Bytes::from(self.format.body(&self.cluster_name, events)));
        let timestamp = WallClock::system().epoch_ms() / 1000;
        let mut request = Request::new(Method::POST, &self.url, self.rest_of_url.clone())
            .with_header(ID, HeaderValue::try_from(&id).map_err(|error| failed(error.to_string()))?)
            .header(USER_AGENT, concat!("rs-registry/", env!("CARGO_PKG_VERSION")))
            .with_header(TIMESTAMP, timestamp.into());
        if let Some(secrets) = &self.secrets {
            let signatures = HeaderValue::try_from(secrets.sign(&id, timestamp, &body));
            request = request.with_header(SIGNATURE, signatures.map_err(|error| failed(error.to_string()))?);
        }
        let request = request.body("application/json", body);
        let answer = self.client.status(request, ANSWER_TIMEOUT, MAX_ANSWER_BYTES).await;
        accepted(&answer.map_err(|error| failed(error.to_string()))?)?;
        self.counts.events.inc_by(events.len() as u64);
        self.warn(None);
        Ok(())
    }

    fn refused(&self, refusal: &Refusal, tries: u32) {
        self.counts.failures.inc();
        let name = &self.name;
        self.warn(Some(format!("the webhook {name} does not accept events: {}", refusal.reason)));
        if tries == 1 {
            let Refusal { kind, reason } = refusal;
            let wait_s = if let RefusalKind::Busy(wait) = kind { Some(wait.as_secs()) } else { None };
            tracing::warn!(
                webhook = self.name,
                reason,
                wait_s,
                "the webhook does not accept events; retrying"
            );
        }
    }

    fn recovered(&self) {
        tracing::info!(webhook = self.name, "the webhook accepts events again");
    }

    fn given_up(&self, events: usize, reason: &str) {
        self.counts.missed.inc_by(events as u64);
        tracing::warn!(webhook = self.name, reason, events, "events were not sent to the webhook in time");
    }
}
