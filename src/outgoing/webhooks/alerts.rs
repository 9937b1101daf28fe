//! Sends a webhook its pending alert messages. Each request is built from a new evaluation, so a retry never
//! carries a stale message, and nothing is dropped.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::command::Command;
use rs_registry_core::registry::{AlertUpdate, HealthState, Registry};
use tokio::time::{Instant, sleep};

use super::delivery::{DeliveryFailureKind, WebhookSender};
use super::message::{MAX_TEXT_LINES, WebhookEvent};
use super::reconcile::{PendingMessage, pending};
use super::{Webhook, Webhooks};
use crate::alerting::HealthMonitor;
use crate::propose::{Proposer, Submission};
use crate::state_machine::StateMachine;
use rs_registry_support::runtime::run_blocking;

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// With jitter and the timeout of a hung request, a retry follows well within a minute.
const MAX_BACKOFF: Duration = Duration::from_secs(15);
/// A request is rebuilt if recording the attempt took longer, such as during a quorum loss.
const MAX_MESSAGE_AGE: Duration = Duration::from_secs(5);
const MAX_UPDATES_PER_ENTRY: usize = 100;
/// Also the delay after an election, so that a brief leader with an older configuration removes nothing.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);

impl Webhook {
    /// Delivers alerts until the receiver returns 410 Gone.
    pub(super) async fn deliver_alerts(
        &self,
        machine: &StateMachine,
        proposer: &Proposer,
        health: &Arc<HealthMonitor>,
    ) {
        let mut retries = RetrySchedule::default();
        loop {
            let monitor = health.clone();
            let receiver = self.progress_key.clone();
            let pending = run_blocking(move || pending(&monitor.evaluate_in_background(), &receiver)).await;
            let planned_at = Instant::now();
            let (due, skipped) = self.split_by_subscription(pending);
            // What the receiver cannot be sent counts as delivered, or its ending would be retained forever.
            record(&skipped, |message| Some(&message.acknowledgment), proposer).await;

            let (mut events, mut messages): (Vec<_>, Vec<_>) = retries.select(due).into_iter().unzip();
            if events.is_empty() {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            // A chat may also receive the `events` format, and shows only its text.
            events.truncate(self.batch_len(&events).min(MAX_TEXT_LINES));
            messages.truncate(events.len());

            record(&messages, |message| message.attempt.as_ref(), proposer).await;
            if planned_at.elapsed() > MAX_MESSAGE_AGE || !self.are_tracked(&messages, machine) {
                record(&messages, |message| message.withdrawal.as_ref(), proposer).await;
                sleep(POLL_INTERVAL).await;
                continue;
            }

            let Err(failure) = self.send(&events).await else {
                record(&messages, |message| Some(&message.acknowledgment), proposer).await;
                if retries.on_success(&events) {
                    self.on_recovered();
                }
                continue;
            };
            // Without a response, the receiver may have the messages, so the attempt stays on record.
            if failure.kind != DeliveryFailureKind::NoResponse {
                record(&messages, |message| message.withdrawal.as_ref(), proposer).await;
            }
            self.on_failure(&failure, retries.on_failure(&events));
            match failure.kind {
                DeliveryFailureKind::Gone => return,
                DeliveryFailureKind::Busy(wait) => sleep(wait.max(POLL_INTERVAL)).await,
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns the messages to send, and those to acknowledge without sending them.
    fn split_by_subscription(
        &self,
        messages: Vec<PendingMessage>,
    ) -> (Vec<(WebhookEvent, PendingMessage)>, Vec<PendingMessage>) {
        let dashboard_url = self.dashboard_url.as_ref().and_then(|source| source());
        let mut due = Vec::new();
        let mut skipped = Vec::new();
        for message in messages {
            let is_selected = Self::selects(&self.applications, message.event.notification.application());
            if is_selected {
                let event = WebhookEvent::alert(message.at_ms, &message.event, dashboard_url.as_deref());
                due.push((event, message));
            } else if message.attempt.is_none() {
                skipped.push(message);
            }
        }
        (due, skipped)
    }

    /// Recording an attempt has no effect if its alert has just ended. The ending would then never follow the message.
    fn are_tracked(&self, messages: &[PendingMessage], machine: &StateMachine) -> bool {
        let stored = machine.with_registry(|registry| registry.stored_health().alerts.clone());
        messages.iter().all(|message| {
            let record = stored.get(&*message.event.key);
            record.is_some_and(|record| record.deliveries.contains_key(&*self.progress_key))
        })
    }
}

/// Applies one update of each message to its alert's record.
async fn record(
    messages: &[PendingMessage],
    select: fn(&PendingMessage) -> Option<&AlertUpdate>,
    proposer: &Proposer,
) {
    let mut commands = Vec::new();
    for message in messages {
        let Some(update) = select(message).cloned() else { continue };
        commands.push(Command::UpdateAlert { key: message.event.key.clone(), update });
    }
    commit(&commands, proposer).await;
}

/// Retries until the commands are committed. Dropped on loss of leadership.
async fn commit(commands: &[Command], proposer: &Proposer) {
    for commands in commands.chunks(MAX_UPDATES_PER_ENTRY) {
        while let Err(error) = proposer.propose(Submission::Leader(commands)).await {
            tracing::debug!(%error, "failed to record alert deliveries; retrying");
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Webhooks {
    /// Removes the deliveries of webhooks that no longer receive alerts. Runs until dropped.
    pub(crate) async fn remove_stale_deliveries(&self, machine: &StateMachine, proposer: &Proposer) {
        loop {
            sleep(CLEANUP_INTERVAL).await;
            commit(&self.stale_deliveries(&machine.with_registry(Registry::health)), proposer).await;
        }
    }

    fn stale_deliveries(&self, state: &HealthState) -> Vec<Command> {
        let mut commands = Vec::new();
        for (key, record) in &state.alerts {
            for receiver in record.deliveries.keys().filter(|receiver| !self.receives_alerts(receiver)) {
                let update = AlertUpdate::SetDelivery { receiver: receiver.clone(), delivery: None };
                commands.push(Command::UpdateAlert { key: (**key).into(), update });
            }
        }
        commands
    }
}

/// The delay after a failed attempt, with jitter.
pub(super) fn backoff(earlier_failures: u32) -> Duration {
    let backoff = POLL_INTERVAL.saturating_mul(2u32.saturating_pow(earlier_failures)).min(MAX_BACKOFF);
    backoff.mul_f64(rand::random_range(0.5..1.0))
}

/// Backs off each application separately, so that one whose messages are rejected cannot block the others.
#[derive(Default)]
struct RetrySchedule {
    /// The failed attempts and the time of the next one, by application.
    failed: HashMap<Option<String>, (u32, Instant)>,
    /// Applications per retry. Halves after a failure, which isolates a rejected one, and doubles after a success.
    max_applications: usize,
}

impl RetrySchedule {
    /// Selects the next request's events: those of applications that have not failed, or else the longest due.
    fn select<T>(&mut self, mut events: Vec<(WebhookEvent, T)>) -> Vec<(WebhookEvent, T)> {
        let applications: HashSet<_> = events.iter().map(|(event, _)| &event.application).collect();
        self.failed.retain(|application, _| applications.contains(application));
        if applications.len() > self.failed.len() {
            events.retain(|(event, _)| !self.failed.contains_key(&event.application));
            return events;
        }
        let mut due: Vec<_> = self.failed.iter().filter(|(_, (_, at))| *at <= Instant::now()).collect();
        due.sort_by_key(|(_, (_, at))| *at);
        let due: HashSet<_> = due.into_iter().take(self.max_applications.max(1)).map(|(it, _)| it).collect();
        events.retain(|(event, _)| due.contains(&event.application));
        events
    }

    /// Returns the highest number of failed attempts among the applications.
    fn on_failure(&mut self, events: &[WebhookEvent]) -> u32 {
        let applications: HashSet<_> = events.iter().map(|event| &event.application).collect();
        self.max_applications = applications.len() / 2;
        let back_off = |application: &Option<String>| {
            let attempts = self.failed.get(application).map_or(0, |(attempts, _)| *attempts);
            let at = Instant::now() + backoff(attempts);
            self.failed.insert(application.clone(), (attempts + 1, at));
            attempts + 1
        };
        applications.into_iter().map(back_off).max().unwrap_or(1)
    }

    /// Returns whether these were the last applications that had failed.
    fn on_success(&mut self, events: &[WebhookEvent]) -> bool {
        let had_failed = !self.failed.is_empty();
        self.max_applications = self.max_applications.max(1).saturating_mul(2);
        for event in events {
            self.failed.remove(&event.application);
        }
        had_failed && self.failed.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{AlertDelivery, AlertRecord, Severity};

    use super::*;
    use crate::config;

    /// Returns how long after `outage` the receiver has accepted the messages of all applications but the first.
    async fn convergence_time(applications: usize, outage: Duration) -> Duration {
        let event =
            |number: usize| WebhookEvent { application: Some(number.to_string()), ..WebhookEvent::missed(0) };
        let mut pending: Vec<_> = (0..applications).map(event).collect();
        let (mut retries, recovers_at) = (RetrySchedule::default(), Instant::now() + outage);
        while pending.len() > 1 && recovers_at.elapsed() < Duration::from_secs(600) {
            let selected = retries.select(pending.iter().map(|it| (it.clone(), ())).collect());
            let events: Vec<_> = selected.into_iter().map(|(event, ())| event).take(100).collect();
            if events.is_empty() {
                sleep(POLL_INTERVAL).await;
            } else if Instant::now() < recovers_at || events.contains(&pending[0]) {
                retries.on_failure(&events);
                sleep(POLL_INTERVAL).await;
            } else {
                retries.on_success(&events);
                pending.retain(|it| !events.contains(it));
            }
        }
        recovers_at.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn receiver_converges_within_a_minute_despite_a_rejected_application() {
        for (applications, outage_s) in [(2, 0), (2, 7200), (50, 0), (50, 600), (500, 60)] {
            let time = convergence_time(applications, Duration::from_secs(outage_s)).await;
            assert!(time < Duration::from_secs(60), "{applications} applications, {outage_s} s: {time:?}");
        }
    }

    #[test]
    fn deliveries_of_removed_webhooks_are_stale() {
        let mut configured = "http://a/,http://b/".parse::<config::Webhooks>().unwrap().to_vec();
        configured[0].events = config::WebhookEvents::Alerts;
        let webhooks = Webhooks::new(&configured, "shop", Default::default(), None, &Arc::default()).unwrap();
        let [alerts, changes] = [0, 1].map(|index| webhooks.0[index].progress_key.to_string());
        let delivery = AlertDelivery { notified_ms: 1, severity: Severity::Critical, is_confirmed: true };
        let deliveries =
            [alerts, changes.clone(), "webhook removed".to_owned()].map(|it| (it, delivery)).into();
        let mut state = HealthState::default();
        state.alerts.insert("key".into(), Arc::new(AlertRecord { deliveries, ..AlertRecord::default() }));
        let removal = |receiver| Command::UpdateAlert {
            key: "key".into(),
            update: AlertUpdate::SetDelivery { receiver, delivery: None },
        };
        assert_eq!(webhooks.stale_deliveries(&state), [changes, "webhook removed".to_owned()].map(removal));
    }
}
