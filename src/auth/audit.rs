//! Audit logging: one record per write, with the user, source address, action and log index.
//!
//! Client-supplied text is always logged as a field, which the formatter quotes, to prevent log injection.

use std::net::SocketAddr;
use std::sync::Arc;

use rs_registry_core::command::{AuditEntry, Command};
use rs_registry_core::registry::{AlertUpdate, Author, CommandOutcome, Severity, redact_text};
use rs_registry_support::logging::AUDIT_TARGET;

use crate::auth::{ANONYMOUS, IdentitySource, Principal};
use crate::config::AuditLevel;
use crate::propose::{ClientConnection, ProposeError};
use crate::raft::{MembershipChange, MembershipError};

/// The principal, address and connection behind a request, where known, and the reason the client supplied.
#[derive(Debug, Clone, Default)]
pub struct Requester {
    pub principal: Option<Arc<Principal>>,
    pub from: Option<SocketAddr>,
    pub connection: ClientConnection,
    pub reason: Option<Arc<str>>,
}

impl Requester {
    #[must_use]
    pub fn with_reason(&self, reason: Option<Arc<str>>) -> Self {
        // The reason is stored, logged and shown to every reader.
        Self { reason: reason.map(|reason| redact_text(&reason).into()), ..self.clone() }
    }

    /// Detaches the requester from its connection, for writes that must complete even if the client
    /// disconnects.
    #[must_use]
    pub fn without_connection(&self) -> Self {
        Self { connection: ClientConnection::default(), ..self.clone() }
    }

    /// The attribution stored in the Raft log: the name and the reason, but not the address.
    pub fn author(&self) -> Author {
        let who = self.principal.as_ref().map(|principal| &*principal.name).filter(|name| *name != ANONYMOUS);
        Author {
            user: who.unwrap_or_default().into(),
            reason: self.reason.as_deref().unwrap_or_default().into(),
        }
    }

    fn name(&self) -> &str {
        self.principal.as_ref().map_or(ANONYMOUS, |principal| &principal.name)
    }

    /// Names from certificates and issuers are not unique, so their records say where the name came from.
    fn external_source(&self) -> Option<&'static str> {
        use IdentitySource::{Certificate, Jwt, Session};
        let source = self.principal.as_ref()?.source;
        matches!(source, Certificate | Jwt | Session).then(|| source.as_str())
    }

    fn issuer(&self) -> Option<&str> {
        self.principal.as_ref()?.issuer.as_deref()
    }
}

/// The fields of an audit record that depend on the command.
#[derive(Default)]
struct AuditedWrite<'c> {
    action: &'static str,
    is_renewal: bool,
    app: Option<&'c str>,
    instance: Option<&'c str>,
    alert: Option<&'c str>,
    acknowledged_by: Option<&'c str>,
    duration_ms: Option<u64>,
    max_severity: Option<Severity>,
}

impl<'c> AuditedWrite<'c> {
    /// `None` for commands that no client requests.
    fn of(command: &'c Command) -> Option<Self> {
        let on_alert = |action, key: &'c str| Self { action, alert: Some(key), ..Self::default() };
        let acknowledgment = |key: &'c str, acknowledged_by: Option<&'c str>| {
            let action = if acknowledged_by.is_some() { "acknowledge" } else { "unacknowledge" };
            Self { acknowledged_by, ..on_alert(action, key) }
        };
        Some(match command {
            Command::UpdateAlert { key, update } => match update {
                AlertUpdate::Acknowledge { who } => acknowledgment(key, who.as_deref()),
                AlertUpdate::Silence { duration_ms, application, max_severity } => Self {
                    app: application.as_deref(),
                    duration_ms: Some(*duration_ms),
                    max_severity: *max_severity,
                    ..on_alert("silence", key)
                },
                AlertUpdate::Unsilence { .. } => on_alert("unsilence", key),
                _ => return None,
            },
            Command::AcknowledgeLegacyAlert { key, user } => acknowledgment(key, user.as_deref()),
            Command::ClearApplication { app } => {
                Self { action: "clear", app: Some(app.as_str()), ..Self::default() }
            }
            _ => {
                let AuditEntry { action, key, is_renewal } = command.properties().audit?;
                let (app, instance) = (Some(key.app.as_str()), Some(key.id.as_str()));
                Self { action, is_renewal, app, instance, ..Self::default() }
            }
        })
    }
}

/// Writes the audit records that the configured level selects.
#[derive(Debug, Clone, Copy)]
pub struct AuditLog {
    level: AuditLevel,
}

impl AuditLog {
    pub fn new(level: AuditLevel) -> Self {
        Self { level }
    }

    /// Logs a write that was committed or whose outcome is unknown.
    pub(super) fn log_write(
        self,
        requester: &Requester,
        command: &Command,
        result: Result<(u64, &CommandOutcome), &ProposeError>,
    ) {
        let Some(write) = AuditedWrite::of(command) else {
            return;
        };
        // Skip writes that definitely failed; they would flood the audit log on a node that cannot commit.
        let may_be_written =
            matches!(result, Ok(_) | Err(ProposeError::Unknown | ProposeError::ClientDisconnected));
        let is_enabled = match self.level {
            AuditLevel::None => false,
            AuditLevel::Changes => !write.is_renewal,
            AuditLevel::All => true,
        };
        if !(is_enabled && may_be_written) {
            return;
        }
        let outcome = match &result {
            Ok((_, CommandOutcome::Done | CommandOutcome::Expired(_))) => "done",
            Ok((_, CommandOutcome::NotFound)) => "not_found",
            Ok((_, CommandOutcome::Conflict(_))) => "conflict",
            Ok((_, CommandOutcome::TooLarge)) => "too_large",
            Ok((_, CommandOutcome::TooManyOverrides)) => "too_many_overrides",
            Err(ProposeError::ClientDisconnected) => "client_gone",
            Err(_) => "unknown",
        };
        tracing::info!(
            target: AUDIT_TARGET,
            who = requester.name(),
            source = requester.external_source(),
            issuer = requester.issuer(),
            from = requester.from.map(tracing::field::display),
            what = write.action,
            app = write.app,
            instance = write.instance,
            alert = write.alert,
            acknowledged_by = write.acknowledged_by,
            duration_ms = write.duration_ms,
            max_severity = write.max_severity.map(Severity::as_str),
            index = result.ok().map(|(index, _)| index),
            outcome,
            reason = requester.reason.as_deref(),
            "write"
        );
    }

    /// Logs a requested membership change, including a rejected one.
    pub fn log_membership_change(
        self,
        requester: &Requester,
        change: &MembershipChange,
        result: &Result<String, MembershipError>,
    ) {
        if self.level == AuditLevel::None {
            return;
        }
        let (action, node) = change.action();
        let what = action.as_str();
        let (outcome, details) = match result {
            Ok(done) => ("done", done.as_str()),
            Err(MembershipError::Rejected(reason)) => ("refused", reason.as_str()),
            Err(MembershipError::NoLeader) => ("not_written", "no leader"),
            Err(MembershipError::Unknown(reason)) => ("unknown", reason.as_str()),
        };
        tracing::info!(
            target: AUDIT_TARGET,
            who = requester.name(),
            source = requester.external_source(),
            issuer = requester.issuer(),
            from = requester.from.map(tracing::field::display),
            what,
            node,
            outcome,
            told = details,
            "change of the members"
        );
    }

    /// Logs a backup, because taking one exposes the entire registry.
    pub fn log_backup(self, requester: &Requester, index: u64) {
        if self.level == AuditLevel::None {
            return;
        }
        tracing::info!(
            target: AUDIT_TARGET,
            who = requester.name(),
            source = requester.external_source(),
            issuer = requester.issuer(),
            from = requester.from.map(tracing::field::display),
            what = "backup",
            index,
            "backup"
        );
    }
}
