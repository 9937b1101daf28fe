//! Replicates changes to one Eureka peer. Only one batch is in flight at a time, which preserves ordering.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::Method;
use hyper::header::{ACCEPT, HeaderName};
use rs_registry_core::command::Command;
use rs_registry_core::eureka::{
    BatchAction, ItemResponse, MAX_BATCH_BYTES, MAX_OUTGOING_ITEMS, OutgoingBatch,
};
use rs_registry_core::registry::{Author, DELTA_RETENTION_MS, Key, LaneApp, Origin, Registration, Status};
use rs_registry_support::http_client::Request;
use rs_registry_support::runtime::millis;
use tokio::time::{Instant, timeout_at};

use super::EurekaPeer;
use super::answer::{BatchResult, Reaction, SentItem, reaction};
use super::client_action::ClientAction;
use super::items::items;
use super::outbox::{Entry, Outbox};
use super::renewals::Renewals;
use super::resume::Resume;
use super::status::Queue;
use crate::changes::{Position, What};
use crate::outgoing::{Receiver, off_thread};
use crate::raft::propose::{ClientConnection, Proposer};
use crate::state_machine::StateMachine;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Matches the timeout that Netflix Eureka uses between peers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

const PATH: &str = "/peerreplication/batch/";
/// Headers that Eureka servers use to identify themselves to their peers.
const IDENTITY_NAME: HeaderName = HeaderName::from_static("discoveryidentity-name");
const IDENTITY_VERSION: HeaderName = HeaderName::from_static("discoveryidentity-version");

/// How often to scan for renewals. They are batched, as Eureka does.
const RENEWALS_INTERVAL: Duration = Duration::from_secs(1);
/// Above this size, old entries for removed instances are dropped; their leases have expired on the peer.
const MANY_ENTRIES: usize = 100_000;

struct Sender<'s> {
    peer: &'s EurekaPeer,
    machine: &'s StateMachine,
    proposer: &'s Proposer,
    /// Change feed position up to which the outbox is filled.
    position: Position,
    outbox: Outbox,
    renewals: Renewals,
    /// Current limit on instances per batch. Halved when the peer rejects a batch.
    most: usize,
    pause: Duration,
    /// Index of the URL in use, and the number of failed attempts since the last accepted batch.
    url: usize,
    failed_urls: usize,
}

/// Clears the published queue status on drop, to show that this node has stopped replicating.
struct Sending<'p>(&'p EurekaPeer);

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        *self.0.queue() = None;
    }
}

/// An encoded batch and the outbox entries it was built from.
struct PreparedBatch {
    entries: Vec<Entry>,
    sent: Vec<SentItem>,
    body: Vec<u8>,
}

impl Receiver for EurekaPeer {
    fn kind(&self) -> &'static str {
        "eureka_peer"
    }

    fn key(&self) -> &str {
        &self.name
    }

    fn received_ms(&self) -> Option<i64> {
        self.queue().as_ref()?.progress_ms
    }

    fn progress_step_ms(&self) -> i64 {
        1
    }

    fn send<'s>(&'s self, machine: &'s StateMachine, proposer: &'s Proposer) -> BoxFuture<'s, ()> {
        Box::pin(async move {
            let _sending = Sending(self);
            Sender::begin(self, machine, proposer).await.run().await;
        })
    }
}

impl<'s> Sender<'s> {
    /// Starts from the progress that the previous leader stored, or with a full sync if there is none.
    async fn begin(peer: &'s EurekaPeer, machine: &'s StateMachine, proposer: &'s Proposer) -> Self {
        let (position, resume, view, sequence) = machine.with_registry(|registry| {
            let received_ms = registry.peer_progress().get(&peer.name).copied();
            let view = machine.view();
            let resume = Resume::after(received_ms, registry, view.clone());
            (machine.changes().end(), resume, view, registry.sequence())
        });
        // The previous leader may not have scanned the renewals of its last interval.
        let resend_from_ms = resume.now_ms().saturating_sub_unsigned(millis(RENEWALS_INTERVAL));
        let prepare = move || (Renewals::resume(&view, sequence, resend_from_ms), resume.outbox());
        let (renewals, outbox) = off_thread(prepare).await;
        let (most, pause) = (MAX_OUTGOING_ITEMS, FIRST_PAUSE);
        Self { peer, machine, proposer, position, outbox, renewals, most, pause, url: 0, failed_urls: 0 }
    }

    async fn run(mut self) {
        let listener = self.machine.changes().listen(&[]);
        let mut look_at = Instant::now();
        loop {
            if look_at <= Instant::now() {
                self.find_renewals().await;
                look_at = Instant::now() + RENEWALS_INTERVAL;
            }
            // Runs after the renewal scan, so that a registration supersedes the accompanying renewal.
            self.find_changes().await;
            self.publish_queue();
            if self.outbox.len() == 0 {
                drop(timeout_at(look_at, listener.changed()).await);
            } else if let Some(batch) = self.prepare() {
                self.exchange(batch).await;
            }
        }
    }

    async fn find_renewals(&mut self) {
        // Read before the view, so that the view includes every renewal up to this sequence.
        let (now_ms, sequence) =
            self.machine.with_registry(|registry| (registry.now_ms(), registry.sequence()));
        let view = self.machine.view();
        let (mut outbox, mut renewals) = (take(&mut self.outbox), take(&mut self.renewals));
        let find = move || {
            for key in renewals.find(&view, sequence) {
                outbox.note(&key, ClientAction::Renewed, now_ms);
            }
            if outbox.len() > MANY_ENTRIES {
                let is_there = |key: &Key| {
                    view.application(&key.app).is_some_and(|app| app.instance(key.id.as_str()).is_some())
                };
                outbox.forget(now_ms - DELTA_RETENTION_MS, is_there);
            }
            (outbox, renewals)
        };
        (self.outbox, self.renewals) = off_thread(find).await;
    }

    async fn find_changes(&mut self) {
        loop {
            let Ok(part) = self.machine.changes().after(self.position, &[]) else {
                // The change feed has been truncated past our position.
                *self = Self::begin(self.peer, self.machine, self.proposer).await;
                return;
            };
            self.position = part.position;
            for recorded in &part.changes {
                let What::Instance { key, before, after, .. } = &recorded.what else { continue };
                let instance = after.as_ref().or(before.as_ref()).map(|registration| &registration.instance);
                if instance.is_some_and(|instance| LaneApp::of(&key.app, instance).is_some()) {
                    continue;
                }
                for action in ClientAction::all_of(&recorded.what) {
                    self.outbox.note(key, action, recorded.at_ms);
                    if let (ClientAction::Registered | ClientAction::Renewed, Some(after)) = (action, after) {
                        self.renewals.mark_sent(key, after.lease.renew_seq);
                    }
                }
            }
            if part.is_last {
                return;
            }
        }
    }

    fn publish_queue(&self) {
        *self.peer.queue() = Some(Queue {
            length: self.outbox.len(),
            oldest_change: self.outbox.oldest_change(),
            progress_ms: self.outbox.progress_ms(),
        });
    }

    fn prepare(&mut self) -> Option<PreparedBatch> {
        let entries = self.outbox.take(self.most);
        let held: Vec<Option<Arc<Registration>>> = self.machine.with_registry(|registry| {
            entries.iter().map(|entry| registry.get(&entry.key).cloned()).collect()
        });
        let mut batch = OutgoingBatch::default();
        let (mut sent, mut fitting, mut rest) = (Vec::new(), Vec::new(), Vec::new());
        for (entry, held) in entries.into_iter().zip(held) {
            let items = items(&entry, held.as_deref());
            if !rest.is_empty() || !batch.push(&items) {
                rest.push(entry);
                continue;
            }
            let is_registered = items.iter().any(|item| item.action == BatchAction::Register);
            sent.extend(items.iter().map(|item| SentItem {
                key: entry.key.clone(),
                action: item.action,
                is_registered,
            }));
            fitting.push(entry);
        }
        self.outbox.put_back(rest);
        (!batch.is_empty()).then(|| PreparedBatch { entries: fitting, sent, body: batch.finish() })
    }

    async fn exchange(&mut self, PreparedBatch { entries, sent, body }: PreparedBatch) {
        let Some(url) = self.peer.urls.get(self.url) else { return };
        let request = Request::new(Method::POST, url, PATH)
            .header(ACCEPT, "application/json")
            .header(IDENTITY_NAME, "DefaultServer")
            .header(IDENTITY_VERSION, "1.0")
            .body("application/json", body)
            .accept_gzip();
        let answered = self.peer.client.send(request, ANSWER_TIMEOUT, MAX_BATCH_BYTES).await;
        match BatchResult::of(answered, sent.len()) {
            BatchResult::Accepted(responses) => {
                self.accepted(sent.len());
                let adopted = self.react(&sent, &responses);
                self.adopt(adopted).await;
            }
            BatchResult::Retry(reason) => {
                self.outbox.put_back(entries);
                self.url = (self.url + 1) % self.peer.urls.len();
                self.failed_urls += 1;
                let is_unreachable = self.failed_urls >= self.peer.urls.len();
                self.failed(&reason, is_unreachable);
                // Fail over to the next URL immediately; back off only after all of them have failed.
                if is_unreachable {
                    tokio::time::sleep(self.pause).await;
                    self.pause = (self.pause * 2).min(LONGEST_PAUSE);
                }
            }
            BatchResult::Refused(reason) => self.refused(entries, &reason),
        }
    }

    fn accepted(&mut self, items: usize) {
        self.pause = FIRST_PAUSE;
        self.failed_urls = 0;
        self.most = (self.most * 2).min(MAX_OUTGOING_ITEMS);
        let mut health = self.peer.health();
        health.count(|counts| {
            counts.batches += 1;
            counts.items += items as u64;
        });
        if health.set_reachable(true) {
            tracing::info!(peer = %self.peer.name, "Eureka peer is reachable");
        }
    }

    fn failed(&self, reason: &str, is_unreachable: bool) {
        let mut health = self.peer.health();
        health.count(|counts| counts.failed += 1);
        health.note_error(reason.to_owned(), Instant::now());
        if is_unreachable && health.set_reachable(false) {
            tracing::warn!(
                peer = %self.peer.name, reason,
                "replication to Eureka peer failed; queueing changes until it recovers"
            );
        }
    }

    /// A peer rejects a whole batch if it cannot parse one item. Bisect to isolate that item.
    fn refused(&mut self, entries: Vec<Entry>, reason: &str) {
        self.peer.health().note_error(reason.to_owned(), Instant::now());
        match &entries[..] {
            [one] => {
                tracing::warn!(
                    peer = %self.peer.name, instance = %one.key, reason,
                    "Eureka peer rejected a change; dropping it"
                );
                self.peer.health().count(|counts| counts.refused += 1);
            }
            many => {
                self.most = many.len() / 2;
                self.outbox.put_back(entries);
            }
        }
    }

    /// Handles the per-item responses and returns those that carry a newer version of an instance.
    fn react<'r>(
        &mut self,
        sent: &[SentItem],
        responses: &'r [ItemResponse],
    ) -> Vec<(Key, &'r ItemResponse)> {
        let mut adopted = Vec::new();
        for (sent, response) in sent.iter().zip(responses) {
            match reaction(sent, response) {
                Reaction::Nothing => {}
                Reaction::Register => self.outbox.register(&sent.key),
                Reaction::Adopt(response) => adopted.push((sent.key.clone(), response)),
                Reaction::Refused(reason) => {
                    let mut health = self.peer.health();
                    health.count(|counts| counts.refused += 1);
                    health.note_error(reason, Instant::now());
                }
            }
        }
        adopted
    }

    /// Applies newer versions of instances as if the peer had replicated them to this cluster.
    async fn adopt(&self, adopted: Vec<(Key, &ItemResponse)>) {
        let commands: Vec<Command> =
            adopted.iter().flat_map(|(key, response)| self.adoption(key, response)).collect();
        if commands.is_empty() {
            return;
        }
        self.peer.health().count(|counts| counts.adopted += adopted.len() as u64);
        if let Err(error) =
            self.proposer.propose_all(&commands, &Author::default(), &ClientConnection::default()).await
        {
            // The response to the next renewal will carry the instance again.
            tracing::debug!(%error, "failed to adopt newer instances from Eureka peer");
        }
    }

    fn adoption(&self, key: &Key, response: &ItemResponse) -> Vec<Command> {
        let Some(accepted) =
            response.entity.clone().and_then(|known| known.into_registration(key.app.as_str()).ok())
        else {
            return Vec::new();
        };
        let known_ms =
            self.machine.with_registry(|registry| registry.get(key).map(|held| held.last_dirty_ms));
        if accepted.key != *key
            || known_ms.is_some_and(|known| accepted.last_dirty_ms.is_none_or(|ms| ms < known))
        {
            return Vec::new();
        }
        let origin = Origin::Replication;
        let overridden = accepted.instance.overridden_status;
        let set = Command::SetStatus {
            key: key.clone(),
            status: overridden,
            last_dirty_ms: None,
            until_removed: false,
            origin,
        };
        let register = Command::Register {
            key: key.clone(),
            instance: accepted.instance.into(),
            last_dirty_ms: accepted.last_dirty_ms,
            origin,
        };
        let set = (overridden != Status::Unknown).then_some(set);
        set.into_iter().chain([register]).collect()
    }
}
