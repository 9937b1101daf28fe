//! Retries commands when the leader is lost before it responds, because not all clients retry on their own.

use rs_registry_core::command::{Command, Repeat};
use rs_registry_core::encoding::EncodedCommands;
use rs_registry_core::registry::{Author, Key, Outcome};

use super::{Answer, ProposeError, Request};
use crate::raft::Written;
use crate::state_machine::StateMachine;

#[derive(Debug)]
pub enum Retry {
    /// Do not retry. The caller gets [`ProposeError::Unknown`].
    Never,
    /// Resend the same commands.
    Same,
    /// Send these commands instead. They are a no-op if the originals were committed.
    With(EncodedCommands),
    /// The replacement commands from [`Retry::With`] have been sent.
    Sent,
}

impl Retry {
    pub fn of(command: &Command, author: &Author, machine: &StateMachine) -> Self {
        match command.properties().repeat {
            Repeat::Never => Self::Never,
            Repeat::Unchanged => Self::Same,
            Repeat::AsCancelUnrenewed { key } => {
                cancel_unrenewed(key, author, machine).map_or(Self::Never, Self::With)
            }
        }
    }
}

/// Returns `None` if the lease does not exist or the cluster's format does not support this command.
fn cancel_unrenewed(key: &Key, author: &Author, machine: &StateMachine) -> Option<EncodedCommands> {
    let renew_seq = machine.with_registry(|registry| registry.get(key).map(|held| held.lease.renew_seq))?;
    let command = Command::CancelUnrenewed { key: key.clone(), renew_seq };
    let cancel = EncodedCommands::signed(&command, author, machine.format());
    (cancel.needed_format() <= Some(machine.format())).then_some(cancel)
}

impl Request {
    /// Converts this request into its retry. Returns false if it must not be retried.
    pub fn prepare_retry(&mut self) -> bool {
        self.may_be_written = true;
        match std::mem::replace(&mut self.retry, Retry::Sent) {
            Retry::With(commands) => self.commands = commands,
            other => self.retry = other,
        }
        !matches!(self.retry, Retry::Never)
    }

    /// Maps an error for the caller. After a failed retry the outcome is unknown, because the first attempt
    /// may have been committed.
    pub fn error(&self, error: ProposeError) -> ProposeError {
        if self.may_be_written { ProposeError::Unknown } else { error }
    }

    /// Maps a committed result for the caller. If a retried deregistration finds no lease, the outcome is
    /// unknown: either the first attempt or another write may have removed it.
    pub fn answer(&self, written: Written) -> Answer {
        match (&self.retry, written.outcomes.as_slice()) {
            (Retry::Sent, [Outcome::NotFound]) => Err(ProposeError::Unknown),
            _ => Ok(written),
        }
    }
}
