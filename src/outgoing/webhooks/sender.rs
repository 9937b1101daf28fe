//! Subscribes to the change feed on behalf of one webhook and delivers its events.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::Method;
use hyper::header::{HeaderName, HeaderValue, USER_AGENT};
use rs_registry_support::http_client::{ClientRequest, HttpClientError};
use rs_registry_support::input::NamePattern;
use rs_registry_support::metrics::WarningKind;
use rs_registry_support::runtime::{WallClock, run_blocking};
use tokio::time::timeout;

use super::delivery::{
    DeliveryFailure, DeliveryFailureKind, DeliveryOutcome, WebhookSender, check_response, deliver_all,
};
use super::message::{WebhookEvent, request_id};
use super::resume::{ResumePoint, initial_progress};
use super::{CHECKPOINT_INTERVAL, Webhook};
use crate::alerting::HealthMonitor;
use crate::changes::PositionOutOfRange;
use crate::outgoing::ChangeSink;
use crate::propose::Proposer;
use crate::quota::RegistryQuota;
use crate::state_machine::StateMachine;

/// The Standard Webhooks specification recommends at least 15 s.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// Only the status and headers matter. If the body exceeds this size, the connection is closed.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;

const ID_HEADER: HeaderName = HeaderName::from_static("webhook-id");
const TIMESTAMP_HEADER: HeaderName = HeaderName::from_static("webhook-timestamp");
const SIGNATURE_HEADER: HeaderName = HeaderName::from_static("webhook-signature");

impl ChangeSink for Webhook {
    fn kind(&self) -> &'static str {
        "webhook"
    }

    fn key(&self) -> &str {
        &self.progress_key
    }

    fn received_ms(&self) -> Option<i64> {
        Some(self.delivered_ms.load(Ordering::Relaxed)).filter(|ms| *ms > 0)
    }

    fn checkpoint_step_ms(&self) -> i64 {
        CHECKPOINT_INTERVAL.as_millis() as i64
    }

    fn run<'s>(
        &'s self,
        machine: &'s StateMachine,
        proposer: &'s Proposer,
        health: &'s Arc<HealthMonitor>,
        _: &'s RegistryQuota,
    ) -> BoxFuture<'s, ()> {
        Box::pin(async move {
            let _guard = ClearWarningOnDrop(self);
            if self.subscription.is_for_alerts() {
                self.deliver_alerts(machine, proposer, health).await;
            } else {
                self.deliver_changes(machine).await;
            }
            tracing::warn!(
                webhook = self.name,
                "webhook returned 410 Gone; this node has stopped delivery. Remove it from the \
                 configuration"
            );
            pending().await
        })
    }
}

/// Clears this node's webhook warning on drop, because the next leader takes over delivery and reporting.
struct ClearWarningOnDrop<'w>(&'w Webhook);

impl Drop for ClearWarningOnDrop<'_> {
    fn drop(&mut self) {
        self.0.set_warning(None);
    }
}

impl Webhook {
    /// Sets or clears this node's warning about the webhook.
    fn set_warning(&self, warning: Option<String>) {
        self.metrics.warnings.set(WarningKind::Webhook, &self.name, warning);
    }

    /// Delivers changes until the receiver returns 410 Gone.
    async fn deliver_changes(&self, machine: &StateMachine) {
        let changes = machine.changes();
        let listener = changes.subscribe(&[]);
        let resume = machine.with_registry(|registry| {
            let stored_ms = registry.peer_progress().get(&self.progress_key).copied();
            let delivered_ms = stored_ms.unwrap_or_else(|| initial_progress(registry, changes));
            self.delivered_ms.store(delivered_ms, Ordering::Relaxed);
            ResumePoint::after(delivered_ms, registry, machine.view(), changes)
        });
        let mut position = resume.position;
        let (feed, subscription, applications) =
            (changes.clone(), self.subscription, self.applications.clone());
        let missed =
            move || Self::filter_events(resume.missed_events(&feed, subscription), &applications).collect();
        let mut outcome = deliver_all(run_blocking(missed).await, self).await;
        while outcome != DeliveryOutcome::Gone {
            // Read the time before the feed, so that the feed includes every change up to it.
            let now_ms = machine.with_registry(|registry| registry.now_ms());
            let page = match changes.after(position, &[]) {
                Ok(page) => page,
                Err(PositionOutOfRange) => {
                    // Take the position before sending. The receiver then refetches the registry, which
                    // includes everything up to that position.
                    position = changes.start();
                    self.counts.missed.inc();
                    outcome = deliver_all(vec![WebhookEvent::missed(now_ms)], self).await;
                    continue;
                }
            };
            let last_ms = page.changes.last().map(|recorded| recorded.at_ms).filter(|_| !page.is_last);
            let (changes, applications) = (page.changes, self.applications.clone());
            let events = move || {
                let events =
                    changes.iter().flat_map(|it| WebhookEvent::from_change(it, subscription)).collect();
                Self::filter_events(events, &applications).collect()
            };
            let mut events: Vec<WebhookEvent> = run_blocking(events).await;
            if !events.is_empty() {
                if outcome == DeliveryOutcome::NotFound {
                    events.insert(0, WebhookEvent::missed(now_ms));
                }
                outcome = deliver_all(events, self).await;
            }
            position = page.position;
            // Subtract one because further changes may share this timestamp.
            self.delivered_ms.store(last_ms.unwrap_or(now_ms) - 1, Ordering::Relaxed);
            if page.is_last {
                // Wake up periodically so that progress also advances while idle.
                drop(timeout(CHECKPOINT_INTERVAL, listener.changed()).await);
            }
        }
    }

    /// Keeps the events that match the webhook's application patterns, and those without an application.
    fn filter_events(
        events: Vec<WebhookEvent>,
        applications: &[NamePattern],
    ) -> impl Iterator<Item = WebhookEvent> {
        events.into_iter().filter(|event| Self::selects(applications, event.application.as_deref()))
    }

    pub(super) fn selects(patterns: &[NamePattern], application: Option<&str>) -> bool {
        patterns.is_empty() || application.is_none_or(|name| patterns.iter().any(|it| it.matches(name)))
    }
}

impl WebhookSender for Webhook {
    async fn send(&self, events: &[WebhookEvent]) -> Result<(), DeliveryFailure> {
        let failed = |reason| DeliveryFailure { kind: DeliveryFailureKind::Other, reason };
        let (id, body) = (request_id(events), Bytes::from(self.format.body(&self.cluster_name, events)));
        let timestamp = WallClock::system().epoch_ms() / 1000;
        let mut request = ClientRequest::new(Method::POST, &self.url, self.path_and_query.clone())
            .with_header(ID_HEADER, HeaderValue::try_from(&id).map_err(|error| failed(error.to_string()))?)
            .header(USER_AGENT, concat!("rs-registry/", env!("CARGO_PKG_VERSION")))
            .with_header(TIMESTAMP_HEADER, timestamp.into());
        if let Some(secrets) = &self.secrets {
            let signatures = HeaderValue::try_from(secrets.sign(&id, timestamp, &body));
            request =
                request.with_header(SIGNATURE_HEADER, signatures.map_err(|error| failed(error.to_string()))?);
        }
        let request = request.body("application/json", body);
        let response = self.client.status(request, RESPONSE_TIMEOUT, MAX_RESPONSE_BYTES).await;
        check_response(&response.map_err(|error| match error {
            HttpClientError::Timeout { .. } | HttpClientError::ConnectionClosed { .. } => {
                DeliveryFailure { kind: DeliveryFailureKind::NoResponse, reason: error.to_string() }
            }
            _ => failed(error.to_string()),
        })?)?;
        self.counts.events.inc_by(events.len() as u64);
        self.set_warning(None);
        Ok(())
    }

    fn batch_len(&self, events: &[WebhookEvent]) -> usize {
        self.format.batch_len(events)
    }

    fn on_failure(&self, failure: &DeliveryFailure, attempts: u32) {
        self.counts.failures.inc();
        let name = &self.name;
        self.set_warning(Some(format!("the webhook {name} does not accept events: {}", failure.reason)));
        if attempts == 1 {
            let DeliveryFailure { kind, reason } = failure;
            let wait_s = if let DeliveryFailureKind::Busy(wait) = kind { Some(wait.as_secs()) } else { None };
            tracing::warn!(webhook = self.name, reason, wait_s, "webhook delivery failed; retrying");
        }
    }

    fn on_recovered(&self) {
        tracing::info!(webhook = self.name, "webhook delivery recovered");
    }

    fn on_dropped(&self, events: usize, reason: &str) {
        self.counts.missed.inc_by(events as u64);
        tracing::warn!(webhook = self.name, reason, events, "dropped undelivered webhook events");
    }
}
