//! Protobuf encoding of commands and batches.
//!
//! A command is encoded once, by the node that received the request, and decoded once by each node that
//! applies it. In between, batches are concatenated as raw bytes.

use std::net::IpAddr;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

use super::state::{
    decode_initial_import, decode_outage, decode_path_faults, decode_peer_progress, encode_initial_import,
    encode_outage, encode_path_faults, encode_peer_progress, overdue_stats, overdue_stats_to_message, scope,
};
use super::state::{mark, mark_to_message};
use super::{DecodeError, message, parse_key};
use crate::cluster::{ClusterId, ClusterIds, StorageFormat, StorageFormatRange};
use crate::command::{ClusterEvent, Command, MemberAction, RequiredFormat};
use crate::registry::instance_message::{
    optional_status, pairs, pairs_to_message, status, status_to_message,
};
use crate::registry::{
    AppName, Author, ClientPath, EncodedInstance, InstanceKey, IssuerId, LegacyAlertDetails, Origin, Registry,
};
use crate::registry::{MarkUpdate, parse_address};
use crate::trace_context::TraceContext;

/// The field number of `Batch.commands`.
const COMMANDS_FIELD: u32 = 1;

/// An encoded `Batch` without its timestamp, which the leader adds.
#[derive(Debug, Default)]
pub struct EncodedCommands {
    pub(super) bytes: BytesMut,
    count: u32,
    /// The minimum storage format that the commands require.
    min_format: Option<StorageFormat>,
    /// Whether any command raises the storage format.
    raises_format: bool,
    /// Whether any command is not a plain renewal.
    has_non_renewals: bool,
}

impl EncodedCommands {
    pub fn single(command: &Command) -> Self {
        Self::encoded(command, command.into())
    }

    /// Encodes a command with its path and its author. Renewals are too frequent to be worth an author, unless they
    /// carry an override from a Eureka peer.
    pub fn with_sender(command: &Command, author: &Author, path: ClientPath) -> Self {
        let mut message = message::Command::from(command);
        if !is_renewal(command) && !author.is_unknown() {
            message.who = author.user.to_string();
            message.reason = author.reason.to_string();
        }
        message.node_id = path.node_id;
        message.issuer = IssuerId::to_stored(path.issuer);
        Self::encoded(command, message)
    }

    fn encoded(command: &Command, message: message::Command) -> Self {
        let mut bytes =
            BytesMut::with_capacity(prost::encoding::message::encoded_len(COMMANDS_FIELD, &message));
        prost::encoding::message::encode(COMMANDS_FIELD, &message, &mut bytes);
        Self {
            bytes,
            count: 1,
            min_format: min_format(command),
            raises_format: raises_format(command),
            has_non_renewals: !is_renewal(command),
        }
    }

    /// Validates `count` commands that another node encoded. An undecodable log entry would halt every node.
    ///
    /// Fails if the commands are invalid, miscounted, already timestamped or in an unsupported format.
    pub fn from_forwarded(
        bytes: &Bytes,
        count: u32,
        format: StorageFormat,
        formats: StorageFormatRange,
    ) -> Result<Self, DecodeError> {
        formats.check("the forwarded batch", format)?;
        let (stamped_ms, attributed) = EncodedBatch::new(bytes.clone(), format).decode_with_senders()?;
        let commands: Vec<Command> = attributed.into_iter().map(|(command, ..)| command).collect();
        if stamped_ms != 0 || commands.len() != count as usize {
            return Err(DecodeError::Missing("some of its declared commands, or already has a timestamp"));
        }
        let min_format = commands.iter().filter_map(min_format).max();
        let raises_format = commands.iter().any(raises_format);
        let has_non_renewals = !commands.iter().all(is_renewal);
        Ok(Self { bytes: bytes.as_ref().into(), count, min_format, raises_format, has_non_renewals })
    }

    pub fn append(&mut self, other: &EncodedCommands) {
        self.bytes.extend_from_slice(&other.bytes);
        self.count += other.count;
        self.min_format = self.min_format.max(other.min_format);
        self.raises_format |= other.raises_format;
        self.has_non_renewals |= other.has_non_renewals;
    }

    /// The format that the cluster must have reached before these commands are proposed, so that every member
    /// applies them alike. `None` if the commands raise it themselves.
    pub fn required_format(&self) -> Option<StorageFormat> {
        if self.raises_format {
            return None;
        }
        self.min_format.max(Some(StorageFormat::OLDEST_WRITTEN))
    }

    pub fn count(&self) -> u32 {
        self.count
    }

    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn into_bytes(self) -> Bytes {
        self.bytes.freeze()
    }

    /// Adds the timestamp, producing a log entry payload for a cluster at `format`.
    pub fn into_batch(mut self, now_ms: i64, format: StorageFormat) -> EncodedBatch {
        let time = message::Batch { commands: Vec::new(), stamped_ms: now_ms };
        self.bytes.put(time.encode_to_vec().as_slice());
        let format = self.min_format.map_or(format, |required| required.max(format));
        let is_renewals_only = !self.has_non_renewals;
        EncodedBatch { is_renewals_only, ..EncodedBatch::new(self.bytes.freeze(), format) }
    }
}

fn is_renewal(command: &Command) -> bool {
    matches!(command, Command::Renew { overridden: None, .. })
}

fn min_format(command: &Command) -> Option<StorageFormat> {
    match command.properties().format {
        RequiredFormat::Any => None,
        RequiredFormat::AtLeast(format) | RequiredFormat::RaisesTo(format) => Some(format),
    }
}

fn raises_format(command: &Command) -> bool {
    matches!(command.properties().format, RequiredFormat::RaisesTo(_))
}

type AttributedCommand = (Command, Author, ClientPath);

/// The payload of a log entry: an encoded `Batch` and its storage format.
#[derive(Clone, PartialEq, Eq)]
pub struct EncodedBatch {
    bytes: Bytes,
    format: StorageFormat,
    /// The span in which the leader proposes the batch. Neither persisted nor replicated.
    span: Option<TraceContext>,
    /// Neither persisted nor replicated.
    is_renewals_only: bool,
}

impl EncodedBatch {
    pub fn new(bytes: Bytes, format: StorageFormat) -> Self {
        Self { bytes, format, span: None, is_renewals_only: false }
    }

    /// Whether the batch is known to hold only renewals. The flag is neither persisted nor replicated.
    pub fn is_renewals_only(&self) -> bool {
        self.is_renewals_only
    }

    /// Attaches the trace context of the proposing span.
    #[must_use]
    pub fn with_span(self, span: Option<TraceContext>) -> Self {
        Self { span, ..self }
    }

    pub fn span(&self) -> Option<TraceContext> {
        self.span
    }

    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub fn format(&self) -> StorageFormat {
        self.format
    }

    /// Decodes the leader's timestamp and the commands.
    pub fn decode(&self) -> Result<(i64, Vec<Command>), DecodeError> {
        let message = message::Batch::decode(self.bytes.clone())?;
        let commands = message.commands.into_iter().map(Command::try_from);
        Ok((message.stamped_ms, commands.collect::<Result<_, _>>()?))
    }

    /// Like [`Self::decode`], but also returns each command's author and path.
    pub fn decode_with_senders(&self) -> Result<(i64, Vec<AttributedCommand>), DecodeError> {
        self.decode_attributed(Command::try_from)
    }

    /// Like [`Self::decode_with_senders`], but renewals share the names that `registry` holds instead of allocating.
    pub fn decode_for(&self, registry: &Registry) -> Result<(i64, Vec<AttributedCommand>), DecodeError> {
        self.decode_attributed(|message| match &message.command {
            Some(message::command::Command::Renew(renew)) => decode_renewal(renew, Some(registry)),
            _ => Command::try_from(message),
        })
    }

    fn decode_attributed(
        &self,
        decode: impl Fn(message::Command) -> Result<Command, DecodeError>,
    ) -> Result<(i64, Vec<AttributedCommand>), DecodeError> {
        let message = message::Batch::decode(self.bytes.clone())?;
        let mut attributed = Vec::with_capacity(message.commands.len());
        for mut command in message.commands {
            let author = Author {
                user: std::mem::take(&mut command.who).into(),
                reason: std::mem::take(&mut command.reason).into(),
            };
            let path = ClientPath { node_id: command.node_id, issuer: IssuerId::from_stored(command.issuer) };
            attributed.push((decode(command)?, author, path));
        }
        Ok((message.stamped_ms, attributed))
    }
}

impl std::fmt::Debug for EncodedBatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "EncodedBatch({} bytes)", self.bytes.len())
    }
}

impl std::fmt::Display for EncodedBatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(self, f)
    }
}

fn key_strings(key: &InstanceKey) -> (String, String) {
    (key.app.to_string(), key.id.to_string())
}

impl From<&Command> for message::Command {
    fn from(command: &Command) -> Self {
        use message::command::Command as Message;
        let command = match command {
            Command::Register { key, instance, last_dirty_ms, origin } => {
                let (app, id) = key_strings(key);
                Message::Register(message::Register {
                    app,
                    id,
                    instance: Bytes::copy_from_slice(instance.bytes()),
                    last_dirty_ms: *last_dirty_ms,
                    origin: origin_to_message(*origin),
                })
            }
            Command::Renew { key, last_dirty_ms, overridden, reported, origin } => {
                Message::Renew(message::Renew {
                    // prost clones these, which would allocate again for a copy.
                    app: Bytes::from_owner(key.app.clone()),
                    id: Bytes::from_owner(key.id.clone()),
                    last_dirty_ms: *last_dirty_ms,
                    overridden: status_to_message(*overridden),
                    reported: status_to_message(*reported),
                    origin: origin_to_message(*origin),
                })
            }
            Command::Cancel { key, origin } => {
                let (app, id) = key_strings(key);
                Message::Cancel(message::Cancel { app, id, origin: origin_to_message(*origin) })
            }
            Command::CancelUnrenewed { key, renew_seq } => {
                let (app, id) = key_strings(key);
                Message::CancelUnrenewed(message::CancelUnrenewed { app, id, renew_seq: *renew_seq })
            }
            Command::SetStatus { key, status, last_dirty_ms, until_removed, origin } => {
                let (app, id) = key_strings(key);
                Message::SetStatus(message::SetStatus {
                    app,
                    id,
                    status: status_to_message(Some(*status)),
                    last_dirty_ms: *last_dirty_ms,
                    origin: origin_to_message(*origin),
                    until_removed: *until_removed,
                })
            }
            Command::RemoveStatus { key, status, last_dirty_ms, origin } => {
                let (app, id) = key_strings(key);
                let (status, last_dirty_ms) = (status_to_message(*status), *last_dirty_ms);
                let origin = origin_to_message(*origin);
                Message::RemoveStatus(message::RemoveStatus { app, id, status, last_dirty_ms, origin })
            }
            Command::StartDrain { key } => {
                let (app, id) = key_strings(key);
                Message::StartDrain(message::StartDrain { app, id })
            }
            Command::RequireMinimum { keys, guarded } => {
                let instances =
                    keys.iter().map(key_strings).map(|(app, id)| message::GuardedInstance { app, id });
                Message::RequireMinimum(message::RequireMinimum {
                    instances: instances.collect(),
                    guarded: *guarded,
                })
            }
            Command::FinishDrain { key } => {
                let (app, id) = key_strings(key);
                Message::FinishDrain(message::FinishDrain { app, id })
            }
            Command::PutMetadata { key, pairs } => {
                let (app, id) = key_strings(key);
                Message::PutMetadata(message::PutMetadata { app, id, pairs: pairs_to_message(pairs) })
            }
            Command::Expire { leases } => {
                let expired = |(key, renew_seq): &(InstanceKey, u64)| {
                    let (app, id) = key_strings(key);
                    message::ExpiredLease { app, id, renew_seq: *renew_seq }
                };
                Message::Expire(message::Expire { leases: leases.iter().map(expired).collect() })
            }
            Command::SetTimedOverride { key, status, duration_ms } => {
                let ((app, id), status) = (key_strings(key), status_to_message(Some(*status)));
                Message::SetTimedOverride(message::SetTimedOverride {
                    app,
                    id,
                    status,
                    duration_ms: *duration_ms,
                })
            }
            Command::ExpireOverride { key } => {
                let (app, id) = key_strings(key);
                Message::ExpireOverride(message::ExpireOverride { app, id })
            }
            Command::UpdateAlert { key, update } => Message::UpdateAlert(Box::new(message::UpdateAlert {
                key: key.to_string(),
                update: Some(update.clone().into()),
            })),
            Command::ClearApplication { app } => {
                Message::ClearApplication(message::ClearApplication { app: app.to_string() })
            }
            Command::ForgetLostInstance { key } => {
                let (app, id) = key_strings(key);
                Message::ForgetGone(message::ForgetGone { app, id })
            }
            Command::UpdateLegacyAlert { key, details } => {
                Message::UpdateLegacyAlert(message::UpdateLegacyAlert {
                    key: key.to_string(),
                    text: details.as_ref().map(|details| details.text.to_string()),
                    since_ms: details.as_ref().map_or(0, |details| details.since_ms),
                    app: details.as_ref().and_then(|details| details.app.as_deref()).map(str::to_owned),
                })
            }
            Command::AcknowledgeLegacyAlert { key, user: who } => {
                Message::AcknowledgeLegacyAlert(message::AcknowledgeLegacyAlert {
                    key: key.to_string(),
                    who: who.as_deref().map(str::to_owned),
                })
            }
            Command::SetSelfPreservation { scope, stats: silence } => {
                Message::SetSelfPreservation(message::SetSelfPreservation {
                    app: scope.application().map(ToString::to_string),
                    site: scope.site().map(ToString::to_string),
                    silence: silence.map(overdue_stats_to_message),
                })
            }
            Command::MarkOverdue { leases } => {
                let overdue = |(key, heartbeat_ms): &(InstanceKey, i64)| {
                    let (app, id) = key_strings(key);
                    message::OverdueLease { app, id, heartbeat_ms: *heartbeat_ms }
                };
                Message::MarkOverdue(message::MarkOverdue { leases: leases.iter().map(overdue).collect() })
            }
            Command::SetMarks { updates } => {
                let marked = |MarkUpdate { key, renew_seq, mark }: &MarkUpdate| {
                    let (app, id) = key_strings(key);
                    message::MarkedLease { app, id, renew_seq: *renew_seq, mark: mark_to_message(*mark) }
                };
                Message::SetMarks(message::SetMarks { leases: updates.iter().map(marked).collect() })
            }
            Command::SetDirect { leases } => {
                let direct = |(key, ip_addr): &(InstanceKey, Option<IpAddr>)| {
                    let (app, id) = key_strings(key);
                    message::DirectLease { app, id, ip_addr: ip_addr.map(|ip_addr| ip_addr.to_string()) }
                };
                Message::SetDirect(message::SetDirect { leases: leases.iter().map(direct).collect() })
            }
            Command::SetFailing { app, is_failing } => {
                Message::SetFailing(message::SetFailing { app: app.to_string(), is_failing: *is_failing })
            }
            Command::SetPathFaults { faults } => {
                Message::SetPathFaults(message::SetPathFaults { faults: encode_path_faults(faults) })
            }
            Command::RecordOutage { outage } => Message::RecordOutage(encode_outage(outage)),
            Command::RecordClusterEvent { event } => {
                Message::RecordClusterEvent(encode_cluster_event(*event))
            }
            Command::AdvanceInitialImport { to } => Message::AdvanceInitialImport(encode_initial_import(*to)),
            Command::ImportInstance { key, instance, last_dirty_ms } => {
                let (app, id) = key_strings(key);
                Message::ImportInstance(message::ImportInstance {
                    app,
                    id,
                    instance: Bytes::copy_from_slice(instance.bytes()),
                    last_dirty_ms: *last_dirty_ms,
                })
            }
            Command::SetPeerProgress { progress } => Message::SetPeerProgress(message::SetPeerProgress {
                progress: encode_peer_progress(progress),
            }),
            Command::RaiseFormat { to } => Message::RaiseFormat(message::RaiseFormat { to: to.to_stored() }),
            Command::SetClusterId { id, replaces } => Message::SetClusterId(message::SetClusterId {
                id: encode_cluster_id(Some(*id)),
                replaces: encode_cluster_id(*replaces),
            }),
        };
        message::Command {
            command: Some(command),
            who: String::new(),
            reason: String::new(),
            node_id: 0,
            issuer: 0,
        }
    }
}

pub fn encode_cluster_ids(ids: &ClusterIds) -> Vec<Bytes> {
    ids.iter().map(|id| encode_cluster_id(Some(id))).collect()
}

pub fn decode_cluster_ids(messages: &[Bytes]) -> Result<ClusterIds, DecodeError> {
    messages.iter().filter_map(|bytes| decode_cluster_id(bytes).transpose()).collect()
}

/// Encodes `None` as empty bytes.
fn encode_cluster_id(id: Option<ClusterId>) -> Bytes {
    id.map_or_else(Bytes::new, |id| Bytes::copy_from_slice(&id.to_bytes()))
}

/// Decodes empty bytes as `None`.
fn decode_cluster_id(bytes: &[u8]) -> Result<Option<ClusterId>, DecodeError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    ClusterId::from_bytes(bytes).map(Some).ok_or(DecodeError::Missing("a 16-byte cluster ID"))
}

fn encode_cluster_event(event: ClusterEvent) -> message::ClusterEvent {
    use message::cluster_event::Kind;
    let (kind, node_id) = match event {
        ClusterEvent::QuorumRestored { lost_ms } => {
            return message::ClusterEvent { kind: Kind::QuorumRestored.into(), node_id: None, lost_ms };
        }
        ClusterEvent::Elected { node_id } => (Kind::Elected, Some(node_id)),
        ClusterEvent::Reachability { node_id, is_reachable: false } => (Kind::Unreachable, Some(node_id)),
        ClusterEvent::Reachability { node_id, is_reachable: true } => (Kind::Reachable, Some(node_id)),
        ClusterEvent::MemberAction { action, node_id } => match action {
            MemberAction::AddLearner => (Kind::AddLearner, node_id),
            MemberAction::Promote => (Kind::Promote, node_id),
            MemberAction::Remove => (Kind::Remove, node_id),
            MemberAction::SetAddress => (Kind::SetAddress, node_id),
            MemberAction::TransferLeader => (Kind::TransferLeader, node_id),
        },
    };
    message::ClusterEvent { kind: kind.into(), node_id, lost_ms: 0 }
}

fn decode_cluster_event(event: message::ClusterEvent) -> Result<ClusterEvent, DecodeError> {
    use message::cluster_event::Kind;
    let node_id = event.node_id.ok_or(DecodeError::Missing("a node ID"));
    let by_operator = |action| ClusterEvent::MemberAction { action, node_id: event.node_id };
    Ok(match event.kind() {
        Kind::None => return Err(DecodeError::UnknownEnumValue { what: "cluster event", value: event.kind }),
        Kind::QuorumRestored => ClusterEvent::QuorumRestored { lost_ms: event.lost_ms },
        Kind::Elected => ClusterEvent::Elected { node_id: node_id? },
        Kind::Unreachable => ClusterEvent::Reachability { node_id: node_id?, is_reachable: false },
        Kind::Reachable => ClusterEvent::Reachability { node_id: node_id?, is_reachable: true },
        Kind::AddLearner => by_operator(MemberAction::AddLearner),
        Kind::Promote => by_operator(MemberAction::Promote),
        Kind::Remove => by_operator(MemberAction::Remove),
        Kind::SetAddress => by_operator(MemberAction::SetAddress),
        Kind::TransferLeader => by_operator(MemberAction::TransferLeader),
    })
}

fn origin_to_message(origin: Origin) -> i32 {
    let message = match origin {
        Origin::Client => message::Origin::Client,
        Origin::Replication => message::Origin::Replication,
        Origin::Import => message::Origin::Import,
    };
    message as i32
}

fn origin(value: i32) -> Result<Origin, DecodeError> {
    match message::Origin::try_from(value) {
        Ok(message::Origin::Client) => Ok(Origin::Client),
        Ok(message::Origin::Replication) => Ok(Origin::Replication),
        Ok(message::Origin::Import) => Ok(Origin::Import),
        Err(_) => Err(DecodeError::UnknownEnumValue { what: "origin", value }),
    }
}

fn decode_renewal(renew: &message::Renew, registry: Option<&Registry>) -> Result<Command, DecodeError> {
    let app = str::from_utf8(&renew.app)?;
    let id = str::from_utf8(&renew.id)?;
    let key = match registry.and_then(|registry| registry.stored_key(app, id)) {
        Some(stored) => stored.clone(),
        None => parse_key(app, id)?,
    };
    Ok(Command::Renew {
        key,
        last_dirty_ms: renew.last_dirty_ms,
        overridden: optional_status(renew.overridden)?,
        reported: optional_status(renew.reported)?,
        origin: origin(renew.origin)?,
    })
}

impl TryFrom<message::Command> for Command {
    type Error = DecodeError;

    fn try_from(message: message::Command) -> Result<Self, DecodeError> {
        use message::command::Command as Message;
        Ok(match message.command.ok_or(DecodeError::Missing("a command"))? {
            Message::Register(register) => Command::Register {
                key: parse_key(&register.app, &register.id)?,
                instance: EncodedInstance::from_untrusted(&register.instance)?,
                last_dirty_ms: register.last_dirty_ms,
                origin: origin(register.origin)?,
            },
            Message::Renew(renew) => decode_renewal(&renew, None)?,
            Message::Cancel(cancel) => {
                Command::Cancel { key: parse_key(&cancel.app, &cancel.id)?, origin: origin(cancel.origin)? }
            }
            Message::CancelUnrenewed(cancel) => Command::CancelUnrenewed {
                key: parse_key(&cancel.app, &cancel.id)?,
                renew_seq: cancel.renew_seq,
            },
            Message::SetStatus(set) => Command::SetStatus {
                key: parse_key(&set.app, &set.id)?,
                status: status(set.status)?,
                last_dirty_ms: set.last_dirty_ms,
                until_removed: set.until_removed,
                origin: origin(set.origin)?,
            },
            Message::RemoveStatus(remove) => Command::RemoveStatus {
                key: parse_key(&remove.app, &remove.id)?,
                status: optional_status(remove.status)?,
                last_dirty_ms: remove.last_dirty_ms,
                origin: origin(remove.origin)?,
            },
            Message::StartDrain(start) => Command::StartDrain { key: parse_key(&start.app, &start.id)? },
            Message::RequireMinimum(guard) => {
                let keys = guard.instances.iter().map(|instance| parse_key(&instance.app, &instance.id));
                Command::RequireMinimum { keys: keys.collect::<Result<_, _>>()?, guarded: guard.guarded }
            }
            Message::FinishDrain(finish) => Command::FinishDrain { key: parse_key(&finish.app, &finish.id)? },
            Message::PutMetadata(put) => {
                Command::PutMetadata { key: parse_key(&put.app, &put.id)?, pairs: pairs(put.pairs) }
            }
            Message::Expire(expire) => {
                let lease = |lease: message::ExpiredLease| {
                    Ok::<_, DecodeError>((parse_key(&lease.app, &lease.id)?, lease.renew_seq))
                };
                let leases = expire.leases.into_iter().map(lease).collect::<Result<_, _>>()?;
                Command::Expire { leases }
            }
            Message::SetTimedOverride(set) => Command::SetTimedOverride {
                key: parse_key(&set.app, &set.id)?,
                status: status(set.status)?,
                duration_ms: set.duration_ms,
            },
            Message::ExpireOverride(expire) => {
                Command::ExpireOverride { key: parse_key(&expire.app, &expire.id)? }
            }
            Message::UpdateAlert(alert) => Command::UpdateAlert {
                key: alert.key.into(),
                update: alert.update.ok_or(DecodeError::Missing("an alert update"))?.try_into()?,
            },
            Message::ClearApplication(clear) => {
                Command::ClearApplication { app: AppName::parse(&clear.app)? }
            }
            Message::ForgetGone(forget) => {
                Command::ForgetLostInstance { key: parse_key(&forget.app, &forget.id)? }
            }
            Message::UpdateLegacyAlert(update) => Command::UpdateLegacyAlert {
                key: update.key.into(),
                details: update.text.map(|text| LegacyAlertDetails {
                    since_ms: update.since_ms,
                    text: text.into(),
                    app: update.app.map(String::into_boxed_str),
                }),
            },
            Message::AcknowledgeLegacyAlert(ack) => Command::AcknowledgeLegacyAlert {
                key: ack.key.into(),
                user: ack.who.map(String::into_boxed_str),
            },
            Message::SetSelfPreservation(set) => Command::SetSelfPreservation {
                scope: scope(set.app.as_deref(), set.site.as_deref())?,
                stats: set.silence.map(overdue_stats),
            },
            Message::MarkOverdue(mark) => {
                let lease = |lease: message::OverdueLease| {
                    Ok::<_, DecodeError>((parse_key(&lease.app, &lease.id)?, lease.heartbeat_ms))
                };
                Command::MarkOverdue { leases: mark.leases.into_iter().map(lease).collect::<Result<_, _>>()? }
            }
            Message::SetMarks(set) => {
                let update = |lease: message::MarkedLease| {
                    let key = parse_key(&lease.app, &lease.id)?;
                    Ok::<_, DecodeError>(MarkUpdate {
                        key,
                        renew_seq: lease.renew_seq,
                        mark: mark(lease.mark)?,
                    })
                };
                Command::SetMarks { updates: set.leases.into_iter().map(update).collect::<Result<_, _>>()? }
            }
            Message::SetDirect(set) => {
                let lease = |lease: message::DirectLease| {
                    let ip_addr = lease.ip_addr.as_deref().and_then(parse_address);
                    Ok::<_, DecodeError>((parse_key(&lease.app, &lease.id)?, ip_addr))
                };
                Command::SetDirect { leases: set.leases.into_iter().map(lease).collect::<Result<_, _>>()? }
            }
            Message::SetFailing(set) => {
                Command::SetFailing { app: AppName::parse(&set.app)?, is_failing: set.is_failing }
            }
            Message::SetPathFaults(set) => {
                Command::SetPathFaults { faults: decode_path_faults(&set.faults)? }
            }
            Message::RecordOutage(outage) => Command::RecordOutage { outage: decode_outage(&outage) },
            Message::RecordClusterEvent(event) => {
                Command::RecordClusterEvent { event: decode_cluster_event(event)? }
            }
            Message::AdvanceInitialImport(to) => {
                Command::AdvanceInitialImport { to: decode_initial_import(to)? }
            }
            Message::ImportInstance(import) => Command::ImportInstance {
                key: parse_key(&import.app, &import.id)?,
                instance: EncodedInstance::from_untrusted(&import.instance)?,
                last_dirty_ms: import.last_dirty_ms,
            },
            Message::SetPeerProgress(set) => {
                Command::SetPeerProgress { progress: decode_peer_progress(&set.progress) }
            }
            Message::RaiseFormat(raise) => Command::RaiseFormat { to: StorageFormat::from_stored(raise.to) },
            Message::SetClusterId(set) => Command::SetClusterId {
                id: decode_cluster_id(&set.id)?.ok_or(DecodeError::Missing("a cluster ID"))?,
                replaces: decode_cluster_id(&set.replaces)?,
            },
        })
    }
}
