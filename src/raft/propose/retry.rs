//! Retries commands when the leader is lost before it responds, because not all clients retry on their own.

use rs_registry_core::command::{Command, RetryPolicy};
use rs_registry_core::encoding::EncodedCommands;
use rs_registry_core::registry::{Author, CommandOutcome, InstanceKey};

use super::{ProposalRequest, ProposeError, ProposeResult};
use crate::raft::CommittedBatch;
use crate::state_machine::StateMachine;

#[derive(Debug)]
pub(crate) enum RetryAction {
    /// Do not retry. The caller gets [`ProposeError::Unknown`].
    Never,
    /// Resend the same commands.
    Resend,
    /// Send these commands instead. They are a no-op if the originals were committed.
    Replace(EncodedCommands),
    /// The replacement commands from [`RetryAction::Replace`] have been sent.
    Replaced,
}

impl RetryAction {
    pub(crate) fn of(command: &Command, author: &Author, machine: &StateMachine) -> Self {
        match command.properties().retry {
            RetryPolicy::Never => Self::Never,
            RetryPolicy::Idempotent => Self::Resend,
            RetryPolicy::AsCancelUnrenewed { key } => {
                cancel_unrenewed(key, author, machine).map_or(Self::Never, Self::Replace)
            }
        }
    }
}

/// Returns `None` if the lease does not exist or the cluster's format does not support this command.
fn cancel_unrenewed(key: &InstanceKey, author: &Author, machine: &StateMachine) -> Option<EncodedCommands> {
    let renew_seq = machine
        .with_registry(|registry| registry.get(key).map(|registration| registration.lease.renew_seq))?;
    let command = Command::CancelUnrenewed { key: key.clone(), renew_seq };
    let cancel = EncodedCommands::with_author(&command, author, machine.format());
    (cancel.required_format() <= Some(machine.format())).then_some(cancel)
}

impl ProposalRequest {
    /// Converts this request into its retry. Returns false if it must not be retried.
    pub(crate) fn prepare_retry(&mut self) -> bool {
        self.may_be_written = true;
        match std::mem::replace(&mut self.retry, RetryAction::Replaced) {
            RetryAction::Replace(commands) => self.commands = commands,
            other => self.retry = other,
        }
        !matches!(self.retry, RetryAction::Never)
    }

    /// Maps an error for the caller. After a failed retry the outcome is unknown, because the first attempt
    /// may have been committed.
    pub(crate) fn caller_error(&self, caller_error: ProposeError) -> ProposeError {
        if self.may_be_written { ProposeError::Unknown } else { caller_error }
    }

    /// Maps a committed result for the caller. If a retried deregistration finds no lease, the outcome is
    /// unknown: either the first attempt or another write may have removed it.
    pub(crate) fn caller_result(&self, written: CommittedBatch) -> ProposeResult {
        match (&self.retry, written.outcomes.as_slice()) {
            (RetryAction::Replaced, [CommandOutcome::NotFound]) => Err(ProposeError::Unknown),
            _ => Ok(written),
        }
    }
}
