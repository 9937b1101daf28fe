//! Commits changes that take instances out of service, unless an application cannot spare them.

use rs_registry_core::command::Command;
use rs_registry_core::registry::{CommandOutcome, InstanceKey, Shortfall};

use super::{DrainContext, MAX_LISTED};
use crate::auth::audit::Requester;
use crate::peers::CommittedBatch;
use crate::propose::ProposeError;

/// Maximum number of instances per log entry.
pub(crate) const WRITE_BATCH_SIZE: usize = 500;

#[derive(Debug, thiserror::Error)]
pub(crate) enum TakeOutError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    BelowMinimum(BelowMinimum),
}

/// Empty if the registry has changed again since the rejection.
#[derive(Debug, thiserror::Error)]
#[error("this would leave {}; start another instance first, or force the change", describe(.0))]
pub struct BelowMinimum(Vec<Shortfall>);

fn describe(shortfalls: &[Shortfall]) -> String {
    if shortfalls.is_empty() {
        return "too few healthy instances".to_owned();
    }
    let listed: Vec<String> = shortfalls.iter().take(MAX_LISTED).map(Shortfall::to_string).collect();
    listed.join(", and ")
}

/// Splits instances into log entries, each with the instances that its guard must cover. The first guard covers all of
/// them, so that a group is rejected before any of it is written.
pub(crate) fn batches(
    keys: &[InstanceKey],
    keeps_minimum: bool,
) -> impl Iterator<Item = (&[InstanceKey], &[InstanceKey])> {
    keys.chunks(WRITE_BATCH_SIZE).enumerate().map(move |(index, batch)| match index {
        _ if !keeps_minimum => (batch, &[][..]),
        0 => (batch, keys),
        _ => (batch, batch),
    })
}

impl DrainContext {
    /// Commits all of the authorized `commands`, or none if an application cannot spare the `guarded` instances.
    pub(crate) async fn commit_guarded(
        &self,
        requester: &Requester,
        guarded: &[InstanceKey],
        mut commands: Vec<Command>,
    ) -> Result<CommittedBatch, TakeOutError> {
        if guarded.is_empty() {
            return Ok(self.commit(requester, &commands).await?);
        }
        commands
            .insert(0, Command::RequireMinimum { keys: guarded.to_vec(), guarded: commands.len() as u32 });
        let mut written = self.commit(requester, &commands).await?;
        if written.outcomes.first() != Some(&CommandOutcome::Done) {
            let shortfalls = self.node.state_machine.with_registry(|registry| registry.shortfalls(guarded));
            return Err(TakeOutError::BelowMinimum(BelowMinimum(shortfalls)));
        }
        written.outcomes.remove(0);
        Ok(written)
    }
}
