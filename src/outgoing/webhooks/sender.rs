//! Follows the changes for one webhook, and sends it the events.

use std::future::pending;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::Method;
use hyper::header::{HeaderName, HeaderValue, USER_AGENT};
use tokio::time::timeout;

use super::answer::{Refusal, RefusalKind, accepted};
use super::delivery::{Delivered, Sender, deliver_all};
use super::message::{Event, request_id};
use super::resume::{Resume, first_progress};
use super::{PROGRESS_STEP, Webhook};
use crate::changes::Outdated;
use crate::http_client::Request;
use crate::input::NamePattern;
use crate::metrics::WarningKind;
use crate::outgoing::{Receiver, off_thread};
use crate::propose::Proposer;
use crate::runtime::WallClock;
use crate::state_machine::StateMachine;

/// Standard Webhooks gives receivers at least 15 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Only the head of an answer counts. After a longer body the connection is closed.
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
                "the webhook answers 410 Gone, and this node sends it nothing more: take it out of the settings"
            );
            pending().await
        })
    }
}

/// Another node sends to the webhook from now on, and knows how that goes.
struct TakesWarningBack<'w>(&'w Webhook);

impl Drop for TakesWarningBack<'_> {
    fn drop(&mut self) {
        self.0.warn(None);
    }
}

impl Webhook {
    /// Sets or takes back this node's warning about the webhook.
    fn warn(&self, warning: Option<String>) {
        self.metrics.warnings.set(WarningKind::Webhook, &self.name, warning);
    }

    /// Sends what happens, until the receiver wants no more.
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
            // Read before the history, which then has all changes up to this time.
            let now_ms = machine.with_registry(|registry| registry.now_ms());
            let part = match changes.after(position, &[]) {
                Ok(part) => part,
                Err(Outdated) => {
                    // Read before the event is sent: its receiver then reads the registry, which has all up to there.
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
            // Further changes may have the same time.
            self.delivered_ms.store(last_ms.unwrap_or(now_ms) - 1, Ordering::Relaxed);
            if part.is_last {
                // It also moves on while nothing happens.
                drop(timeout(PROGRESS_STEP, listener.changed()).await);
            }
        }
    }

    /// The events that this webhook wants of a change.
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
                "the webhook does not accept events; they are sent again until it does"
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
