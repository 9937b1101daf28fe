//! Builds snapshots and verifies them before they are sent. The state is captured without copying, and is
//! written to disk while later entries are applied.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::storage::RaftSnapshotBuilder;
use rs_registry_core::encoding::DecodeError;
use rs_registry_core::encoding::message::StateHeader;
use rs_registry_core::registry::RegistrySnapshot;
use rs_registry_support::runtime::blocking;

use super::types::{TypeConfig, log_id_from_message, stored_membership_from_message};
use crate::state_machine::{LoadedSnapshot, StateMachine};
use crate::storage::{DiskPart, SnapshotError, SnapshotFile};

/// Delay before retrying a failed snapshot write.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The snapshot payload exchanged with openraft.
#[derive(Debug)]
pub enum SnapshotData {
    /// This node's current snapshot.
    Local(SnapshotFile),
    /// Received from the leader. It is loaded before Raft sees it, because Raft treats a failed installation
    /// as fatal.
    Received(LoadedSnapshot),
}

pub(crate) type RaftSnapshot = SnapshotOf<TypeConfig, SnapshotData>;

pub struct SnapshotBuilder {
    machine: StateMachine,
    pub(super) captured: Option<(StateHeader, RegistrySnapshot)>,
}

impl SnapshotBuilder {
    pub fn new(machine: &StateMachine) -> Self {
        Self { machine: machine.clone(), captured: Some(machine.capture_snapshot()) }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    /// Retries on disk errors until the snapshot is written. The log retains every entry in the meantime, and
    /// returning an error would stop the node, which is appropriate only for in-memory corruption.
    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        let captured = self.captured.take();
        let captured = Arc::new(captured.ok_or_else(|| io::Error::other("already built"))?);
        let to_verify = captured.clone();
        blocking(move || to_verify.1.verify_hash()).await?.map_err(|error| {
            io::Error::other(format!(
                "the state in memory is corrupt: {error}. A restart rebuilds it from disk; if this recurs, \
                 replace the machine"
            ))
        })?;
        let (header, file) = loop {
            match self.write(captured.clone()).await {
                Ok(written) => break written,
                Err(error) => {
                    self.machine.failures().report(DiskPart::Snapshot, self.machine.snapshots().dir(), &error)
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        self.machine.failures().clear(DiskPart::Snapshot);
        tracing::info!(
            index = header.applied.map_or(0, |applied| applied.index),
            instances = header.registrations,
            bytes = file.size_bytes()?,
            "wrote a snapshot"
        );
        let meta = snapshot_meta(header).map_err(io::Error::other)?;
        Ok(RaftSnapshot { meta, snapshot: SnapshotData::Local(file) })
    }
}

impl SnapshotBuilder {
    /// Writes the snapshot. If a newer one was received in the meantime, returns that one instead.
    async fn write(
        &self,
        captured: Arc<(StateHeader, RegistrySnapshot)>,
    ) -> io::Result<(StateHeader, SnapshotFile)> {
        let machine = self.machine.clone();
        let write_task = blocking(move || {
            machine.sync_history(&captured.0);
            let file = machine.snapshots().write(&captured.0, &captured.1)?;
            Ok((file.header()?, file))
        });
        write_task.await?
    }
}

/// Runs `check` on this node's snapshot before it is sent. Any failure, even a read error, schedules a
/// rebuild.
pub(crate) async fn verify_for_transfer(
    snapshot: SnapshotData,
    check: fn(&SnapshotFile) -> Result<(), SnapshotError>,
) -> io::Result<SnapshotFile> {
    let file = match snapshot {
        SnapshotData::Local(file) if !file.is_marked_corrupt() => file,
        SnapshotData::Local(_) | SnapshotData::Received(_) => {
            return Err(io::Error::other("no intact snapshot is available yet"));
        }
    };
    let check_task = blocking(move || {
        check(&file).inspect_err(|error| file.mark_corrupt(error))?;
        Ok(file)
    });
    check_task.await?
}

/// Extracts the Raft snapshot metadata from a state header.
pub(crate) fn snapshot_meta(header: StateHeader) -> Result<SnapshotMetaOf<TypeConfig>, DecodeError> {
    Ok(SnapshotMetaOf::<TypeConfig> {
        last_log_id: header.applied.as_ref().map(log_id_from_message),
        last_membership: stored_membership_from_message(header.membership)?,
    })
}
