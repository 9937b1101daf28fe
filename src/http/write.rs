//! Authorizes, proposes and audits writes.

use std::slice;

use rs_registry_core::command::Command;
use rs_registry_core::registry::Outcome;

use crate::auth::audit::Requester;
use crate::http::error::HttpError;
use crate::http::state::AppState;
use crate::raft::Written;
use crate::raft::propose::{Decided, ProposeError};

impl AppState {
    /// Authorizes and proposes a command, and waits for its outcome. After a proposal error, the command may
    /// still have been committed.
    pub async fn write(&self, requester: &Requester, command: Command) -> Result<Outcome, HttpError> {
        let command = self.permitted(requester, command)?;
        let undecided = self.config.audit.begin(requester, slice::from_ref(&command));
        let decided = self.proposer.propose(&command, &requester.author(), &requester.connection).await;
        undecided.end();
        Ok(self.audited(requester, &command, decided)?)
    }

    /// Like [`Self::write`], but the command may be delayed by up to 100 ms for batching.
    pub async fn write_deferrable(
        &self,
        requester: &Requester,
        command: Command,
    ) -> Result<Outcome, HttpError> {
        let command = self.permitted(requester, command)?;
        let undecided = self.config.audit.begin(requester, slice::from_ref(&command));
        let decided = self.proposer.propose_deferrable(&command, &requester.connection).await;
        undecided.end();
        Ok(self.audited(requester, &command, decided)?)
    }

    /// Proposes commands as one log entry and returns their outcomes in order. The caller must
    /// [authorize](Self::authorize) them first.
    pub async fn write_all(
        &self,
        requester: &Requester,
        commands: &[Command],
    ) -> Result<Vec<Outcome>, ProposeError> {
        self.write_together(requester, commands).await.map(|written| written.outcomes)
    }

    /// Like [`Self::write_all`], but also returns the log index.
    pub async fn write_together(
        &self,
        requester: &Requester,
        commands: &[Command],
    ) -> Result<Written, ProposeError> {
        let undecided = self.config.audit.begin(requester, commands);
        let decided = self.proposer.propose_all(commands, &requester.author(), &requester.connection).await;
        undecided.end();
        match &decided {
            Ok(written) => {
                for (command, outcome) in commands.iter().zip(&written.outcomes) {
                    self.config.audit.log_write(requester, command, Ok((written.log_index, outcome)));
                }
            }
            Err(error) => commands
                .iter()
                .for_each(|command| self.config.audit.log_write(requester, command, Err(error))),
        }
        decided
    }

    /// Writes the audit line for a command and returns its outcome.
    fn audited(
        &self,
        requester: &Requester,
        command: &Command,
        decided: Result<Decided, ProposeError>,
    ) -> Result<Outcome, ProposeError> {
        let result = decided.as_ref().map(|decided| (decided.log_index, &decided.outcome));
        self.config.audit.log_write(requester, command, result);
        decided.map(|decided| decided.outcome)
    }
}
