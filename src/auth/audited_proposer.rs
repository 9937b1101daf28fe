//! Proposes the writes of clients, and records each one in the audit log.

use rs_registry_core::command::Command;
use rs_registry_core::registry::Author;

use super::audit::{AuditLog, Requester};
use crate::peers::CommittedBatch;
use crate::propose::{ProposeError, Proposer, Submission, WriteMode};

/// Every write on behalf of a client goes through this type. It does not check permissions.
#[derive(Clone)]
pub struct AuditedProposer {
    proposer: Proposer,
    audit: AuditLog,
}

impl AuditedProposer {
    pub fn new(proposer: Proposer, audit: AuditLog) -> Self {
        Self { proposer, audit }
    }

    /// Proposes a client's commands and audits them. After an error, they may still have been committed.
    pub async fn commit(
        &self,
        requester: &Requester,
        commands: &[Command],
        mode: WriteMode,
    ) -> Result<CommittedBatch, ProposeError> {
        let Self { proposer, audit } = self;
        // Periodic renewals are not attributed.
        let is_periodic = mode == WriteMode::Deferrable && matches!(commands, [Command::Renew { .. }]);
        let author = if is_periodic { Author::default() } else { requester.author() };
        let token = requester.principal.as_ref().and_then(|principal| principal.token());
        let submission =
            Submission::Client { commands, author: &author, token, connection: &requester.connection, mode };
        let pending_audit = PendingWriteGuard { audit: *audit, requester, commands };
        let result = proposer.propose(submission).await;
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

/// Guard for in-flight writes. Dropping it before they complete means that the client disconnected, and logs
/// them with the outcome `client_gone`.
#[derive(Debug)]
struct PendingWriteGuard<'w> {
    audit: AuditLog,
    requester: &'w Requester,
    commands: &'w [Command],
}

impl PendingWriteGuard<'_> {
    /// Disarms the guard once the outcome is known; the caller then logs the writes.
    fn disarm(mut self) {
        self.commands = &[];
    }
}

impl Drop for PendingWriteGuard<'_> {
    fn drop(&mut self) {
        for command in self.commands {
            self.audit.log_write(self.requester, command, Err(&ProposeError::ClientDisconnected));
        }
    }
}
