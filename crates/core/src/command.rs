//! The commands of the replicated log: everything that can change the registry.
//!
//! To add one, write its variant, its row in [`Command::properties`] and its effect in [`Command::apply`] here, and its
//! message in `encoding/command.rs`. The compiler names each of these places.

use crate::cluster::ClusterId;
use crate::cluster::StorageFormat;
use crate::registry::{
    AlertUpdate, AppName, Change, EncodedInstance, FoundTrouble, Key, Metadata, Origin, Outcome,
    PeerProgress, Registry, Scope, Silence, Status,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Register {
        key: Key,
        instance: EncodedInstance,
        /// `None` if the document has no such timestamp; the log's time is taken instead.
        last_dirty_ms: Option<i64>,
        origin: Origin,
    },
    Renew {
        key: Key,
        last_dirty_ms: Option<i64>,
        /// The override that a replicating server has; `None` for none or `UNKNOWN`.
        overridden: Option<Status>,
        /// The status that the client reports for itself.
        reported: Option<Status>,
        origin: Origin,
    },
    Cancel {
        key: Key,
        origin: Origin,
    },
    /// A client's cancellation, sent again because nobody knows whether the first one was written. It ends the lease only
    /// while its sequence is unchanged: a client that has registered or renewed since keeps its lease.
    CancelUnrenewed {
        key: Key,
        renew_seq: u64,
    },
    SetStatus {
        key: Key,
        status: Status,
        last_dirty_ms: Option<i64>,
        /// An operator sets it, to stay until somebody removes it.
        until_removed: bool,
        origin: Origin,
    },
    RemoveStatus {
        key: Key,
        /// The status to show if the client's own is not known; `None` is `UNKNOWN`.
        status: Option<Status>,
        last_dirty_ms: Option<i64>,
        origin: Origin,
    },
    /// Ends the drain of an instance that is out of service: the client's next registration ends the override.
    FinishDrain {
        key: Key,
    },
    PutMetadata {
        key: Key,
        pairs: Metadata,
    },
    /// Ends leases that expired by the leader's clock, each only while its sequence is unchanged.
    Expire {
        leases: Vec<(Key, u64)>,
    },
    /// An operator override that lasts for a limited time.
    SetTimedOverride {
        key: Key,
        status: Status,
        duration_ms: u64,
    },
    /// Removes an operator override if its time is up.
    ExpireOverride {
        key: Key,
    },
    UpdateAlert {
        key: Box<str>,
        update: AlertUpdate,
    },
    /// Forgets an application's outage and expired instances.
    ClearApplication {
        app: AppName,
    },
    /// Format 6: forgets an instance that is gone without a cancellation: it is gone for good.
    ForgetGone {
        key: Key,
    },
    /// Format 6: notes that a trouble began, or that it is over (`None`).
    NoteTrouble {
        key: Box<str>,
        found: Option<FoundTrouble>,
    },
    /// Format 6: notes who looks after a trouble; `None` if nobody does any more.
    TakeTrouble {
        key: Box<str>,
        who: Option<Box<str>>,
    },
    /// Begins self-preservation in a scope, or updates the reason for it; `None` ends it.
    SetSelfPreservation {
        scope: Scope,
        silence: Option<Silence>,
    },
    /// Replaces the record of how far each Eureka server has received the changes that clients made here.
    SetPeerProgress {
        progress: PeerProgress,
    },
    /// Makes the cluster write this format, which every member reads, from this log entry on.
    RaiseFormat {
        to: StorageFormat,
    },
    /// Gives the cluster an id, if its present id is still `replaces`.
    SetClusterId {
        id: ClusterId,
        replaces: Option<ClusterId>,
    },
}

/// All that the rest of the program has to know about a command, except its effect ([`Command::apply`]) and its encoding.
#[derive(Debug, Clone, Copy)]
pub struct Properties<'c> {
    /// The kind of sender; `None` for commands that only the leader proposes.
    pub origin: Option<Origin>,
    /// Its entry in the audit log; `None` if it changes no instance.
    pub audit: Option<AuditEntry<'c>>,
    pub repeat: Repeat<'c>,
    pub format: RequiredFormat,
    /// The metric that counts it when it was carried out.
    pub counter: Option<Counter>,
}

#[derive(Debug, Clone, Copy)]
pub struct AuditEntry<'c> {
    pub action: &'static str,
    pub key: &'c Key,
    /// Renewals are a hundred times as many as all others, so that the audit log can leave them out.
    pub is_renewal: bool,
}

impl<'c> AuditEntry<'c> {
    fn change(action: &'static str, key: &'c Key) -> Self {
        Self { action, key, is_renewal: false }
    }
}

/// Whether a command is sent again when the leader was lost before it answered, so that nobody knows whether the command
/// was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repeat<'c> {
    /// It is not; the sender gets an error.
    Never,
    /// The same command is: applying it twice has the effect of applying it once, also for everybody else.
    Unchanged,
    /// [`Command::CancelUnrenewed`] is sent instead, which does nothing if the first one was written.
    AsCancelUnrenewed { key: &'c Key },
}

/// The storage format that the cluster has to write before a command may be in its log. A program that does not read that
/// format refuses the log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequiredFormat {
    Any,
    /// The format that the command came with.
    AtLeast(StorageFormat),
    /// The command itself raises the cluster's format. A program that cannot read what comes after it must not accept it
    /// either.
    RaisesTo(StorageFormat),
}

/// The metrics of applied commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Counter {
    Registrations,
    Renewals,
    Cancellations,
    Expirations,
}

impl Command {
    /// The one table of commands: a new command gets its row here.
    pub fn properties(&self) -> Properties<'_> {
        match self {
            Command::Register { key, origin, .. } => Properties {
                origin: Some(*origin),
                audit: Some(AuditEntry::change("register", key)),
                repeat: Repeat::Never,
                format: RequiredFormat::Any,
                counter: Some(Counter::Registrations),
            },
            Command::Renew { key, overridden, origin, .. } => Properties {
                origin: Some(*origin),
                audit: Some(AuditEntry { action: "renew", key, is_renewal: true }),
                // A second one could bring back an override that was removed in between.
                repeat: if overridden.is_none() { Repeat::Unchanged } else { Repeat::Never },
                format: RequiredFormat::Any,
                counter: Some(Counter::Renewals),
            },
            Command::Cancel { key, origin } => Properties {
                origin: Some(*origin),
                audit: Some(AuditEntry::change("cancel", key)),
                repeat: match origin {
                    Origin::Client => Repeat::AsCancelUnrenewed { key },
                    Origin::Replication | Origin::Import => Repeat::Never,
                },
                format: RequiredFormat::Any,
                counter: Some(Counter::Cancellations),
            },
            Command::CancelUnrenewed { key, .. } => Properties {
                origin: Some(Origin::Client),
                audit: Some(AuditEntry::change("cancel", key)),
                repeat: Repeat::Never,
                format: RequiredFormat::AtLeast(StorageFormat::TRUSTS_CLIENTS),
                counter: Some(Counter::Cancellations),
            },
            Command::SetStatus { key, origin, .. } => Properties {
                origin: Some(*origin),
                audit: Some(AuditEntry::change("set_status", key)),
                repeat: Repeat::Never,
                format: RequiredFormat::Any,
                counter: None,
            },
            Command::RemoveStatus { key, origin, .. } => Properties {
                origin: Some(*origin),
                audit: Some(AuditEntry::change("remove_status", key)),
                repeat: Repeat::Never,
                format: RequiredFormat::Any,
                counter: None,
            },
            Command::FinishDrain { key } => Properties {
                origin: Some(Origin::Client),
                audit: Some(AuditEntry::change("finish_drain", key)),
                // A second one could find an override that somebody has set meanwhile.
                repeat: Repeat::Never,
                format: RequiredFormat::AtLeast(StorageFormat::ENDS_DRAINS),
                counter: None,
            },
            Command::PutMetadata { key, .. } => Properties {
                origin: Some(Origin::Client),
                audit: Some(AuditEntry::change("put_metadata", key)),
                repeat: Repeat::Never,
                format: RequiredFormat::Any,
                counter: None,
            },
            Command::Expire { .. } => Properties {
                origin: None,
                audit: None,
                repeat: Repeat::Unchanged,
                format: RequiredFormat::Any,
                counter: Some(Counter::Expirations),
            },
            Command::SetTimedOverride { key, .. } => Properties {
                origin: Some(Origin::Client),
                audit: Some(AuditEntry::change("set_status", key)),
                repeat: Repeat::Never,
                format: RequiredFormat::AtLeast(StorageFormat::ALERTS),
                counter: None,
            },
            Command::ExpireOverride { .. } => Properties {
                origin: None,
                audit: None,
                repeat: Repeat::Unchanged,
                format: RequiredFormat::AtLeast(StorageFormat::ALERTS),
                counter: None,
            },
            Command::UpdateAlert { .. } | Command::ClearApplication { .. } => Properties {
                origin: Some(Origin::Client),
                audit: None,
                repeat: Repeat::Never,
                format: RequiredFormat::AtLeast(StorageFormat::ALERTS),
                counter: None,
            },
            Command::ForgetGone { key } => Properties {
                origin: Some(Origin::Client),
                audit: Some(AuditEntry::change("forget_gone", key)),
                repeat: Repeat::Never,
                format: RequiredFormat::AtLeast(StorageFormat::REMEMBERS_LOSSES),
                counter: None,
            },
            Command::NoteTrouble { .. } => Properties {
                origin: None,
                audit: None,
                repeat: Repeat::Never,
                format: RequiredFormat::AtLeast(StorageFormat::REMEMBERS_LOSSES),
                counter: None,
            },
            Command::TakeTrouble { .. } => Properties {
                origin: Some(Origin::Client),
                audit: None,
                repeat: Repeat::Never,
                format: RequiredFormat::AtLeast(StorageFormat::REMEMBERS_LOSSES),
                counter: None,
            },
            Command::SetSelfPreservation { scope, .. } => Properties {
                origin: None,
                audit: None,
                repeat: Repeat::Unchanged,
                format: match scope {
                    Scope::Site(_) => RequiredFormat::AtLeast(StorageFormat::INDEPENDENT_SITES),
                    Scope::Cluster | Scope::Application(_) => RequiredFormat::Any,
                },
                counter: None,
            },
            Command::SetPeerProgress { .. } => Properties {
                origin: None,
                audit: None,
                repeat: Repeat::Never,
                format: RequiredFormat::Any,
                counter: None,
            },
            Command::RaiseFormat { to } => Properties {
                origin: None,
                audit: None,
                repeat: Repeat::Never,
                format: RequiredFormat::RaisesTo(*to),
                counter: None,
            },
            Command::SetClusterId { .. } => Properties {
                origin: None,
                audit: None,
                repeat: Repeat::Never,
                format: RequiredFormat::AtLeast(StorageFormat::WITH_CLUSTER_ID),
                counter: None,
            },
        }
    }

    /// Carries out the command, at the registry's present time.
    pub fn apply(self, registry: &mut Registry, changes: &mut Vec<Change>) -> Outcome {
        match self {
            Command::Register { key, instance, last_dirty_ms, origin } => {
                registry.register(key, instance, last_dirty_ms, origin, changes)
            }
            Command::Renew { key, last_dirty_ms, overridden, reported, origin } => {
                registry.renew(&key, last_dirty_ms, overridden, reported, origin, changes)
            }
            Command::Cancel { key, origin } => registry.cancel(&key, origin, changes),
            Command::CancelUnrenewed { key, renew_seq } => {
                registry.cancel_unrenewed(&key, renew_seq, changes)
            }
            Command::SetStatus { key, status, last_dirty_ms, until_removed, origin } => {
                registry.set_status(&key, status, last_dirty_ms, until_removed, origin, changes)
            }
            Command::RemoveStatus { key, status, last_dirty_ms, origin } => {
                registry.remove_status(&key, status, last_dirty_ms, origin, changes)
            }
            Command::FinishDrain { key } => registry.finish_drain(&key, changes),
            Command::PutMetadata { key, pairs } => registry.put_metadata(key, &pairs, changes),
            Command::Expire { leases } => registry.expire(&leases, changes),
            Command::SetTimedOverride { key, status, duration_ms } => {
                registry.set_timed_override(&key, status, duration_ms, changes)
            }
            Command::ExpireOverride { key } => registry.expire_override(&key, changes),
            Command::UpdateAlert { key, update } => registry.update_alert(&key, update, changes),
            Command::ClearApplication { app } => registry.clear_application(&app, changes),
            Command::ForgetGone { key } => registry.forget_gone(&key, changes),
            Command::NoteTrouble { key, found } => registry.note_trouble(&key, found, changes),
            Command::TakeTrouble { key, who } => registry.take_trouble(&key, who, changes),
            Command::SetSelfPreservation { scope, silence } => {
                registry.set_self_preservation(scope, silence, changes)
            }
            Command::SetPeerProgress { progress } => registry.set_peer_progress(progress),
            Command::RaiseFormat { to } => registry.raise_format(to),
            Command::SetClusterId { id, replaces } => registry.set_cluster_id(id, replaces),
        }
    }
}
