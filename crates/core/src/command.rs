//! The commands in the replicated log. Every registry mutation is one of these.
//!
//! To add a command, add its variant, its arms in [`Command::properties`] and [`Command::apply`], and its
//! encoding in `encoding/command.rs`. The matches are exhaustive, so the compiler flags any that you miss.

use std::net::IpAddr;

use crate::cluster::{ClusterId, StorageFormat};
use crate::registry::{
    AlertUpdate, AppName, Change, ClusterOutage, CommandOutcome, EncodedInstance, InitialImport, InstanceKey,
    LegacyAlertDetails, MarkUpdate, Metadata, Origin, OverdueStats, PathFault, PeerProgress,
    PreservationScope, Registry, Status,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Register {
        key: InstanceKey,
        instance: EncodedInstance,
        /// The document's `lastDirtyTimestamp`. Defaults to log time.
        last_dirty_ms: Option<i64>,
        origin: Origin,
    },
    Renew {
        key: InstanceKey,
        last_dirty_ms: Option<i64>,
        /// The override on the replicating Eureka server; `None` if absent or `UNKNOWN`.
        overridden: Option<Status>,
        /// The status that the client reports for itself.
        reported: Option<Status>,
        origin: Origin,
    },
    Cancel {
        key: InstanceKey,
        origin: Origin,
    },
    /// The retry of a client's `Cancel` whose outcome is unknown. It applies only if `renew_seq` still
    /// matches, so a client that has since registered or renewed keeps its lease.
    CancelUnrenewed {
        key: InstanceKey,
        renew_seq: u64,
    },
    SetStatus {
        key: InstanceKey,
        status: Status,
        last_dirty_ms: Option<i64>,
        /// Makes this an operator override, which persists until it is explicitly removed.
        until_removed: bool,
        origin: Origin,
    },
    RemoveStatus {
        key: InstanceKey,
        /// The fallback if the client's own status is not known. Defaults to `UNKNOWN`.
        status: Option<Status>,
        last_dirty_ms: Option<i64>,
        origin: Origin,
    },
    /// Sets `OUT_OF_SERVICE` like a client's `SetStatus`, but does not renew the lease.
    StartDrain {
        key: InstanceKey,
    },
    /// Marks a drain as finished, so that the client's next registration clears the `OUT_OF_SERVICE`
    /// override.
    FinishDrain {
        key: InstanceKey,
    },
    /// Rejects the next `guarded` commands of its log entry if taking out these instances would leave an application
    /// with too few healthy ones.
    RequireMinimum {
        keys: Vec<InstanceKey>,
        guarded: u32,
    },
    PutMetadata {
        key: InstanceKey,
        pairs: Metadata,
    },
    /// Evicts leases that expired on the leader's clock, skipping any whose renewal sequence has changed.
    Expire {
        leases: Vec<(InstanceKey, u64)>,
    },
    /// Sets an operator override with a TTL.
    SetTimedOverride {
        key: InstanceKey,
        status: Status,
        duration_ms: u64,
    },
    /// Removes an operator override if its TTL has elapsed.
    ExpireOverride {
        key: InstanceKey,
    },
    UpdateAlert {
        key: Box<str>,
        update: AlertUpdate,
    },
    /// Clears an application's outage and expired instances.
    ClearApplication {
        app: AppName,
    },
    /// Format 6 only: drops the record of an instance that expired without deregistering.
    ForgetLostInstance {
        key: InstanceKey,
    },
    /// Format 6 only: starts an alert, or resolves it (`None`).
    UpdateLegacyAlert {
        key: Box<str>,
        details: Option<LegacyAlertDetails>,
    },
    /// Format 6 only: acknowledges an alert, or clears the acknowledgment (`None`).
    AcknowledgeLegacyAlert {
        key: Box<str>,
        user: Option<Box<str>>,
    },
    /// Activates self-preservation in a scope, updates its statistics, or deactivates it (`None`).
    SetSelfPreservation {
        scope: PreservationScope,
        stats: Option<OverdueStats>,
    },
    /// Marks each instance as overdue, unless it has sent a heartbeat after the given one.
    MarkOverdue {
        leases: Vec<(InstanceKey, i64)>,
    },
    /// Sets or clears the marks of probes.
    SetMarks {
        updates: Vec<MarkUpdate>,
    },
    /// Records whether each instance's heartbeats come from its registered address. Any node may propose this.
    SetDirect {
        leases: Vec<(InstanceKey, Option<IpAddr>)>,
    },
    /// Sets whether an application's new instances need a heartbeat to count as healthy.
    SetFailing {
        app: AppName,
        is_failing: bool,
    },
    /// Replaces the list of faults that keep clients from renewing.
    SetPathFaults {
        faults: Vec<PathFault>,
    },
    /// Records a stop of the whole cluster.
    RecordOutage {
        outage: ClusterOutage,
    },
    /// Changes no state: it gives an event a place in the log, so that the history of every node has it.
    RecordClusterEvent {
        event: ClusterEvent,
    },
    /// Begins or finishes the import of the initial registry. It never moves backward.
    AdvanceInitialImport {
        to: InitialImport,
    },
    /// Registers an instance of the initial registry, unless it exists or the import is not pending.
    ImportInstance {
        key: InstanceKey,
        instance: EncodedInstance,
        last_dirty_ms: i64,
    },
    /// Replaces the replication checkpoints of all Eureka peers.
    SetPeerProgress {
        progress: PeerProgress,
    },
    /// Raises the storage format from this log entry onward. Every member must support the new format.
    RaiseFormat {
        to: StorageFormat,
    },
    /// Sets the cluster ID if the current one is `replaces` (compare-and-swap).
    SetClusterId {
        id: ClusterId,
        replaces: Option<ClusterId>,
    },
}

/// Something that happened to the cluster's nodes, which Raft's own entries do not show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterEvent {
    Elected {
        node_id: u64,
    },
    /// The cluster accepts writes again, after it had no leader or was stopped.
    QuorumRestored {
        lost_ms: i64,
    },
    /// As seen by the leader.
    Reachability {
        node_id: u64,
        is_reachable: bool,
    },
    /// An operator's request succeeded. A leadership transfer may name no node.
    MemberAction {
        action: MemberAction,
        node_id: Option<u64>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberAction {
    AddLearner,
    Promote,
    Remove,
    SetAddress,
    TransferLeader,
}

impl MemberAction {
    /// The name in the audit log and the history.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AddLearner => "add_learner",
            Self::Promote => "promote",
            Self::Remove => "remove",
            Self::SetAddress => "set_address",
            Self::TransferLeader => "transfer_leader",
        }
    }
}

/// A command's static properties, separate from its effect ([`Command::apply`]) and its encoding.
#[derive(Debug, Clone, Copy)]
pub struct CommandProperties<'c> {
    /// The kind of sender; `None` for commands that only the leader proposes.
    pub origin: Option<Origin>,
    /// `None` if the command does not modify an instance.
    pub audit: Option<AuditEntry<'c>>,
    pub retry: RetryPolicy<'c>,
    pub format: RequiredFormat,
    /// The metric to increment when the command is applied.
    pub counter: Option<CommandCounter>,
}

#[derive(Debug, Clone, Copy)]
pub struct AuditEntry<'c> {
    pub action: &'static str,
    pub key: &'c InstanceKey,
    /// Renewals outnumber other commands about 100 to 1, so the audit log can omit them.
    pub is_renewal: bool,
}

impl<'c> AuditEntry<'c> {
    fn change(action: &'static str, key: &'c InstanceKey) -> Self {
        Self { action, key, is_renewal: false }
    }
}

/// How to retry a command whose outcome is unknown because the leader was lost before it responded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryPolicy<'c> {
    /// Do not retry; return an error to the caller.
    Never,
    /// Resend the same command. It is idempotent, even if other writes are interleaved.
    Idempotent,
    /// Send [`Command::CancelUnrenewed`] instead, which is a no-op if the first attempt was committed.
    AsCancelUnrenewed { key: &'c InstanceKey },
}

/// The storage format that the cluster must have reached before a command may enter the log. A version that
/// does not support this format rejects the entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequiredFormat {
    Any,
    /// The format that introduced the command.
    AtLeast(StorageFormat),
    /// The command raises the format. A version that cannot read the new format must reject this entry too.
    RaisesTo(StorageFormat),
}

/// The metrics that count applied commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommandCounter {
    Registrations,
    Renewals,
    Cancellations,
    Expirations,
}

impl Command {
    pub fn properties(&self) -> CommandProperties<'_> {
        match self {
            Command::Register { key, origin, .. } => CommandProperties {
                origin: Some(*origin),
                audit: Some(AuditEntry::change("register", key)),
                retry: RetryPolicy::Never,
                format: RequiredFormat::Any,
                counter: Some(CommandCounter::Registrations),
            },
            Command::Renew { key, overridden, origin, .. } => CommandProperties {
                origin: Some(*origin),
                audit: Some(AuditEntry { action: "renew", key, is_renewal: true }),
                // A retry could restore an override that was removed in the meantime.
                retry: if overridden.is_none() { RetryPolicy::Idempotent } else { RetryPolicy::Never },
                format: RequiredFormat::Any,
                counter: Some(CommandCounter::Renewals),
            },
            Command::Cancel { key, origin } => CommandProperties {
                origin: Some(*origin),
                audit: Some(AuditEntry::change("cancel", key)),
                retry: match origin {
                    Origin::Client => RetryPolicy::AsCancelUnrenewed { key },
                    Origin::Replication | Origin::Import => RetryPolicy::Never,
                },
                format: RequiredFormat::Any,
                counter: Some(CommandCounter::Cancellations),
            },
            Command::CancelUnrenewed { key, .. } => CommandProperties {
                origin: Some(Origin::Client),
                audit: Some(AuditEntry::change("cancel", key)),
                retry: RetryPolicy::Never,
                format: RequiredFormat::AtLeast(StorageFormat::AUTHORITATIVE_CLIENTS),
                counter: Some(CommandCounter::Cancellations),
            },
            Command::SetStatus { key, origin, .. } => CommandProperties {
                origin: Some(*origin),
                audit: Some(AuditEntry::change("set_status", key)),
                retry: RetryPolicy::Never,
                format: RequiredFormat::Any,
                counter: None,
            },
            Command::RemoveStatus { key, origin, .. } => CommandProperties {
                origin: Some(*origin),
                audit: Some(AuditEntry::change("remove_status", key)),
                retry: RetryPolicy::Never,
                format: RequiredFormat::Any,
                counter: None,
            },
            Command::StartDrain { key } => CommandProperties {
                origin: Some(Origin::Client),
                audit: Some(AuditEntry::change("set_status", key)),
                retry: RetryPolicy::Never,
                format: RequiredFormat::AtLeast(StorageFormat::HEARTBEATS),
                counter: None,
            },
            Command::FinishDrain { key } => CommandProperties {
                origin: Some(Origin::Client),
                audit: Some(AuditEntry::change("finish_drain", key)),
                // A retry could apply to an override that was set in the meantime.
                retry: RetryPolicy::Never,
                format: RequiredFormat::AtLeast(StorageFormat::DRAIN_COMPLETION),
                counter: None,
            },
            Command::RequireMinimum { .. } => CommandProperties {
                origin: Some(Origin::Client),
                audit: None,
                retry: RetryPolicy::Never,
                format: RequiredFormat::AtLeast(StorageFormat::MINIMUM_GUARD),
                counter: None,
            },
            Command::PutMetadata { key, .. } => CommandProperties {
                origin: Some(Origin::Client),
                audit: Some(AuditEntry::change("put_metadata", key)),
                retry: RetryPolicy::Never,
                format: RequiredFormat::Any,
                counter: None,
            },
            Command::Expire { .. } => CommandProperties {
                origin: None,
                audit: None,
                retry: RetryPolicy::Idempotent,
                format: RequiredFormat::Any,
                counter: Some(CommandCounter::Expirations),
            },
            Command::SetTimedOverride { key, .. } => CommandProperties {
                origin: Some(Origin::Client),
                audit: Some(AuditEntry::change("set_status", key)),
                retry: RetryPolicy::Never,
                format: RequiredFormat::AtLeast(StorageFormat::ALERTS),
                counter: None,
            },
            Command::ExpireOverride { .. } => CommandProperties {
                origin: None,
                audit: None,
                retry: RetryPolicy::Idempotent,
                format: RequiredFormat::AtLeast(StorageFormat::ALERTS),
                counter: None,
            },
            Command::UpdateAlert { update: AlertUpdate::SetDelivery { .. }, .. } => CommandProperties {
                origin: None,
                audit: None,
                retry: RetryPolicy::Idempotent,
                format: RequiredFormat::AtLeast(StorageFormat::ALERT_DELIVERIES),
                counter: None,
            },
            Command::UpdateAlert { .. } | Command::ClearApplication { .. } => CommandProperties {
                origin: Some(Origin::Client),
                audit: None,
                retry: RetryPolicy::Never,
                format: RequiredFormat::AtLeast(StorageFormat::ALERTS),
                counter: None,
            },
            Command::ForgetLostInstance { key } => CommandProperties {
                origin: Some(Origin::Client),
                audit: Some(AuditEntry::change("forget_gone", key)),
                retry: RetryPolicy::Never,
                format: RequiredFormat::AtLeast(StorageFormat::LEGACY_ALERTS),
                counter: None,
            },
            Command::UpdateLegacyAlert { .. } => CommandProperties {
                origin: None,
                audit: None,
                retry: RetryPolicy::Never,
                format: RequiredFormat::AtLeast(StorageFormat::LEGACY_ALERTS),
                counter: None,
            },
            Command::AcknowledgeLegacyAlert { .. } => CommandProperties {
                origin: Some(Origin::Client),
                audit: None,
                retry: RetryPolicy::Never,
                format: RequiredFormat::AtLeast(StorageFormat::LEGACY_ALERTS),
                counter: None,
            },
            Command::SetSelfPreservation { scope, .. } => CommandProperties {
                origin: None,
                audit: None,
                retry: RetryPolicy::Idempotent,
                format: match scope {
                    PreservationScope::Site(_) => RequiredFormat::AtLeast(StorageFormat::INDEPENDENT_SITES),
                    PreservationScope::Cluster | PreservationScope::Application(_) => RequiredFormat::Any,
                },
                counter: None,
            },
            Command::SetPathFaults { .. }
            | Command::MarkOverdue { .. }
            | Command::SetFailing { .. }
            | Command::RecordClusterEvent { event: ClusterEvent::QuorumRestored { .. } } => {
                CommandProperties {
                    origin: None,
                    audit: None,
                    retry: RetryPolicy::Never,
                    format: RequiredFormat::AtLeast(StorageFormat::HEARTBEATS),
                    counter: None,
                }
            }
            Command::SetMarks { .. } | Command::SetDirect { .. } => CommandProperties {
                origin: None,
                audit: None,
                retry: RetryPolicy::Never,
                format: RequiredFormat::AtLeast(StorageFormat::PROBE_MARKS),
                counter: None,
            },
            Command::RecordOutage { .. } => CommandProperties {
                origin: None,
                audit: None,
                retry: RetryPolicy::Idempotent,
                format: RequiredFormat::AtLeast(StorageFormat::CLUSTER_OUTAGES),
                counter: None,
            },
            Command::RecordClusterEvent { event } => CommandProperties {
                origin: matches!(event, ClusterEvent::MemberAction { .. }).then_some(Origin::Client),
                audit: None,
                retry: RetryPolicy::Never,
                format: RequiredFormat::AtLeast(StorageFormat::CLUSTER_EVENTS),
                counter: None,
            },
            Command::AdvanceInitialImport { .. } => CommandProperties {
                origin: Some(Origin::Import),
                audit: None,
                retry: RetryPolicy::Idempotent,
                format: RequiredFormat::AtLeast(StorageFormat::INITIAL_REGISTRY),
                counter: None,
            },
            Command::ImportInstance { key, .. } => CommandProperties {
                origin: Some(Origin::Import),
                audit: Some(AuditEntry::change("register", key)),
                retry: RetryPolicy::Idempotent,
                format: RequiredFormat::AtLeast(StorageFormat::INITIAL_REGISTRY),
                counter: Some(CommandCounter::Registrations),
            },
            Command::SetPeerProgress { .. } => CommandProperties {
                origin: None,
                audit: None,
                retry: RetryPolicy::Never,
                format: RequiredFormat::Any,
                counter: None,
            },
            Command::RaiseFormat { to } => CommandProperties {
                origin: None,
                audit: None,
                retry: RetryPolicy::Never,
                format: RequiredFormat::RaisesTo(*to),
                counter: None,
            },
            Command::SetClusterId { .. } => CommandProperties {
                origin: None,
                audit: None,
                retry: RetryPolicy::Never,
                format: RequiredFormat::AtLeast(StorageFormat::CLUSTER_IDS),
                counter: None,
            },
        }
    }

    /// Applies the command at the registry's current log time.
    pub fn apply(self, registry: &mut Registry, changes: &mut Vec<Change>) -> CommandOutcome {
        if registry.take_rejection() {
            return CommandOutcome::Conflict(None);
        }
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
            Command::StartDrain { key } => registry.start_drain(&key, changes),
            Command::FinishDrain { key } => registry.finish_drain(&key, changes),
            Command::RequireMinimum { keys, guarded } => registry.require_minimum(&keys, guarded),
            Command::PutMetadata { key, pairs } => registry.put_metadata(key, &pairs, changes),
            Command::Expire { leases } => registry.expire(&leases, changes),
            Command::SetTimedOverride { key, status, duration_ms } => {
                registry.set_timed_override(&key, status, duration_ms, changes)
            }
            Command::ExpireOverride { key } => registry.expire_override(&key, changes),
            Command::UpdateAlert { key, update } => registry.update_alert(&key, update, changes),
            Command::ClearApplication { app } => registry.clear_application(&app, changes),
            Command::ForgetLostInstance { key } => registry.forget_lost_instance(&key, changes),
            Command::UpdateLegacyAlert { key, details } => {
                registry.update_legacy_alert(&key, details, changes)
            }
            Command::AcknowledgeLegacyAlert { key, user } => {
                registry.acknowledge_legacy_alert(&key, user, changes)
            }
            Command::SetSelfPreservation { scope, stats } => {
                registry.set_self_preservation(scope, stats, changes)
            }
            Command::MarkOverdue { leases } => registry.mark_overdue(&leases, changes),
            Command::SetMarks { updates } => registry.set_marks(&updates, changes),
            Command::SetDirect { leases } => registry.set_direct(&leases, changes),
            Command::SetFailing { app, is_failing } => registry.set_failing(&app, is_failing, changes),
            Command::SetPathFaults { faults } => registry.set_path_faults(faults),
            Command::RecordOutage { outage } => registry.record_outage(outage),
            Command::RecordClusterEvent { .. } => CommandOutcome::Done,
            Command::AdvanceInitialImport { to } => registry.advance_initial_import(to),
            Command::ImportInstance { key, instance, last_dirty_ms } => {
                registry.import_instance(key, instance, last_dirty_ms, changes)
            }
            Command::SetPeerProgress { progress } => registry.set_peer_progress(progress),
            Command::RaiseFormat { to } => registry.raise_format(to),
            Command::SetClusterId { id, replaces } => registry.set_cluster_id(id, replaces),
        }
    }
}
