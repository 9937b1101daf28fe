//! Protobuf encoding of registry records: registrations, leases, delta entries, overrides, self-preservation
//! and peer progress.

use std::sync::Arc;

use bytes::Bytes;

use super::{DecodeError, decode_cluster_ids, encode_cluster_ids, message, parse_key};
use crate::cluster::StorageFormat;
use crate::registry::instance_message::{optional_status, status, status_to_message};
use crate::registry::{
    Action, AppName, Author, ClusterOutage, DeltaEntry, EncodedInstance, Heartbeat, HeartbeatKind,
    InitialImport, InstanceChurn, InstanceId, InstanceKey, IssuerId, LaneName, Lease, LeaseOwner,
    LegacyAcknowledgment, LegacyAlert, LostInstance, OperatorOverride, OverdueStats, OverrideLifetime,
    OverrideOrigin, PathFault, PathFaultCause, PeerProgress, PreservationScope, ProbeMark, Registration,
    Registry, RegistrySnapshot, SelfPreservation,
};

/// Encodes a registration without its document.
pub fn encode_lease(key: &InstanceKey, registration: &Registration) -> message::Registration {
    message::Registration { lease: Some(lease_to_message(registration)), ..encode_removal(key) }
}

/// Rebuilds a registration from its lease and document.
pub fn decode_lease(lease: message::Lease, instance: EncodedInstance) -> Result<Registration, DecodeError> {
    let action = match message::Action::try_from(lease.action) {
        Ok(message::Action::Added) => Action::Added,
        Ok(message::Action::Modified) => Action::Modified,
        Ok(message::Action::Deleted) => Action::Deleted,
        Ok(message::Action::None) | Err(_) => {
            return Err(DecodeError::UnknownEnumValue { what: "action", value: lease.action });
        }
    };
    Ok(Registration {
        instance,
        status: status(lease.status)?,
        overridden: optional_status(lease.overridden)?,
        override_origin: lease.override_origin.map(override_origin).transpose()?.map(Arc::new),
        reported: optional_status(lease.reported)?,
        drained: lease.drained,
        last_dirty_ms: lease.last_dirty_ms,
        client_dirty_ms: lease.client_dirty_ms,
        lost_address: lease.lost_address,
        last_updated_ms: lease.last_updated_ms,
        action,
        lease: Lease {
            duration_ms: lease.duration_ms,
            registered_ms: lease.registered_ms,
            renewed_ms: lease.renewed_ms,
            evicted_ms: lease.evicted_ms,
            service_up_ms: lease.service_up_ms,
            renew_seq: lease.renew_seq,
            has_returned: lease.has_returned,
            had_renewed: lease.had_renewed,
            mark: mark(lease.mark)?,
            is_direct: lease.is_direct,
            owner: lease_owner(lease.lease_owner)?,
            heartbeat: lease
                .heartbeat
                .map(|heartbeat| decode_heartbeat(heartbeat, lease.renewed_ms))
                .transpose()?,
        },
    })
}

/// Encodes a tombstone for a removed instance.
pub fn encode_removal(key: &InstanceKey) -> message::Registration {
    let (app, id) = (key.app.to_string(), key.id.to_string());
    message::Registration { app, id, ..message::Registration::default() }
}

/// Decodes keys in storage order. Consecutive keys of one application share a single name allocation.
#[derive(Debug, Default)]
pub struct KeyDecoder {
    app: Option<AppName>,
}

impl KeyDecoder {
    pub fn decode(&mut self, app: &str, id: &str) -> Result<InstanceKey, DecodeError> {
        let app = match &self.app {
            Some(previous) if previous.as_str() == app => previous.clone(),
            _ => self.app.insert(AppName::parse(app)?).clone(),
        };
        Ok(InstanceKey::new(app, InstanceId::parse(id)?))
    }
}

pub fn encode_registration(key: &InstanceKey, registration: &Registration) -> message::Registration {
    registration_to_message(key.app.as_str(), key.id.as_str(), registration)
}

/// Decodes a stored registration. The document is not validated here, because the state hash covers it.
pub fn decode_registration(
    message: message::Registration,
) -> Result<(InstanceKey, Registration), DecodeError> {
    let key = parse_key(&message.app, &message.id)?;
    Ok((key, stored_registration(message)?))
}

pub fn encode_delta_entry(seq: u64, entry: &DeltaEntry) -> message::DeltaEntry {
    message::DeltaEntry {
        seq,
        at_ms: entry.at_ms,
        app: entry.key.app.to_string(),
        id: entry.key.id.to_string(),
        deleted: entry.deleted.as_ref().map(|last| registration_to_message("", "", last)),
    }
}

pub fn decode_delta_entry(message: message::DeltaEntry) -> Result<(u64, DeltaEntry), DecodeError> {
    let key = parse_key(&message.app, &message.id)?;
    let deleted = message.deleted.map(stored_registration).transpose()?.map(Arc::new);
    Ok((message.seq, DeltaEntry { at_ms: message.at_ms, key, deleted }))
}

pub(super) fn registration_to_message(
    app: &str,
    id: &str,
    registration: &Registration,
) -> message::Registration {
    message::Registration {
        app: app.to_owned(),
        id: id.to_owned(),
        instance: Bytes::copy_from_slice(registration.instance.bytes()),
        lease: Some(lease_to_message(registration)),
    }
}

pub(super) fn registration_from_message(message: message::Registration) -> Result<Registration, DecodeError> {
    let instance = EncodedInstance::from_untrusted(&message.instance)?;
    decode_lease(message.lease.ok_or(DecodeError::Missing("a lease"))?, instance)
}

fn stored_registration(message: message::Registration) -> Result<Registration, DecodeError> {
    let instance = EncodedInstance::from_stored(&message.instance);
    decode_lease(message.lease.ok_or(DecodeError::Missing("a lease"))?, instance)
}

fn lease_to_message(registration: &Registration) -> message::Lease {
    let action = match registration.action {
        Action::Added => message::Action::Added,
        Action::Modified => message::Action::Modified,
        Action::Deleted => message::Action::Deleted,
    };
    let lease = &registration.lease;
    message::Lease {
        status: status_to_message(Some(registration.status)),
        overridden: status_to_message(registration.overridden),
        override_origin: registration.override_origin.as_deref().map(override_origin_to_message),
        reported: status_to_message(registration.reported),
        drained: registration.drained,
        last_dirty_ms: registration.last_dirty_ms,
        client_dirty_ms: registration.client_dirty_ms,
        lost_address: registration.lost_address,
        last_updated_ms: registration.last_updated_ms,
        action: action as i32,
        duration_ms: lease.duration_ms,
        registered_ms: lease.registered_ms,
        renewed_ms: lease.renewed_ms,
        evicted_ms: lease.evicted_ms,
        service_up_ms: lease.service_up_ms,
        renew_seq: lease.renew_seq,
        has_returned: lease.has_returned,
        had_renewed: lease.had_renewed,
        mark: mark_to_message(lease.mark),
        is_direct: lease.is_direct,
        lease_owner: lease_owner_to_message(lease.owner),
        heartbeat: lease.heartbeat.map(|heartbeat| message::Heartbeat {
            before_renewal_ms: lease.renewed_ms.wrapping_sub(heartbeat.at_ms),
            node_id: heartbeat.node_id,
            issuer: IssuerId::to_stored(heartbeat.issuer),
            kind: heartbeat.kind as i32,
            is_overdue: heartbeat.is_overdue,
            has_timed_out: heartbeat.has_timed_out,
        }),
    }
}

pub(super) fn mark_to_message(mark: Option<ProbeMark>) -> i32 {
    mark.map_or(message::ProbeMark::None as i32, |mark| mark as i32)
}

pub(super) fn mark(value: i32) -> Result<Option<ProbeMark>, DecodeError> {
    match message::ProbeMark::try_from(value) {
        Ok(message::ProbeMark::None) => Ok(None),
        Ok(message::ProbeMark::Refused) => Ok(Some(ProbeMark::Refused)),
        Ok(message::ProbeMark::TimedOut) => Ok(Some(ProbeMark::TimedOut)),
        Ok(message::ProbeMark::NotServing) => Ok(Some(ProbeMark::NotServing)),
        Ok(message::ProbeMark::CheckFailed) => Ok(Some(ProbeMark::CheckFailed)),
        Ok(message::ProbeMark::CheckFailedWidely) => Ok(Some(ProbeMark::CheckFailedWidely)),
        Err(_) => Err(DecodeError::UnknownEnumValue { what: "probe mark", value }),
    }
}

fn decode_heartbeat(message: message::Heartbeat, renewed_ms: i64) -> Result<Heartbeat, DecodeError> {
    let kind = match message::HeartbeatKind::try_from(message.kind) {
        Ok(message::HeartbeatKind::Registration) => HeartbeatKind::Registration,
        Ok(message::HeartbeatKind::Repetition) => HeartbeatKind::Repetition,
        Ok(message::HeartbeatKind::Renewal) => HeartbeatKind::Renewal,
        Ok(message::HeartbeatKind::Reregistration) => HeartbeatKind::Reregistration,
        Ok(message::HeartbeatKind::None) | Err(_) => {
            return Err(DecodeError::UnknownEnumValue { what: "heartbeat kind", value: message.kind });
        }
    };
    let at_ms = renewed_ms.wrapping_sub(message.before_renewal_ms);
    Ok(Heartbeat {
        at_ms,
        node_id: message.node_id,
        issuer: IssuerId::from_stored(message.issuer),
        kind,
        is_overdue: message.is_overdue,
        has_timed_out: message.has_timed_out,
    })
}

pub(super) fn encode_path_faults(faults: &[PathFault]) -> Vec<message::PathFault> {
    use message::path_fault::Cause;
    let encode = |fault: &PathFault| message::PathFault {
        cause: Some(match &fault.cause {
            PathFaultCause::Gap => Cause::UnreachableNode(PathFaultCause::GAP_NODE_ID),
            PathFaultCause::NodeUnreachable(id) => Cause::UnreachableNode(*id),
            PathFaultCause::NodeOverloaded(id) => Cause::OverloadedNode(*id),
            PathFaultCause::IssuerUnreachable(url) => Cause::UnreachableIssuer(url.to_string()),
        }),
        worked_from_ms: fault.worked_ms.start,
        worked_until_ms: fault.worked_ms.end,
        later_cutoffs: Vec::new(),
        since_ms: fault.since_ms,
        ended_ms: fault.ended_ms,
        max_hold_ms: fault.max_hold_ms,
    };
    faults.iter().map(encode).collect()
}

pub(super) fn decode_path_faults(faults: &[message::PathFault]) -> Result<Vec<PathFault>, DecodeError> {
    use message::path_fault::Cause;
    let decode = |fault: &message::PathFault| {
        Ok(PathFault {
            cause: match fault.cause.as_ref().ok_or(DecodeError::Missing("the cause of a path fault"))? {
                Cause::UnreachableNode(PathFaultCause::GAP_NODE_ID) => PathFaultCause::Gap,
                Cause::UnreachableNode(id) => PathFaultCause::NodeUnreachable(*id),
                Cause::OverloadedNode(id) => PathFaultCause::NodeOverloaded(*id),
                Cause::UnreachableIssuer(url) => PathFaultCause::IssuerUnreachable(url.as_str().into()),
            },
            worked_ms: fault.worked_from_ms..fault.worked_until_ms,
            since_ms: fault.since_ms,
            ended_ms: fault.ended_ms,
            max_hold_ms: fault.max_hold_ms,
        })
    };
    faults.iter().map(decode).collect()
}

/// Encodes an operator override, or a tombstone for `None`.
pub fn encode_operator_override(
    key: &InstanceKey,
    record: Option<&OperatorOverride>,
) -> message::OperatorOverride {
    message::OperatorOverride {
        app: key.app.to_string(),
        id: key.id.to_string(),
        status: status_to_message(record.map(|record| record.status)),
        origin: record.map(|record| override_origin_to_message(&record.origin)),
    }
}

pub fn decode_operator_override(
    message: message::OperatorOverride,
) -> Result<(InstanceKey, Option<OperatorOverride>), DecodeError> {
    let origin = Arc::new(override_origin(message.origin.unwrap_or_default())?);
    let record = optional_status(message.status)?.map(|status| OperatorOverride { status, origin });
    Ok((parse_key(&message.app, &message.id)?, record))
}

fn override_origin(origin: message::OverrideOrigin) -> Result<OverrideOrigin, DecodeError> {
    let ends_with = match message::OverrideEnd::try_from(origin.ends_with) {
        Ok(message::OverrideEnd::Process) => OverrideLifetime::UntilProcessExit,
        Ok(message::OverrideEnd::Removed) => OverrideLifetime::UntilRemoved,
        Ok(message::OverrideEnd::Registration) => OverrideLifetime::UntilNextRegistration,
        Err(_) => {
            return Err(DecodeError::UnknownEnumValue { what: "override lifetime", value: origin.ends_with });
        }
    };
    let author = Author { user: origin.who.into(), reason: origin.reason.into() };
    Ok(OverrideOrigin {
        since_ms: origin.since_ms,
        author,
        lifetime: ends_with,
        expires_ms: origin.expires_ms,
    })
}

fn override_origin_to_message(
    OverrideOrigin { since_ms, author, lifetime: ends_with, expires_ms }: &OverrideOrigin,
) -> message::OverrideOrigin {
    let ends_with = match ends_with {
        OverrideLifetime::UntilProcessExit => message::OverrideEnd::Process,
        OverrideLifetime::UntilRemoved => message::OverrideEnd::Removed,
        OverrideLifetime::UntilNextRegistration => message::OverrideEnd::Registration,
    };
    message::OverrideOrigin {
        ends_with: ends_with.into(),
        since_ms: *since_ms,
        expires_ms: *expires_ms,
        who: author.user.to_string(),
        reason: author.reason.to_string(),
    }
}

fn lease_owner_to_message(lease_owner: LeaseOwner) -> i32 {
    let message = match lease_owner {
        LeaseOwner::Client => message::LeaseOwner::Client,
        LeaseOwner::Peer => message::LeaseOwner::Peer,
        LeaseOwner::Import => message::LeaseOwner::Import,
        LeaseOwner::Expired => message::LeaseOwner::Unowned,
        LeaseOwner::MigratedClient => message::LeaseOwner::MovedClient,
    };
    message as i32
}

fn lease_owner(value: i32) -> Result<LeaseOwner, DecodeError> {
    match message::LeaseOwner::try_from(value) {
        Ok(message::LeaseOwner::Client) => Ok(LeaseOwner::Client),
        Ok(message::LeaseOwner::Peer) => Ok(LeaseOwner::Peer),
        Ok(message::LeaseOwner::Import) => Ok(LeaseOwner::Import),
        Ok(message::LeaseOwner::Unowned) => Ok(LeaseOwner::Expired),
        Ok(message::LeaseOwner::MovedClient) => Ok(LeaseOwner::MigratedClient),
        Err(_) => Err(DecodeError::UnknownEnumValue { what: "lease owner", value }),
    }
}

/// The part of a snapshot that is stored in its header.
pub fn decode_header(header: &message::StateHeader) -> Result<RegistrySnapshot, DecodeError> {
    Ok(RegistrySnapshot {
        now_ms: header.now_ms,
        sequence: header.sequence,
        state_hash: header.state_hash,
        self_preservation: decode_self_preservation(&header.self_preservation)?,
        peer_progress: decode_peer_progress(&header.peer_progress),
        path_faults: decode_path_faults(&header.path_faults)?,
        outages: header.outages.iter().map(decode_outage).collect(),
        initial_import: decode_initial_import(header.initial_import)?,
        format: StorageFormat::from_stored(header.format),
        cluster_ids: decode_cluster_ids(&header.cluster_ids)?,
        legacy_alerts: header.legacy_alerts.iter().map(decode_legacy_alert).collect(),
        ..RegistrySnapshot::default()
    })
}

/// Encodes the header of the persisted state, omitting the fields that come from the log.
pub fn encode_header(registry: &Registry) -> message::StateHeader {
    message::StateHeader {
        now_ms: registry.now_ms(),
        sequence: registry.sequence(),
        state_hash: registry.state_hash().value(),
        registrations: registry.instance_count() as u64,
        delta_entries: registry.delta().entries().len() as u64,
        self_preservation: registry.self_preservation().map(encode_self_preservation).collect(),
        peer_progress: encode_peer_progress(registry.peer_progress()),
        path_faults: encode_path_faults(registry.path_faults()),
        outages: registry.outages().iter().map(encode_outage).collect(),
        initial_import: encode_initial_import(registry.initial_import()),
        format: registry.format().to_stored(),
        cluster_ids: encode_cluster_ids(registry.cluster_ids()),
        operator_overrides: registry.operator_overrides().len() as u64,
        health_records: registry.stored_health().record_count() as u64,
        churn_records: registry.churn_by_app().len() as u64,
        legacy_alerts: registry.legacy_alerts().map(encode_legacy_alert).collect(),
        ..Default::default()
    }
}

pub(super) fn encode_initial_import(import: InitialImport) -> i32 {
    i32::from(match import {
        InitialImport::None => message::InitialImport::None,
        InitialImport::Pending => message::InitialImport::Pending,
        InitialImport::Done => message::InitialImport::Done,
    })
}

pub(super) fn decode_initial_import(value: i32) -> Result<InitialImport, DecodeError> {
    match message::InitialImport::try_from(value) {
        Ok(message::InitialImport::None) => Ok(InitialImport::None),
        Ok(message::InitialImport::Pending) => Ok(InitialImport::Pending),
        Ok(message::InitialImport::Done) => Ok(InitialImport::Done),
        Err(_) => Err(DecodeError::UnknownEnumValue { what: "initial import", value }),
    }
}

pub(super) fn encode_outage(outage: &ClusterOutage) -> message::ClusterOutage {
    message::ClusterOutage { since_ms: outage.since_ms, duration_ms: outage.duration_ms }
}

pub(super) fn decode_outage(message: &message::ClusterOutage) -> ClusterOutage {
    ClusterOutage { since_ms: message.since_ms, duration_ms: message.duration_ms }
}

pub fn encode_churn(app: &AppName, churn: &InstanceChurn) -> message::InstanceChurn {
    let lost = |(id, lost): (&InstanceId, &LostInstance)| message::LostInstance {
        id: id.to_string(),
        zone: lost.zone.as_deref().map(str::to_owned),
        silent_since_ms: lost.last_heartbeat_ms,
        ended_ms: lost.expired_ms,
    };
    let arrivals = |(second, instances)| message::Arrivals { second, instances };
    message::InstanceChurn {
        app: app.to_string(),
        gone: churn.lost().map(lost).collect(),
        came: churn.arrivals().map(arrivals).collect(),
    }
}

pub fn decode_churn(message: message::InstanceChurn) -> Result<(AppName, InstanceChurn), DecodeError> {
    let lost = message.gone.into_iter().map(|lost| {
        let message::LostInstance { id, zone, silent_since_ms, ended_ms } = lost;
        let zone = zone.map(String::into_boxed_str);
        Ok((
            InstanceId::parse(&id)?,
            LostInstance { zone, last_heartbeat_ms: silent_since_ms, expired_ms: ended_ms },
        ))
    });
    let lost = lost.collect::<Result<Vec<_>, DecodeError>>()?;
    let arrivals = message.came.into_iter().map(|arrivals| (arrivals.second, arrivals.instances));
    Ok((AppName::parse(&message.app)?, InstanceChurn::from_parts(lost, arrivals.collect())))
}

pub fn encode_legacy_alert((key, alert): (&str, &LegacyAlert)) -> message::LegacyAlert {
    message::LegacyAlert {
        key: key.to_owned(),
        since_ms: alert.since_ms,
        text: alert.text.to_string(),
        app: alert.app.as_deref().map(str::to_owned),
        on_it: alert.acknowledgment.as_ref().map(|ack| ack.user.to_string()),
        on_it_since_ms: alert.acknowledgment.as_ref().map_or(0, |ack| ack.since_ms),
    }
}

pub fn decode_legacy_alert(message: &message::LegacyAlert) -> (Box<str>, LegacyAlert) {
    let ack = message
        .on_it
        .as_deref()
        .map(|who| LegacyAcknowledgment { user: who.into(), since_ms: message.on_it_since_ms });
    let app = message.app.as_deref().map(Box::from);
    let alert = LegacyAlert {
        since_ms: message.since_ms,
        text: message.text.as_str().into(),
        app,
        acknowledgment: ack,
    };
    (message.key.as_str().into(), alert)
}

pub fn encode_peer_progress(progress: &PeerProgress) -> Vec<message::PeerProgress> {
    progress
        .iter()
        .map(|(url, at_ms)| message::PeerProgress { url: url.to_string(), at_ms: *at_ms })
        .collect()
}

pub fn decode_peer_progress(messages: &[message::PeerProgress]) -> PeerProgress {
    messages.iter().map(|message| (message.url.as_str().into(), message.at_ms)).collect()
}

pub fn encode_self_preservation(
    (scope, active): (&PreservationScope, &SelfPreservation),
) -> message::SelfPreservation {
    message::SelfPreservation {
        app: scope.application().map(ToString::to_string),
        site: scope.site().map(ToString::to_string),
        since_ms: active.since_ms,
        silence: Some(overdue_stats_to_message(active.stats)),
    }
}

pub fn decode_self_preservation(
    messages: &[message::SelfPreservation],
) -> Result<Vec<(PreservationScope, SelfPreservation)>, DecodeError> {
    let decode = |message: &message::SelfPreservation| {
        let overdue_stats =
            message.silence.map(overdue_stats).ok_or(DecodeError::Missing("overdue lease statistics"))?;
        Ok((
            scope(message.app.as_deref(), message.site.as_deref())?,
            SelfPreservation { since_ms: message.since_ms, stats: overdue_stats },
        ))
    };
    messages.iter().map(decode).collect()
}

pub(super) fn scope(app: Option<&str>, site: Option<&str>) -> Result<PreservationScope, DecodeError> {
    Ok(match (app, site) {
        (Some(app), _) => PreservationScope::Application(AppName::parse(app)?),
        (None, Some(site)) => PreservationScope::Site(
            LaneName::parse(site).map_err(|_| DecodeError::Missing("a valid site name"))?,
        ),
        (None, None) => PreservationScope::Cluster,
    })
}

pub(super) fn overdue_stats_to_message(overdue_stats: OverdueStats) -> message::OverdueStats {
    message::OverdueStats { silent: overdue_stats.overdue, leases: overdue_stats.leases }
}

pub(super) fn overdue_stats(message: message::OverdueStats) -> OverdueStats {
    OverdueStats { overdue: message.silent, leases: message.leases }
}
