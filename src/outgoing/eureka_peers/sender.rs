//! Replicates changes to one Eureka peer. Only one batch is in flight at a time, which preserves ordering.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::header::{ACCEPT, HeaderName};
use hyper::{Method, StatusCode};
use rs_registry_core::command::Command;
use rs_registry_core::eureka::{
    BatchAction, ItemResponse, MAX_BATCH_BYTES, MAX_OUTGOING_ITEMS, OutgoingBatch,
};
use rs_registry_core::registry::{
    Author, ChangeCause, DELTA_RETENTION_MS, InstanceKey, LaneApp, Origin, Registration, Status,
};
use rs_registry_support::http_client::ClientRequest;
use rs_registry_support::runtime::{WallClock, millis, run_blocking};
use tokio::time::{Instant, timeout_at};

use super::drains::{DrainTracker, drained_instances};
use super::items::{ClientAction, items};
use super::outbox::{BacklogSnapshot, Outbox, OutboxEntry, StatusAction};
use super::peer_copy::{PeerCopies, read_copies};
use super::renewals::RenewalScanner;
use super::response::{BatchResult, FollowUp, SentItem, follow_up, unconfirmed_status_changes};
use super::{EurekaPeer, QueueStatus};
use crate::alerting::HealthMonitor;
use crate::changes::{ChangeKind, FeedPosition};
use crate::outgoing::ChangeSink;
use crate::propose::{ClientConnection, Proposer, Submission, WriteMode};
use crate::quota::RegistryQuota;
use crate::state_machine::StateMachine;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Matches the timeout that Netflix Eureka uses between peers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

const BATCH_PATH: &str = "/peerreplication/batch/";
/// Headers that Eureka servers use to identify themselves to their peers.
const IDENTITY_NAME: HeaderName = HeaderName::from_static("discoveryidentity-name");
const IDENTITY_VERSION: HeaderName = HeaderName::from_static("discoveryidentity-version");

/// How often to scan for renewals. They are batched, as Eureka does.
const RENEWAL_SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// After a longer outage, a renewal may be that of a process that has since been replaced on the peer.
const MAX_RESENT_RENEWAL_AGE_MS: i64 = 10_000;
/// Above this size, old entries for removed instances are dropped; their leases have expired on the peer.
const PRUNE_THRESHOLD: usize = 100_000;
/// Limits the drained instances that are read from the peer after each scan.
const MAX_DRAIN_READS: usize = 20;
/// Short, because replication waits for those reads, and a later scan repeats them.
const DRAIN_READS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a deregistration waits for a peer that responds to reads, but not with the instance. It is then dropped,
/// because it might remove a successor, and any lease that it was meant to end expires on the peer.
const MAX_UNREADABLE_WAIT: Duration = Duration::from_secs(10);

struct PeerSender<'s> {
    peer: &'s EurekaPeer,
    machine: &'s StateMachine,
    proposer: &'s Proposer,
    /// Limits the documents that are adopted from the peer.
    quota: &'s RegistryQuota,
    /// Changes up to this feed position have been added to the outbox.
    position: FeedPosition,
    outbox: Outbox,
    renewals: RenewalScanner,
    drains: DrainTracker,
    /// Changes up to this log time precede this leader, and may be of any age.
    resumed_ms: i64,
    /// Current limit on instances per batch. Halved when the peer rejects a batch.
    batch_limit: usize,
    backoff: Duration,
    /// Index of the URL in use, and the number of failed attempts since the last accepted batch.
    url_index: usize,
    failed_urls: usize,
}

/// Clears the published queue status on drop, to show that this node has stopped replicating.
struct QueueStatusGuard<'p>(&'p EurekaPeer);

impl Drop for QueueStatusGuard<'_> {
    fn drop(&mut self) {
        *self.0.queue() = None;
    }
}

/// An encoded batch and the outbox entries it was built from.
struct PreparedBatch {
    entries: Vec<OutboxEntry>,
    sent: Vec<SentItem>,
    body: Vec<u8>,
    /// To drop if the peer accepts this batch, which shows that it is running and that the credentials work.
    unreadable: Vec<UncheckedCancellation>,
}

struct UncheckedCancellation {
    entry: OutboxEntry,
    /// The status of the peer's response to the read, if it sent one.
    status: Option<StatusCode>,
}

impl UncheckedCancellation {
    fn has_waited_too_long(&self) -> bool {
        self.status.is_some() && self.entry.age() > MAX_UNREADABLE_WAIT
    }

    fn problem(&self) -> String {
        let key = &self.entry.key;
        match self.status {
            Some(status) => format!("cannot read {key} from the peer: it responds with {status}"),
            None => format!("cannot read {key} from the peer: it does not respond"),
        }
    }
}

impl ChangeSink for EurekaPeer {
    fn kind(&self) -> &'static str {
        "eureka_peer"
    }

    fn key(&self) -> &str {
        &self.name
    }

    fn received_ms(&self) -> Option<i64> {
        self.queue().as_ref()?.progress_ms
    }

    fn checkpoint_step_ms(&self) -> i64 {
        1
    }

    fn run<'s>(
        &'s self,
        machine: &'s StateMachine,
        proposer: &'s Proposer,
        _: &'s Arc<HealthMonitor>,
        quota: &'s RegistryQuota,
    ) -> BoxFuture<'s, ()> {
        Box::pin(async move {
            let _guard = QueueStatusGuard(self);
            let checkpoint = self.checkpoint(machine);
            let mut sender = PeerSender::start(self, machine, proposer, quota).await;
            // The rest of the previous leader's log may show that it has sent more.
            proposer.wait_for_inherited_log().await;
            if self.checkpoint(machine) != checkpoint {
                sender = PeerSender::start(self, machine, proposer, quota).await;
            }
            sender.resumed_ms = machine.with_registry(|registry| registry.now_ms());
            sender.run().await;
        })
    }
}

impl EurekaPeer {
    fn checkpoint(&self, machine: &StateMachine) -> Option<i64> {
        machine.with_registry(|registry| registry.peer_progress().get(&self.name).copied())
    }
}

impl<'s> PeerSender<'s> {
    /// Starts from the progress that the previous leader stored, or with a full sync if there is none.
    async fn start(
        peer: &'s EurekaPeer,
        machine: &'s StateMachine,
        proposer: &'s Proposer,
        quota: &'s RegistryQuota,
    ) -> Self {
        let (position, snapshot, view, sequence) = machine.with_registry(|registry| {
            let received_ms = registry.peer_progress().get(&peer.name).copied();
            let view = machine.view();
            let snapshot = BacklogSnapshot::after(received_ms, registry, view.clone());
            (machine.changes().end(), snapshot, view, registry.sequence())
        });
        let resumed_ms = snapshot.now_ms();
        // The previous leader may not have scanned the renewals of its last interval.
        let resend_from_ms = resumed_ms.saturating_sub_unsigned(millis(RENEWAL_SCAN_INTERVAL));
        let resend_from_ms = resend_from_ms.max(WallClock::system().epoch_ms() - MAX_RESENT_RENEWAL_AGE_MS);
        let prepare =
            move || (RenewalScanner::resume(&view, sequence, resend_from_ms), snapshot.into_outbox());
        let (renewals, outbox) = run_blocking(prepare).await;
        let (batch_limit, backoff) = (MAX_OUTGOING_ITEMS, INITIAL_BACKOFF);
        Self {
            peer,
            machine,
            proposer,
            quota,
            position,
            outbox,
            renewals,
            drains: machine.with_registry(DrainTracker::resume),
            resumed_ms,
            batch_limit,
            backoff,
            url_index: 0,
            failed_urls: 0,
        }
    }

    async fn run(mut self) {
        let listener = self.machine.changes().subscribe(&[]);
        let mut next_scan = Instant::now();
        loop {
            if next_scan <= Instant::now() {
                self.outbox.retry_postponed();
                self.end_inherited_drains().await;
                self.enqueue_renewals().await;
                next_scan = Instant::now() + RENEWAL_SCAN_INTERVAL;
            }
            // Runs after the renewal scan, so that a registration supersedes the accompanying renewal.
            self.enqueue_changes().await;
            self.publish_queue();
            if !self.outbox.has_sendable_entries() {
                drop(timeout_at(next_scan, listener.changed()).await);
            } else if let Some(batch) = self.prepare().await {
                self.send_batch(batch).await;
            }
        }
    }

    async fn enqueue_renewals(&mut self) {
        // Read before the view, so that the view includes every renewal up to this sequence.
        let (now_ms, sequence) =
            self.machine.with_registry(|registry| (registry.now_ms(), registry.sequence()));
        let view = self.machine.view();
        let (mut outbox, mut renewals) = (take(&mut self.outbox), take(&mut self.renewals));
        let scan = move || {
            for key in renewals.scan(&view, sequence) {
                outbox.record(&key, ClientAction::Renewed, now_ms);
            }
            if outbox.len() > PRUNE_THRESHOLD {
                let exists = |key: &InstanceKey| {
                    view.application(&key.app).is_some_and(|app| app.instance(key.id.as_str()).is_some())
                };
                outbox.prune(now_ms - DELTA_RETENTION_MS, exists);
            }
            (outbox, renewals)
        };
        (self.outbox, self.renewals) = run_blocking(scan).await;
    }

    async fn enqueue_changes(&mut self) {
        let now_ms = self.machine.with_registry(|registry| registry.now_ms());
        loop {
            let Ok(page) = self.machine.changes().after(self.position, &[]) else {
                // The change feed has been truncated past our position.
                *self = Self::start(self.peer, self.machine, self.proposer, self.quota).await;
                return;
            };
            self.position = page.position;
            for recorded in &page.changes {
                let ChangeKind::Instance { key, before, after, .. } = &recorded.kind else { continue };
                let instance = after.as_ref().or(before.as_ref()).map(|registration| &registration.instance);
                if instance.is_some_and(|instance| LaneApp::from_instance(&key.app, instance).is_some()) {
                    continue;
                }
                self.outbox.mark_seen(recorded.at_ms);
                self.track_drain(&recorded.kind, recorded.at_ms);
                for action in ClientAction::from_change(&recorded.kind) {
                    self.outbox.record(key, action, recorded.at_ms);
                    if let (ClientAction::Registered | ClientAction::Renewed, Some(after)) = (action, after) {
                        self.renewals.mark_sent(key, after.lease.renew_seq);
                    }
                }
            }
            if page.is_last {
                self.outbox.mark_recorded_until(now_ms);
                return;
            }
        }
    }

    fn track_drain(&mut self, change: &ChangeKind, at_ms: i64) {
        let ChangeKind::Instance { key, before, after, cause, .. } = change else { return };
        if self.peer.is_site {
            return;
        }
        // The drain may have finished since the last scan.
        if let Some(before) = before {
            self.drains.track(key, before);
        }
        let has_override = after.as_ref().is_some_and(|after| after.overridden.is_some());
        match cause {
            ChangeCause::Registered(Origin::Client) if !has_override => {
                // The peer may still have the override of a drained lease that has expired here.
                let was_drained = self.drains.remove(key);
                if was_drained {
                    self.outbox.record(key, ClientAction::StatusRemoved, at_ms);
                }
            }
            ChangeCause::StatusSet(Origin::Client)
            | ChangeCause::StatusRemoved(Origin::Client)
            | ChangeCause::Cancelled(Origin::Replication | Origin::Import) => {
                self.drains.remove(key);
            }
            _ => {}
        }
    }

    async fn end_inherited_drains(&mut self) {
        if self.peer.is_site {
            return;
        }
        let view = self.machine.view();
        let keys = run_blocking(move || drained_instances(&view)).await;
        let drained: Vec<_> = self.machine.with_registry(|registry| {
            keys.iter().filter_map(|key| Some((key, registry.get(key)?.clone()))).collect()
        });
        // The feed goes first: it has the drained process's registration if a successor has replaced that.
        self.enqueue_changes().await;
        for (key, registration) in drained {
            if !self.outbox.has_change(key) {
                self.drains.track(key, &registration);
            }
        }
        let keys = self.drains.select_reads(MAX_DRAIN_READS);
        let mut copies = self.read_copies(keys, DRAIN_READS_TIMEOUT).await.copies;
        self.enqueue_changes().await;
        copies.retain(|key, _| !self.outbox.has_change(key));
        let inherited = self.machine.with_registry(|registry| self.drains.reconcile(registry, &copies));
        for key in &inherited.on_peer {
            tracing::info!(peer = %self.peer.name, instance = %key, "drained instance restarted on Eureka peer; ending the drain");
            self.outbox.reset_status(key);
        }
        let removals = inherited.local.into_iter().map(|key| Command::RemoveStatus {
            key,
            status: None,
            last_dirty_ms: None,
            origin: Origin::Replication,
        });
        let removals: Vec<Command> = removals.collect();
        if let Err(error) = self.proposer.propose(Submission::Leader(&removals)).await {
            tracing::debug!(%error, "failed to end the drains of replicated instances");
        }
    }

    async fn read_copies(&self, keys: Vec<InstanceKey>, timeout: Duration) -> PeerCopies {
        match self.peer.urls.current().get(self.url_index) {
            Some(url) if !self.peer.is_site && !keys.is_empty() => {
                read_copies(&self.peer.client, url, keys, timeout).await
            }
            _ => PeerCopies::default(),
        }
    }

    /// Eureka applies a cancellation to whichever process has the ID, so a late one must not reach a successor.
    /// Removes and returns the entries that could not be checked.
    async fn skip_superseded_cancellations(
        &self,
        entries: &mut Vec<OutboxEntry>,
    ) -> Vec<UncheckedCancellation> {
        if self.peer.is_site {
            return Vec::new();
        }
        let late = entries
            .iter()
            .filter(|entry| entry.is_late_cancellation(self.resumed_ms) && !entry.pending.registered);
        let keys: Vec<InstanceKey> = late.map(|entry| entry.key.clone()).collect();
        let PeerCopies { copies, errors } = self.read_copies(keys.clone(), RESPONSE_TIMEOUT).await;
        let is_unchecked =
            |entry: &mut OutboxEntry| keys.contains(&entry.key) && !copies.contains_key(&entry.key);
        let unchecked = entries
            .extract_if(.., is_unchecked)
            .map(|entry| UncheckedCancellation { status: errors.get(&entry.key).copied(), entry })
            .collect();
        for entry in entries {
            let Some(copy) = copies.get(&entry.key) else { continue };
            let last = self.machine.with_registry(|registry| registry.delta().deleted(&entry.key).cloned());
            // After the delta has dropped the registration, only the time of its cancellation is known.
            let dirty_ms = last.as_ref().map_or(entry.cancelled_ms, |last| last.last_dirty_ms);
            if !copy.is_newer_than(dirty_ms) {
                continue;
            }
            entry.pending.cancelled = false;
            // The cancellation would also have ended the previous process's override.
            let ended_override = last.filter(|last| !last.is_pinned()).and_then(|last| last.overridden);
            if ended_override.is_some() && ended_override == copy.overridden() {
                entry.pending.status = Some(StatusAction::Reset);
            }
        }
        unchecked
    }

    fn publish_queue(&self) {
        *self.peer.queue() = Some(QueueStatus {
            length: self.outbox.len(),
            oldest_change: self.outbox.oldest_change(),
            progress_ms: self.outbox.progress_ms(),
        });
    }

    async fn prepare(&mut self) -> Option<PreparedBatch> {
        let mut entries = self.outbox.take(self.batch_limit);
        let unchecked = self.skip_superseded_cancellations(&mut entries).await;
        let (unreadable, postponed): (Vec<_>, Vec<_>) =
            unchecked.into_iter().partition(UncheckedCancellation::has_waited_too_long);
        if let Some(first) = postponed.first() {
            let reason = format!(
                "{}, so its deregistration is postponed; check that the peer is running and allows reads",
                first.problem()
            );
            if entries.is_empty() && unreadable.is_empty() {
                self.fail_over(&reason).await;
            } else {
                self.peer.health().record_error(reason, Instant::now());
            }
        }
        self.postpone(postponed);
        let current: Vec<Option<Arc<Registration>>> = self.machine.with_registry(|registry| {
            entries
                .iter()
                .map(|entry| registry.get(&entry.key).cloned().map(Registration::without_mark))
                .collect()
        });
        let mut batch = OutgoingBatch::default();
        let (mut sent, mut included, mut overflow) = (Vec::new(), Vec::new(), Vec::new());
        for (entry, current) in entries.into_iter().zip(current) {
            let items = items(&entry, current.as_deref());
            if !overflow.is_empty() || !batch.push(&items) {
                overflow.push(entry);
                continue;
            }
            // A reset concerns the peer's own client, so a 404 must not register the previous process.
            let is_registered = entry.pending.status == Some(StatusAction::Reset)
                || items.iter().any(|item| item.action == BatchAction::Register);
            sent.extend(items.iter().map(|item| SentItem {
                key: entry.key.clone(),
                action: item.action,
                is_registered,
            }));
            included.push(entry);
        }
        self.outbox.requeue(overflow);
        if batch.is_empty() && unreadable.is_empty() {
            return None;
        }
        Some(PreparedBatch { entries: included, sent, body: batch.finish(), unreadable })
    }

    fn postpone(&mut self, cancellations: Vec<UncheckedCancellation>) {
        self.outbox.postpone(cancellations.into_iter().map(|cancellation| cancellation.entry).collect());
    }

    fn drop_unreadable(&self, cancellations: &[UncheckedCancellation]) {
        let Some(first) = cancellations.first() else { return };
        let reason = format!(
            "{}, so its deregistration was dropped, and its lease expires there. If the peer uses Spring Security, \
             permit /error",
            first.problem()
        );
        tracing::warn!(peer = %self.peer.name, count = cancellations.len(), reason, "dropping deregistrations that cannot be checked");
        let mut health = self.peer.health();
        health.update_counts(|counts| counts.rejected += cancellations.len() as u64);
        health.record_error(reason, Instant::now());
    }

    async fn send_batch(&mut self, PreparedBatch { entries, sent, body, unreadable }: PreparedBatch) {
        let urls = self.peer.urls.current();
        let Some(url) = urls.get(self.url_index) else { return };
        let request = ClientRequest::new(Method::POST, url, BATCH_PATH)
            .header(ACCEPT, "application/json")
            .header(IDENTITY_NAME, "DefaultServer")
            .header(IDENTITY_VERSION, "1.0")
            .body("application/json", body)
            .accept_gzip();
        let result = self.peer.client.send(request, RESPONSE_TIMEOUT, MAX_BATCH_BYTES).await;
        let result = BatchResult::from_response(result, sent.len());
        // A peer that rejects an empty batch has still shown that it is running.
        let is_running = !matches!(result, BatchResult::Retry(_));
        if is_running {
            self.drop_unreadable(&unreadable);
        } else {
            self.postpone(unreadable);
        }
        match result {
            BatchResult::Accepted(responses) => {
                self.on_accepted(sent.len());
                self.postpone_unconfirmed(entries, &sent, &responses);
                let adopted = self.handle_responses(&sent, &responses);
                self.adopt(adopted).await;
            }
            BatchResult::Retry(reason) => {
                self.outbox.requeue(entries);
                self.fail_over(&reason).await;
            }
            BatchResult::Rejected(reason) => self.on_rejected(entries, &sent, &reason),
        }
    }

    /// Switches to the next URL immediately, and backs off only after all of them have failed.
    async fn fail_over(&mut self, reason: &str) {
        let url_count = self.peer.urls.current().len();
        self.url_index = (self.url_index + 1) % url_count;
        self.failed_urls += 1;
        let is_unreachable = self.failed_urls >= url_count;
        self.on_failure(reason, is_unreachable);
        if is_unreachable {
            tokio::time::sleep(self.backoff).await;
            self.backoff = (self.backoff * 2).min(MAX_BACKOFF);
        }
    }

    fn on_accepted(&mut self, items: usize) {
        self.backoff = INITIAL_BACKOFF;
        self.failed_urls = 0;
        self.batch_limit = (self.batch_limit * 2).min(MAX_OUTGOING_ITEMS);
        let mut health = self.peer.health();
        health.update_counts(|counts| {
            counts.batches += 1;
            counts.items += items as u64;
        });
        if health.set_reachable(true) {
            tracing::info!(peer = %self.peer.name, "Eureka peer is reachable");
        }
    }

    fn on_failure(&self, reason: &str, is_unreachable: bool) {
        let mut health = self.peer.health();
        health.update_counts(|counts| counts.failed += 1);
        health.record_error(reason.to_owned(), Instant::now());
        if is_unreachable && health.set_reachable(false) {
            tracing::warn!(
                peer = %self.peer.name, reason,
                "replication to Eureka peer failed; queueing changes until it recovers"
            );
        }
    }

    /// A peer rejects a whole batch if it cannot parse one item. Bisect to isolate that item.
    fn on_rejected(&mut self, entries: Vec<OutboxEntry>, sent: &[SentItem], reason: &str) {
        self.peer.health().record_error(reason.to_owned(), Instant::now());
        match &entries[..] {
            [] => {}
            [one] => {
                if one.pending.is_dropped_on_rejection() {
                    tracing::warn!(
                        peer = %self.peer.name, instance = %one.key, reason,
                        "Eureka peer rejected a change; dropping it"
                    );
                }
                self.peer.health().update_counts(|counts| counts.rejected += 1);
                self.postpone_unconfirmed(entries, sent, &[]);
            }
            many => {
                self.batch_limit = many.len() / 2;
                self.outbox.requeue(entries);
            }
        }
    }

    /// Retries only the status change of an entry, because its registration may be what the peer cannot parse.
    fn postpone_unconfirmed(
        &mut self,
        entries: Vec<OutboxEntry>,
        sent: &[SentItem],
        responses: &[ItemResponse],
    ) {
        let unconfirmed = unconfirmed_status_changes(sent, responses);
        let retried = entries.into_iter().filter(|entry| unconfirmed.contains(&entry.key));
        self.outbox.postpone(retried.map(OutboxEntry::into_status_change).collect());
    }

    /// Handles the per-item responses and returns those that carry a newer version of an instance.
    fn handle_responses<'r>(
        &mut self,
        sent: &[SentItem],
        responses: &'r [ItemResponse],
    ) -> Vec<(InstanceKey, &'r ItemResponse)> {
        let mut adopted = Vec::new();
        for (sent, response) in sent.iter().zip(responses) {
            if sent.action == BatchAction::Cancel {
                self.drains.remove(&sent.key);
            }
            match follow_up(sent, response) {
                FollowUp::None => {}
                FollowUp::Register => self.outbox.register(&sent.key),
                FollowUp::Adopt(response) => adopted.push((sent.key.clone(), response)),
                FollowUp::Rejected(reason) => {
                    let mut health = self.peer.health();
                    health.update_counts(|counts| counts.rejected += 1);
                    health.record_error(reason, Instant::now());
                }
            }
        }
        adopted
    }

    /// Applies newer versions of instances as if the peer had replicated them to this cluster.
    async fn adopt(&self, adopted: Vec<(InstanceKey, &ItemResponse)>) {
        let mut commands = Vec::new();
        let mut reservations = Vec::new();
        for command in adopted.iter().flat_map(|(key, response)| self.adoption_commands(key, response)) {
            if let Ok(reservation) = self.quota.reserve(self.machine, &command) {
                reservations.push(reservation);
                commands.push(command);
            }
        }
        if commands.is_empty() {
            return;
        }
        self.peer.health().update_counts(|counts| counts.adopted += adopted.len() as u64);
        let (author, connection) = (&Author::default(), &ClientConnection::default());
        let submission = Submission::Client {
            commands: &commands,
            author,
            token: None,
            connection,
            mode: WriteMode::Batch,
        };
        if let Err(error) = self.proposer.propose(submission).await {
            // The response to the next renewal will carry the instance again.
            tracing::debug!(%error, "failed to adopt newer instances from Eureka peer");
        }
    }

    fn adoption_commands(&self, key: &InstanceKey, response: &ItemResponse) -> Vec<Command> {
        let Some(on_accepted) =
            response.entity.clone().and_then(|value| value.into_registration(key.app.as_str()).ok())
        else {
            return Vec::new();
        };
        let local_dirty_ms =
            self.machine.with_registry(|registry| registry.get(key).map(|current| current.last_dirty_ms));
        if on_accepted.key != *key
            || local_dirty_ms.is_some_and(|value| on_accepted.last_dirty_ms.is_none_or(|ms| ms < value))
        {
            return Vec::new();
        }
        let origin = Origin::Replication;
        let overridden = on_accepted.instance.overridden_status;
        let set_status = Command::SetStatus {
            key: key.clone(),
            status: overridden,
            last_dirty_ms: None,
            until_removed: false,
            origin,
        };
        let register = Command::Register {
            key: key.clone(),
            instance: on_accepted.instance.into(),
            last_dirty_ms: on_accepted.last_dirty_ms,
            origin,
        };
        let set_status = (overridden != Status::Unknown).then_some(set_status);
        set_status.into_iter().chain([register]).collect()
    }
}
