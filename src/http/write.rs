//! Authorizes, proposes and audits writes.

use std::slice;

use rs_registry_core::command::Command;
use rs_registry_core::registry::CommandOutcome;

use crate::auth::audit::Requester;
use crate::http::error::HttpError;
use crate::http::state::AppState;
use crate::raft::CommittedBatch;
use crate::raft::propose::{CommittedCommand, ProposeError};

impl AppState {
    /// Authorizes and proposes a command, and waits for its outcome. After a proposal error, the command may
    /// still have been committed.
    pub async fn write(&self, requester: &Requester, command: Command) -> Result<CommandOutcome, HttpError> {
        let command = self.authorize(requester, command)?;
        let pending_audit = self.config.audit.begin(requester, slice::from_ref(&command));
        let proposal = self.proposer.propose(&command, &requester.author(), &requester.connection).await;
        pending_audit.disarm();
        Ok(self.audit_outcome(requester, &command, proposal)?)
    }

    /// Like [`Self::write`], but the command may be delayed by up to 100 ms for batching.
    pub async fn write_deferrable(
        &self,
        requester: &Requester,
        command: Command,
    ) -> Result<CommandOutcome, HttpError> {
        let command = self.authorize(requester, command)?;
        let pending_audit = self.config.audit.begin(requester, slice::from_ref(&command));
        let proposal = self.proposer.propose_deferrable(&command, &requester.connection).await;
        pending_audit.disarm();
        Ok(self.audit_outcome(requester, &command, proposal)?)
    }

    /// Proposes commands as one log entry and returns their outcomes in order. The caller must
    /// [authorize](Self::authorize) them first.
    pub async fn write_all(
        &self,
        requester: &Requester,
        commands: &[Command],
    ) -> Result<Vec<CommandOutcome>, ProposeError> {
        self.write_batch(requester, commands).await.map(|written| written.outcomes)
    }

    /// Like [`Self::write_all`], but also returns the log index.
    pub async fn write_batch(
        &self,
        requester: &Requester,
        commands: &[Command],
    ) -> Result<CommittedBatch, ProposeError> {
        let pending_audit = self.config.audit.begin(requester, commands);
        let proposal = self.proposer.propose_all(commands, &requester.author(), &requester.connection).await;
        pending_audit.disarm();
        match &proposal {
            Ok(written) => {
                for (command, outcome) in commands.iter().zip(&written.outcomes) {
                    self.config.audit.log_write(requester, command, Ok((written.log_index, outcome)));
                }
            }
            Err(error) => commands
                .iter()
                .for_each(|command| self.config.audit.log_write(requester, command, Err(error))),
        }
        proposal
    }

    /// Writes the audit line for a command and returns its outcome.
    fn audit_outcome(
        &self,
        requester: &Requester,
        command: &Command,
        proposal: Result<CommittedCommand, ProposeError>,
    ) -> Result<CommandOutcome, ProposeError> {
        let result = proposal.as_ref().map(|proposal| (proposal.log_index, &proposal.outcome));
        self.config.audit.log_write(requester, command, result);
        proposal.map(|proposal| proposal.outcome)
    }
}
