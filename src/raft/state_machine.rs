//! Adapts [`StateMachine`] to openraft. It only translates entries, positions and memberships.

use std::io;

use futures_util::{Stream, StreamExt};
use openraft::alias::SnapshotMetaOf;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use rs_registry_core::registry::CommandOutcome;
use rs_registry_support::runtime::blocking;

use super::snapshot::{RaftSnapshot, SnapshotBuilder, SnapshotData, snapshot_meta};
use super::types::{
    RaftEntry, RaftLogId, RaftStoredMembership, TypeConfig, log_id_at, membership_to_message, position,
    stored_membership_from_message,
};
use crate::state_machine::{EntryContent, LoadedSnapshot, StateMachine};
use crate::storage::retry_on_fd_exhaustion;

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<RaftLogId>, RaftStoredMembership), io::Error> {
        let (applied, membership) = self.applied_with_membership();
        let membership = stored_membership_from_message(Some(membership)).map_err(io::Error::other)?;
        Ok((applied.map(log_id_at), membership))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let outcomes = apply_entry(self, &entry)?;
            if let Some(responder) = responder {
                responder.send(outcomes);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder::new(self)
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let loaded = match snapshot {
            SnapshotData::Received(loaded) => loaded,
            SnapshotData::Local(file) => {
                let current = self.view();
                blocking(move || LoadedSnapshot::load(file, &current)).await??
            }
        };
        if loaded.position() != meta.last_log_id.as_ref().map(position) {
            return Err(io::Error::other("the snapshot does not end at the announced log entry"));
        }
        self.install(loaded).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, io::Error> {
        let read_task = retry_on_fd_exhaustion(|| {
            let snapshots = self.snapshots().clone();
            let read_task = blocking(move || {
                let Some(file) = snapshots.current()? else {
                    return Ok::<_, io::Error>(None);
                };
                Ok(Some((file.header()?, file)))
            });
            async { read_task.await? }
        });
        let Some((header, file)) = read_task.await? else {
            return Ok(None);
        };
        let meta = snapshot_meta(header).map_err(io::Error::other)?;
        Ok(Some(RaftSnapshot { meta, snapshot: SnapshotData::Local(file) }))
    }
}

fn apply_entry(machine: &StateMachine, entry: &RaftEntry) -> io::Result<Vec<CommandOutcome>> {
    let content = match &entry.payload {
        EntryPayload::Blank => EntryContent::Blank,
        EntryPayload::Normal(batch) => EntryContent::Commands(batch),
        EntryPayload::Membership(membership) => EntryContent::Membership(membership_to_message(membership)),
    };
    machine.apply_entry(position(&entry.log_id), content)
}
