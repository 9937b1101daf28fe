//! Provisional changes: a node without a quorum shows its own callers the writes that it could not commit.
//!
//! Each registration is applied to a scratch registry to get its status, and the results are laid over the committed
//! view. Each such overlay has a version, in a range that the process picks at random. The reader cookie carries it,
//! so a node knows whether its delta can undo what a client has cached.
//!
//! After a partition, the log's entries may be older or newer than a provisional change. No clocks of different
//! machines are compared: an entry counts as newer if it was committed after the node had caught up, or if the client's
//! own timestamp shows that.
//!
//! # Invariants
//!
//! - **Nothing is acknowledged.** Each write is still proposed, and its response depends only on the log.
//! - **Nothing is recorded while the others have a leader.** Clients then reach it through another node, and this one
//!   would not learn of their later writes.
//! - **Nothing leaves memory.** This module only reads the state machine, and proposes nothing. Clients repeat a failed
//!   registration themselves.
//! - **Only local Eureka reads and DNS see it.** Everything else reads [`StateMachine::view`].
//! - **The registry's rules apply.** A registration gets the status that committing it would give it. Committed leases
//!   never expire here.
//! - **An entry ends on evidence**, which `entry.rs` defines, or at a limit after the quorum has returned.
//! - **Callers converge.** An entry is in the delta while it lasts, and for the delta's retention afterward. A client
//!   that has cached any other provisional version needs a full fetch.
//! - **An empty map is free**: a read costs one atomic load.

mod entry;
mod map;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use map::ProvisionalView;
use map::{ProvisionalMap, QuorumState};
use rs_registry_api::instances::{ProvisionalChange, ProvisionalList};
use rs_registry_core::command::Command;
use rs_registry_core::registry::{AppName, InstanceKey, Origin};
use rs_registry_core::view::View;
use rs_registry_support::metrics::WarningKind;
use rs_registry_support::runtime::{lock, millis};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, sleep};

use crate::config::Config;
use crate::peers::Peers;
use crate::raft::Consensus;
use crate::serving::STALE_AFTER;
use crate::state_machine::StateMachine;

const SWEEP_INTERVAL: Duration = Duration::from_millis(500);
/// A new leader reports an old commit index until it has committed an entry of its own.
const COMMIT_INDEX_DELAY: Duration = Duration::from_secs(1);
/// Each process starts at a random version, which tells its views from those of other nodes and earlier processes.
/// These exceed every log index, and JavaScript represents them exactly.
const FIRST_VERSIONS: Range<u64> = 1 << 48..1 << 52;
const MAX_LISTED_CHANGES: usize = 1000;
const MAX_CHANGES_IN_WARNING: usize = 5;

pub struct ProvisionalChanges {
    consensus: Consensus,
    peers: Arc<Peers>,
    machine: StateMachine,
    /// Lock this before the registry.
    map: Mutex<ProvisionalMap>,
    /// Written only while `map` is locked.
    has_entries: AtomicBool,
    changed: Notify,
}

impl ProvisionalChanges {
    pub fn new(consensus: Consensus, peers: Arc<Peers>, max_bytes: usize) -> Self {
        let machine = consensus.machine().clone();
        let map = ProvisionalMap::new(rand::random_range(FIRST_VERSIONS), max_bytes);
        Self {
            consensus,
            peers,
            machine,
            map: Mutex::new(map),
            has_entries: AtomicBool::new(false),
            changed: Notify::new(),
        }
    }

    /// Whether this node has lacked a quorum for longer than an election takes.
    pub fn is_isolated(&self) -> bool {
        let freshness = self.consensus.freshness();
        !freshness.knows_leader && freshness.last_contact >= STALE_AFTER
    }

    /// Records an authorized command that this isolated node has received.
    pub fn record(&self, command: &Command, received_at: Instant) {
        // An earlier report describes the leader that this node has lost.
        let has_leader_elsewhere = self.peers.reports_leader(self.consensus.freshness().last_contact);
        if has_leader_elsewhere && !matches!(command, Command::Renew { .. }) {
            return self.supersede(command, received_at);
        }
        self.update(|map| self.machine.with_registry(|registry| map.record(command, received_at, registry)));
    }

    /// Ends the entry that a command supersedes. After a commit, its client then reads its own write.
    pub fn supersede(&self, command: &Command, received_at: Instant) {
        if let Command::Register { key, origin: Origin::Client, .. }
        | Command::Cancel { key, origin: Origin::Client } = command
            && self.has_entries.load(Ordering::Acquire)
        {
            self.update(|map| map.supersede(key, received_at));
        }
    }

    fn update(&self, change: impl FnOnce(&mut ProvisionalMap)) {
        let mut map = lock(&self.map);
        change(&mut map);
        self.has_entries.store(!map.is_empty(), Ordering::Release);
        if map.has_unpublished_changes() {
            self.changed.notify_waiters();
        }
    }

    /// `None` if callers get the committed view.
    pub fn view(&self) -> Option<Arc<ProvisionalView>> {
        if !self.has_entries.load(Ordering::Acquire) {
            return None;
        }
        let mut map = lock(&self.map);
        if map.is_empty() {
            return None;
        }
        if let Some(cached) = map.cached_view(&self.machine.view()) {
            return Some(cached);
        }
        let committed = self.machine.with_registry(|registry| {
            let committed = self.machine.view();
            map.reconcile(registry, &committed, Instant::now());
            committed
        });
        Some(map.build_view(committed))
    }

    /// The view that callers get, whether or not it is provisional.
    pub fn local_view(&self) -> Arc<View> {
        self.view().map_or_else(|| self.machine.view(), |provisional| provisional.view.clone())
    }

    /// Resolves at the next change to the map after this call.
    pub fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    pub fn has_change(&self, key: &InstanceKey) -> bool {
        self.has_entries.load(Ordering::Acquire) && lock(&self.map).is_active(key)
    }

    pub fn active_entries(&self) -> usize {
        lock(&self.map).active_entries()
    }

    pub fn list(&self, only: Option<&AppName>) -> ProvisionalList {
        let map = lock(&self.map);
        let mut writes = map.active_writes().filter(|(app, ..)| only.is_none_or(|only| only == *app));
        let mut changes = Vec::new();
        for (app, id, write) in writes.by_ref().take(MAX_LISTED_CHANGES) {
            changes.push(ProvisionalChange {
                app: app.to_string(),
                id: id.to_string(),
                status: (!write.is_deregistration()).then(|| write.registration.status.as_str().to_owned()),
                received_ms_ago: millis(write.received_at.elapsed()),
            });
        }
        ProvisionalList { node_id: self.consensus.node_id(), total: changes.len() + writes.count(), changes }
    }

    /// Ends entries, at the latest `provisional_limit_ms` after the quorum has returned. Runs until dropped.
    pub async fn run(&self, config: &Config) {
        if !config.provisional_changes {
            return;
        }
        let limit = Duration::from_millis(config.provisional_limit_ms);
        let mut isolated_at = Instant::now();
        let mut leaderless_at = Instant::now();
        loop {
            sleep(SWEEP_INTERVAL).await;
            let limit = injected!(mutate_provisional_limit(limit));
            let now = Instant::now();
            if self.is_isolated() {
                isolated_at = now;
            }
            if !self.consensus.knows_leader() {
                leaderless_at = now;
            }
            let quorum = if now > isolated_at + limit {
                QuorumState::PastLimit
            } else if now > leaderless_at + COMMIT_INDEX_DELAY && !self.consensus.is_lagging() {
                QuorumState::CaughtUp
            } else {
                QuorumState::Behind
            };
            self.update(|map| {
                self.machine.with_registry(|registry| map.sweep(registry, quorum, now));
                self.machine.metrics().warnings.set(WarningKind::Provisional, "", warning(map));
            });
        }
    }
}

fn warning(map: &ProvisionalMap) -> Option<String> {
    if map.active_entries() == 0 {
        return None;
    }
    let mut changes = Vec::new();
    for (app, id, write) in map.active_writes().take(MAX_CHANGES_IN_WARNING) {
        let state =
            if write.is_deregistration() { "deregistered" } else { write.registration.status.as_str() };
        changes.push(format!("{app}/{id} is {state}"));
    }
    if map.active_entries() > changes.len() {
        changes.push(format!("and {} more", map.active_entries() - changes.len()));
    }
    let overflow = if map.has_overflowed() { "; others exceeded the limit and were ignored" } else { "" };
    Some(format!("its callers see provisional changes: {}{overflow}", changes.join(", ")))
}
