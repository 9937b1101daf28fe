//! Notifies a webhook of a lost quorum and of its return. Runs on every node, because there is no leader to do it.
//!
//! The node that announces a loss also announces its end. It records the open alert in its data directory, because
//! operators often restart the surviving node.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::registry::{AlertEvent, AlertTransition};
use rs_registry_support::dir_lock::sync_dir;
use tokio::time::{Instant, sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

use super::Webhook;
use super::alerts::{POLL_INTERVAL, backoff};
use super::delivery::{DeliveryFailure, DeliveryFailureKind, WebhookSender};
use super::message::WebhookEvent;
use crate::alerting::{HealthMonitor, QUORUM_RESTORED, QuorumNotifier, QuorumState};
use crate::peers::Peers;
use rs_registry_support::runtime::run_blocking;

/// A stalled disk may be the reason for the quorum loss, so it must not delay the messages.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);

/// A loss that the receiver may have been notified of.
#[derive(Debug, Clone, Copy)]
struct OpenAlert {
    since_ms: i64,
    /// False if the receiver did not respond.
    is_confirmed: bool,
}

struct QuorumAnnouncer<'w> {
    webhook: &'w Webhook,
    health: &'w Arc<HealthMonitor>,
    peers: &'w Peers,
    file: PathBuf,
    open: Option<OpenAlert>,
    notifier: QuorumNotifier,
    observed_at: Instant,
}

impl Webhook {
    /// Runs until dropped, or until the receiver returns 410 Gone. Returns immediately unless it subscribes to alerts.
    pub(crate) async fn announce_quorum_losses(
        &self,
        health: &Arc<HealthMonitor>,
        peers: &Peers,
        data_dir: &Path,
    ) {
        if !self.subscription.is_for_alerts() {
            return;
        }
        let file = data_dir.join(format!("quorum-alert-{:016x}", xxh3_64(self.progress_key.as_bytes())));
        let mut announcer = QuorumAnnouncer {
            webhook: self,
            health,
            peers,
            file,
            open: None,
            notifier: QuorumNotifier::default(),
            observed_at: Instant::now(),
        };
        announcer.resume().await;
        announcer.run().await;
    }
}

impl QuorumAnnouncer<'_> {
    async fn resume(&mut self) {
        let file = self.file.clone();
        let since_ms = run_blocking(move || read_since_ms(&file)).await.unwrap_or_else(|error| {
            tracing::warn!(%error, file = %self.file.display(), "failed to read the open quorum alert");
            None
        });
        self.open = since_ms.map(|since_ms| OpenAlert { since_ms, is_confirmed: true });
        self.report_to_peers(self.open.is_some());
    }

    fn report_to_peers(&self, is_announced: bool) {
        let receiver = &self.webhook.progress_key;
        self.peers.update_local_status(|status| {
            if is_announced {
                status.quorum_alerts.insert(receiver.to_string());
            } else {
                status.quorum_alerts.retain(|announced| **announced != **receiver);
            }
        });
    }

    async fn run(&mut self) {
        let mut failures = 0;
        let mut retry_at = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            if self.pending_state().is_none() || Instant::now() < retry_at {
                continue;
            }
            // A peer may have just found a leader, or announced the loss.
            self.peers.poll_all().await;
            let Some(state) = self.pending_state() else { continue };
            let Err(failure) = self.announce(state).await else {
                failures = 0;
                continue;
            };
            self.webhook.counts.failures.inc();
            if failures == 0 {
                tracing::warn!(
                    webhook = self.webhook.name,
                    reason = failure.reason,
                    "failed to send quorum alert"
                );
            }
            let delay = match failure.kind {
                DeliveryFailureKind::Gone => return,
                DeliveryFailureKind::Busy(wait) => wait,
                _ => backoff(failures),
            };
            retry_at = Instant::now() + delay;
            failures = failures.saturating_add(1);
        }
    }

    /// Observes the quorum, and returns its state if the receiver has yet to be notified of it.
    fn pending_state(&mut self) -> Option<QuorumState> {
        let observation = self.health.observe_quorum(&self.webhook.progress_key);
        let elapsed = std::mem::replace(&mut self.observed_at, Instant::now()).elapsed();
        let state = self.notifier.observe(&observation, elapsed, self.health.now_ms())?;
        let is_pending = match state {
            QuorumState::Lost { .. } => self.open.is_none_or(|open| !open.is_confirmed),
            QuorumState::Restored { .. } => self.open.is_some(),
        };
        is_pending.then_some(state)
    }

    async fn announce(&mut self, state: QuorumState) -> Result<(), DeliveryFailure> {
        let (QuorumState::Lost { since_ms: changed_ms } | QuorumState::Restored { since_ms: changed_ms }) =
            state;
        let since_ms = self.open.map_or(changed_ms, |open| open.since_ms);
        let health = self.health.clone();
        let mut event = run_blocking(move || health.quorum_lost_event(since_ms)).await;
        if let QuorumState::Restored { .. } = state {
            event.transition = AlertTransition::Resolved;
            event.notification.summary = QUORUM_RESTORED.to_owned();
            event.notification.description.clear();
            event.notification.next_step.clear();
            self.send(changed_ms, &event).await?;
            self.set_open(None).await;
            return Ok(());
        }
        let result = self.send(since_ms, &event).await;
        let is_rejected =
            result.as_ref().is_err_and(|failure| failure.kind != DeliveryFailureKind::NoResponse);
        if !is_rejected {
            self.set_open(Some(OpenAlert { since_ms, is_confirmed: result.is_ok() })).await;
        }
        result
    }

    async fn send(&self, at_ms: i64, event: &AlertEvent) -> Result<(), DeliveryFailure> {
        let webhook = self.webhook;
        let dashboard_url = webhook.dashboard_url.as_ref().and_then(|source| source());
        let message = WebhookEvent::alert(at_ms, event, dashboard_url.as_deref());
        webhook.send(slice::from_ref(&message)).await?;
        tracing::info!(webhook = webhook.name, summary = event.notification.summary, "sent quorum alert");
        Ok(())
    }

    async fn set_open(&mut self, open: Option<OpenAlert>) {
        let was_open = std::mem::replace(&mut self.open, open).is_some();
        self.report_to_peers(open.is_some_and(|open| open.is_confirmed));
        if was_open == open.is_some() {
            return;
        }
        let file = self.file.clone();
        let write = run_blocking(move || write_since_ms(&file, open.map(|open| open.since_ms)));
        let result = timeout(DISK_TIMEOUT, write).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        if let Err(error) = result {
            tracing::warn!(%error, file = %self.file.display(), "failed to record the quorum alert");
        }
    }
}

fn read_since_ms(file: &Path) -> io::Result<Option<i64>> {
    match fs::read_to_string(file) {
        Ok(text) => text.trim().parse().map(Some).map_err(io::Error::other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn write_since_ms(file: &Path, since_ms: Option<i64>) -> io::Result<()> {
    let Some(since_ms) = since_ms else { return fs::remove_file(file) };
    let mut created = File::create(file)?;
    writeln!(created, "{since_ms}")?;
    created.sync_all()?;
    file.parent().map_or(Ok(()), sync_dir)
}
