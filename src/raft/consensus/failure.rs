//! Failures that keep this node out of the cluster: its log or Raft has failed, its history has diverged, or its
//! version is too old.

use futures_util::FutureExt;
use openraft::async_runtime::watch::WatchReceiver;

use super::Consensus;
use crate::cluster::FormatError;
use crate::storage::DiskPart;

impl Consensus {
    /// The failure that keeps this node out of the cluster until it is restarted, if there is one.
    pub fn failure(&self) -> Option<String> {
        self.lasting_failure().or_else(|| self.raft_failure())
    }

    /// A failure that a restart alone does not repair.
    fn lasting_failure(&self) -> Option<String> {
        self.log_failures.reason(DiskPart::Log).or_else(|| self.diverged.get().map(ToString::to_string))
    }

    /// Why Raft has stopped on this node, if it has.
    fn raft_failure(&self) -> Option<String> {
        let metrics = self.raft.metrics();
        let fatal = metrics.borrow_watched().running_state.as_ref().err().map(ToString::to_string);
        let fatal = fatal.or_else(|| self.panics.any().then(|| "one of its tasks has panicked".to_owned()));
        let fatal = fatal.or_else(|| self.has_raft_ended().then(|| "it does not say why".to_owned()));
        fatal.map(|reason| format!("Raft has stopped on this node: {reason}"))
    }

    /// Whether Raft has ended on this node, in good order or not. After a panic its metrics still show the last state,
    /// and only their channel is closed.
    pub(super) fn has_raft_ended(&self) -> bool {
        let mut changes = self.raft.server_metrics();
        drop(changes.borrow_and_update());
        changes.changed().now_or_never().is_some_and(|changed| changed.is_err())
    }

    /// Why this process has to be restarted for the node to participate again, if so. An unwritable log or a diverged
    /// history is no reason: the next start would fail the same way, and until then this node can still serve reads.
    pub fn needs_restart(&self) -> Option<String> {
        if self.lasting_failure().is_some() { None } else { self.raft_failure() }
    }

    /// Why this part of the data directory cannot be written, if so.
    pub fn disk_failure(&self, part: DiskPart) -> Option<String> {
        let failures = if part == DiskPart::Log { &self.log_failures } else { self.machine().failures() };
        failures.reason(part)
    }

    /// Set once this program has received a storage format that it does not read. The node cannot take part then.
    pub fn outdated(&self) -> Option<&FormatError> {
        self.outdated.get()
    }

    pub(in crate::raft) fn note_outdated(&self, error: &FormatError) {
        if self.outdated.set(error.clone()).is_ok() {
            tracing::error!("{error}");
        }
    }
}
