//! Authorizes, proposes and audits writes.

use std::slice;

use rs_registry_core::command::Command;
use rs_registry_core::registry::{Author, CommandOutcome};

use crate::auth::audit::Requester;
use crate::http::error::HttpError;
use crate::http::state::AppState;
use crate::raft::CommittedBatch;
use crate::raft::propose::{ProposeError, Submission, WriteMode};

impl AppState {
    /// Authorizes and commits one command.
    pub async fn write(
        &self,
        requester: &Requester,
        command: Command,
        mode: WriteMode,
    ) -> Result<CommandOutcome, HttpError> {
        let command = self.authorize(requester, command)?;
        let committed = self.commit(requester, slice::from_ref(&command), mode).await?;
        Ok(committed.outcomes.into_iter().next().ok_or(ProposeError::Unknown)?)
    }

    /// Proposes and audits commands that the caller has [authorized](Self::authorize). After an error, they
    /// may still have been committed.
    pub async fn commit(
        &self,
        requester: &Requester,
        commands: &[Command],
        mode: WriteMode,
    ) -> Result<CommittedBatch, ProposeError> {
        let audit = self.config.audit;
        // Only renewals are deferred, and they are not attributed.
        let author = if mode == WriteMode::Deferrable { Author::default() } else { requester.author() };
        let submission =
            Submission::Client { commands, author: &author, connection: &requester.connection, mode };
        let pending_audit = audit.begin(requester, commands);
        let result = self.proposer.propose(submission).await;
        pending_audit.disarm();
        match &result {
            Ok(committed) => {
                for (command, outcome) in commands.iter().zip(&committed.outcomes) {
                    audit.log_write(requester, command, Ok((committed.log_index, outcome)));
                }
            }
            Err(error) => commands.iter().for_each(|command| audit.log_write(requester, command, Err(error))),
        }
        result
    }
}
