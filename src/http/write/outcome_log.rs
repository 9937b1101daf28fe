//! Logs at debug level what a registration did, and why a heartbeat failed.
//!
//! The Raft log reports only an outcome, so the explanation comes from this node's registry before and after
//! the write. A concurrent write to the same instance can show up in it. Metadata is never logged.

use std::sync::Arc;

use rs_registry_core::command::Command;
use rs_registry_core::registry::{
    CommandOutcome, InstanceKey, LeaseOwner, Origin, Registration, Registry, Status,
};
use tracing::Level;

use crate::auth::audit::Requester;
use crate::peers::CommittedBatch;
use crate::state_machine::StateMachine;

/// The registration that each `Register` command of a batch is about to replace.
pub(super) struct OutcomeLog(Vec<Option<Arc<Registration>>>);

impl OutcomeLog {
    /// Returns `None`, without locking the registry, if the level is disabled.
    pub(super) fn begin(machine: &StateMachine, commands: &[Command]) -> Option<Self> {
        let previous = |command: &Command| match command {
            Command::Register { key, .. } => machine.with_registry(|registry| registry.get(key).cloned()),
            _ => None,
        };
        tracing::enabled!(Level::DEBUG).then(|| Self(commands.iter().map(previous).collect()))
    }

    pub(super) fn finish(
        self,
        machine: &StateMachine,
        requester: &Requester,
        commands: &[Command],
        committed: &CommittedBatch,
    ) {
        let (from, index) = (requester.from.map(tracing::field::display), committed.log_index);
        for ((command, outcome), previous) in commands.iter().zip(&committed.outcomes).zip(self.0) {
            match command {
                Command::Register { key, instance, last_dirty_ms, origin } => {
                    let stored = machine.with_registry(|registry| registry.get(key).cloned());
                    let effect = match (outcome, &previous, &stored) {
                        (CommandOutcome::Conflict(_), ..) => {
                            "ignored: an import cannot replace this instance"
                        }
                        (_, _, None) => "registered, but removed since",
                        (_, _, Some(stored)) if stored.instance != *instance => {
                            "renewed only: the stored document is newer"
                        }
                        (_, None, _) => "created",
                        (_, Some(previous), _) if previous.instance == *instance => "renewed: same document",
                        (_, Some(_), _) => "replaced",
                    };
                    tracing::debug!(
                        from,
                        app = key.app.as_str(),
                        instance = key.id.as_str(),
                        ?origin,
                        index,
                        effect,
                        reported_status = instance.declared().status.as_str(),
                        previous_status = previous.map(|it| it.status.as_str()),
                        status = stored.as_ref().map(|it| it.status.as_str()),
                        overridden_status = stored.as_ref().and_then(|it| it.overridden).map(Status::as_str),
                        lease_ms = stored.as_ref().map(|it| it.lease.duration_ms),
                        last_dirty_ms,
                        "registration applied"
                    );
                }
                Command::Renew { key, last_dirty_ms, origin, .. } if *outcome != CommandOutcome::Done => {
                    let failure = machine.with_registry(|registry| {
                        RenewalFailure::explain(registry, key, *last_dirty_ms, *origin, outcome)
                    });
                    tracing::debug!(
                        from,
                        app = key.app.as_str(),
                        instance = key.id.as_str(),
                        ?origin,
                        index,
                        reason = failure.reason,
                        last_dirty_ms,
                        stored_dirty_ms = failure.stored_dirty_ms,
                        expired_at_ms = failure.expired_at_ms,
                        "heartbeat rejected"
                    );
                }
                _ => {}
            }
        }
    }
}

/// Why a heartbeat got a 404 or a 409. The cases are those of [`Registry::renew`].
struct RenewalFailure {
    reason: &'static str,
    stored_dirty_ms: Option<i64>,
    expired_at_ms: Option<i64>,
}

impl RenewalFailure {
    fn explain(
        registry: &Registry,
        key: &InstanceKey,
        last_dirty_ms: Option<i64>,
        origin: Origin,
        outcome: &CommandOutcome,
    ) -> Self {
        let Some(stored) = registry.get(key) else {
            let history = registry.stored_health().applications.get(&key.app);
            let expired = history.and_then(|history| history.expired.iter().find(|it| it.id == key.id));
            let reason = if expired.is_some() {
                "the lease expired"
            } else {
                "not registered: deregistered, expired, or never registered with this application and ID"
            };
            return Self { reason, stored_dirty_ms: None, expired_at_ms: expired.map(|it| it.at_ms) };
        };
        let stored_dirty_ms =
            if origin == Origin::Client { stored.client_dirty_ms() } else { stored.last_dirty_ms };
        let reason = match outcome {
            CommandOutcome::Conflict(_)
                if origin == Origin::Import && stored.lease.owner != LeaseOwner::Import =>
            {
                "an import cannot renew this instance"
            }
            CommandOutcome::Conflict(_) => "the stored registration is newer than the sender's",
            _ if stored.status == Status::Unknown && !stored.is_pinned() => {
                "the status is UNKNOWN, so the client must register again"
            }
            _ if last_dirty_ms.is_some_and(|sent| sent > stored_dirty_ms) => {
                "lastDirtyTimestamp is newer than the stored registration, so the client must register again"
            }
            _ => "the instance has registered or changed since",
        };
        Self { reason, stored_dirty_ms: Some(stored_dirty_ms), expired_at_ms: None }
    }
}
