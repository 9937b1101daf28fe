//! Protobuf encoding of registry records: registrations, leases, delta entries and operator overrides.

use std::sync::Arc;

use bytes::Bytes;

use super::{DecodeError, message, parse_key};
use crate::registry::instance_message::{optional_status, status, status_to_message};
use crate::registry::{
    Action, AppName, Author, DeltaEntry, EncodedInstance, InstanceId, InstanceKey, Lease, LeaseOwner,
    OperatorOverride, OverrideLifetime, OverrideOrigin, Registration,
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
            owner: lease_owner(lease.lease_owner)?,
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
        lease_owner: lease_owner_to_message(lease.owner),
    }
}

/// Encodes an operator override, or a tombstone for `None`.
pub fn encode_operator_override(
    key: &InstanceKey,
    record: Option<&OperatorOverride>,
) -> message::KeptOverride {
    message::KeptOverride {
        app: key.app.to_string(),
        id: key.id.to_string(),
        status: status_to_message(record.map(|record| record.status)),
        origin: record.map(|record| override_origin_to_message(&record.origin)),
    }
}

pub fn decode_operator_override(
    message: message::KeptOverride,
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
        LeaseOwner::Unowned => message::LeaseOwner::Nobody,
        LeaseOwner::MigratedClient => message::LeaseOwner::MovedClient,
    };
    message as i32
}

fn lease_owner(value: i32) -> Result<LeaseOwner, DecodeError> {
    match message::LeaseOwner::try_from(value) {
        Ok(message::LeaseOwner::Client) => Ok(LeaseOwner::Client),
        Ok(message::LeaseOwner::Peer) => Ok(LeaseOwner::Peer),
        Ok(message::LeaseOwner::Import) => Ok(LeaseOwner::Import),
        Ok(message::LeaseOwner::Nobody) => Ok(LeaseOwner::Unowned),
        Ok(message::LeaseOwner::MovedClient) => Ok(LeaseOwner::MigratedClient),
        Err(_) => Err(DecodeError::UnknownEnumValue { what: "lease owner", value }),
    }
}
