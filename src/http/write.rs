//! Authorizes, proposes and audits writes. Every write handler passes through here: single commands via
//! [`AppState::write`], batches per item, and drains as a whole.

mod outcome_log;

use std::collections::BTreeSet;
use std::slice;

use outcome_log::OutcomeLog;
use rs_registry_core::command::Command;
use rs_registry_core::registry::{AppName, CommandOutcome, vip_names};
use tokio::time::Instant;

use crate::auth::audit::Requester;
use crate::auth::{Forbidden, WriteIntent};
use crate::http::error::HttpError;
use crate::http::state::AppState;
use crate::peers::CommittedBatch;
use crate::propose::{ProposeError, WriteMode};

impl AppState {
    /// Authorizes one command, checks the quota, and commits it.
    pub async fn write(
        &self,
        requester: &Requester,
        command: Command,
        mode: WriteMode,
    ) -> Result<CommandOutcome, HttpError> {
        let command = self.authorize(requester, command)?;
        let _reservation = self.quota.reserve(&self.state_machine, &command)?;
        let received_at = self.config.provisional_changes.then(Instant::now);
        if let Some(received_at) = received_at {
            // The client may give up before the proposal times out.
            self.record_if_isolated(requester, &command, received_at);
        }
        let result = self.commit(requester, slice::from_ref(&command), mode).await;
        if let Some(received_at) = received_at {
            match result {
                Ok(_) => self.provisional.supersede(&command, received_at),
                Err(_) => self.record_if_isolated(requester, &command, received_at),
            }
        }
        Ok(result?.outcomes.into_iter().next().ok_or(ProposeError::Unknown)?)
    }

    fn record_if_isolated(&self, requester: &Requester, command: &Command, received_at: Instant) {
        // A client that has disconnected may since have sent a newer write to another node.
        if self.provisional.is_isolated() && !requester.connection.is_disconnected() {
            self.provisional.record(command, received_at);
        }
    }

    /// Proposes and audits commands that the caller has [authorized](Self::authorize). After an error, they
    /// may still have been committed.
    pub async fn commit(
        &self,
        requester: &Requester,
        commands: &[Command],
        mode: WriteMode,
    ) -> Result<CommittedBatch, ProposeError> {
        let outcome_log = OutcomeLog::begin(&self.state_machine, commands);
        let committed = self.client_writes.commit(requester, commands, mode).await?;
        if let Some(outcome_log) = outcome_log {
            outcome_log.finish(&self.state_machine, requester, commands, &committed);
        }
        Ok(committed)
    }

    /// Returns the command if the requester may write it.
    ///
    /// Renewals are never denied, because a mistake in the auth file would expire all of a team's leases.
    /// An unauthorized renewal is stripped of everything but the lease extension.
    pub fn authorize(&self, requester: &Requester, command: Command) -> Result<Command, Forbidden> {
        let Some(principal) = requester.principal.as_deref().filter(|principal| principal.is_scoped()) else {
            return Ok(command);
        };
        if let Command::Renew { key, origin, .. } = &command {
            if principal.may_write(key.app.as_str()) {
                return Ok(command);
            }
            let key = key.clone();
            return Ok(Command::Renew {
                key,
                last_dirty_ms: None,
                overridden: None,
                reported: None,
                origin: *origin,
            });
        }
        // Commands without an audit entry do not modify instances.
        let Some(application) = command.properties().audit.map(|entry| entry.key.app.as_str()) else {
            return Ok(command);
        };
        let intent = if let Command::Register { instance, .. } = &command {
            let vips = instance.vips();
            let addresses = [vips.vip_address, vips.secure_vip_address];
            let names = addresses.into_iter().flatten().flat_map(vip_names).map(str::trim);
            // Clients without a VIP send an empty string.
            let names: BTreeSet<&str> = names.filter(|name| !name.is_empty()).collect();
            WriteIntent::Register { application, vips: names.into_iter().collect() }
        } else {
            WriteIntent::Change { applications: vec![application] }
        };
        self.write_permissions.check(principal, requester.from.map(|from| from.ip()), &intent)?;
        Ok(command)
    }

    /// Checks that the requester may acknowledge or silence an alert. An alert that is not specific to one
    /// application affects every team, so it requires permission for all applications.
    pub fn check_alert(&self, requester: &Requester, application: Option<&str>) -> Result<(), Forbidden> {
        let Some(principal) = &requester.principal else {
            return Ok(());
        };
        let write = application
            .map_or(WriteIntent::SharedAlert, |app| WriteIntent::Change { applications: vec![app] });
        self.write_permissions.check(principal, requester.from.map(|from| from.ip()), &write)
    }

    /// Checks that the requester may modify all of these applications. The error lists the denied ones.
    pub fn check_change<'a>(
        &self,
        requester: &Requester,
        applications: impl IntoIterator<Item = &'a AppName>,
    ) -> Result<(), Forbidden> {
        let Some(principal) = &requester.principal else {
            return Ok(());
        };
        let applications: BTreeSet<&str> = applications.into_iter().map(AppName::as_str).collect();
        let write = WriteIntent::Change { applications: applications.into_iter().collect() };
        self.write_permissions.check(principal, requester.from.map(|from| from.ip()), &write)
    }
}

#[cfg(test)]
mod tests;
