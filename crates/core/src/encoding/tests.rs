//! Round-trip and corrupt-input tests for the protobuf encoding.

use std::sync::Arc;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use prost::Message;

use super::{message, *};
use crate::cluster::{ClusterId, StorageFormat, StorageFormatRange};
use crate::command::Command;
use crate::eureka::arbitrary::{registration, text};
use crate::registry::arbitrary::{START_MS, command, key_of};
use crate::registry::{
    Author, ClientPath, CommandOutcome, DeclaredStatus, DeltaEntry, EncodedInstance, InstanceKey, Metadata,
    Misconfiguration, Origin, Registry, Status, VipAddresses,
};

fn any_command() -> impl Strategy<Value = Command> {
    let name = || text().prop_map(|text| format!("n{}", text.replace('\0', "")));
    let key = || (name(), name()).prop_map(|(app, id)| key_of(&app, &id));
    let full = (key(), registration(), any::<Option<i64>>(), any::<bool>()).prop_map(
        |(key, registration, last_dirty_ms, client)| Command::Register {
            key,
            instance: registration.instance,
            last_dirty_ms,
            origin: if client { Origin::Client } else { Origin::Replication },
        },
    );
    let pairs = (key(), vec((text(), text()), 0..4))
        .prop_map(|(key, pairs)| Command::PutMetadata { key, pairs: Metadata::from_pairs(pairs) });
    let expire = vec((key(), any::<u64>()), 0..4).prop_map(|leases| Command::Expire { leases });
    let cancel =
        (key(), any::<u64>()).prop_map(|(key, renew_seq)| Command::CancelUnrenewed { key, renew_seq });
    let raise = any::<u32>().prop_map(|to| Command::RaiseFormat { to: StorageFormat::from_stored(to) });
    prop_oneof![3 => command(), 2 => full, 1 => pairs, 1 => expire, 1 => cancel, 1 => raise]
}

fn encode(commands: &[Command]) -> EncodedCommands {
    let mut encoded = EncodedCommands::default();
    for command in commands {
        encoded.append(&EncodedCommands::single(command));
    }
    encoded
}

fn forwarded(bytes: &Bytes, count: u32) -> Result<EncodedCommands, DecodeError> {
    EncodedCommands::from_forwarded(bytes, count, StorageFormat::FIRST, StorageFormatRange::SUPPORTED)
}

/// Decodes a batch and applies it: anything that the decoder accepts must be safe to apply.
fn decode_and_apply(bytes: &[u8]) -> Result<(i64, Vec<Command>), DecodeError> {
    let (stamped_ms, commands) =
        EncodedBatch::new(Bytes::copy_from_slice(bytes), StorageFormat::FIRST).decode()?;
    let (mut registry, mut changes) = (Registry::default(), Vec::new());
    registry.advance_time(stamped_ms, &mut changes);
    for command in commands.clone() {
        command.apply(&mut registry, &mut changes);
    }
    Ok((stamped_ms, commands))
}

proptest! {
    #[test]
    fn commands_round_trip(commands in vec(any_command(), 0..5), stamped_ms in any::<i64>()) {
        let encoded = encode(&commands);
        prop_assert_eq!(encoded.count() as usize, commands.len());
        let decoded = encoded.into_batch(stamped_ms, StorageFormat::FIRST).decode().unwrap();
        prop_assert_eq!(decoded, (stamped_ms, commands));
    }

    #[test]
    fn appending_batches_concatenates_their_commands(
        batches in vec(vec(any_command(), 0..4), 0..4),
        is_forwarded in any::<bool>(),
    ) {
        let mut joined = EncodedCommands::default();
        for batch in &batches {
            let part = encode(batch);
            let count = part.count();
            if is_forwarded {
                joined.append(&forwarded(&part.into_bytes(), count).unwrap());
            } else {
                joined.append(&part);
            }
        }
        let commands = batches.concat();
        prop_assert_eq!(joined.count() as usize, commands.len());
        prop_assert_eq!(joined.len(), encode(&commands).len());
        prop_assert_eq!(joined.into_batch(START_MS, StorageFormat::FIRST).decode().unwrap(), (START_MS, commands));
    }

    /// A forwarding node must not set the timestamp, and its command count must match.
    #[test]
    fn forwarded_batch_with_wrong_count_or_timestamp_is_rejected(
        commands in vec(any_command(), 0..3),
        peer_stamp_ms in 1..i64::MAX,
    ) {
        let count = commands.len() as u32;
        let bytes = encode(&commands).into_bytes();
        prop_assert!(forwarded(&bytes, count).is_ok());
        prop_assert!(forwarded(&bytes, count + 1).is_err());
        let stamped = encode(&commands).into_batch(peer_stamp_ms, StorageFormat::FIRST);
        prop_assert!(forwarded(stamped.bytes(), count).is_err());
    }

    #[test]
    fn truncated_batch_fails_or_decodes_to_a_prefix(commands in vec(any_command(), 1..3)) {
        let full = encode(&commands).into_batch(START_MS, StorageFormat::FIRST);
        for length in 0..full.bytes().len() {
            if let Ok((stamped_ms, prefix)) = decode_and_apply(&full.bytes()[..length]) {
                prop_assert_eq!(stamped_ms, 0);
                prop_assert!(commands.starts_with(&prefix));
            }
        }
    }

    #[test]
    fn corrupt_batch_never_panics(
        commands in vec(any_command(), 1..3),
        bit_flips in vec((any::<Index>(), 1..=255_u8), 1..4),
    ) {
        let mut bytes = encode(&commands).into_batch(START_MS, StorageFormat::FIRST).bytes().to_vec();
        for (at, flipped) in bit_flips {
            let at = at.index(bytes.len());
            bytes[at] ^= flipped;
        }
        // Corrupt bytes may still form a valid batch. The test only checks that nothing panics.
        drop(decode_and_apply(&bytes));
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in vec(any::<u8>(), 0..200)) {
        drop(decode_and_apply(&bytes));
        drop(EncodedInstance::from_untrusted(&bytes).map(|instance| (instance.decode(), instance.declared(), instance.vips().vip_address.is_some())));
        drop(message::Registration::decode(&*bytes).map(decode_registration));
        drop(message::DeltaEntry::decode(&*bytes).map(decode_delta_entry));
        drop(message::Outcome::decode(&*bytes).map(decode_outcome));
    }

    #[test]
    fn reading_in_place_agrees_with_decoding(
        parts in vec(registration(), 1..3),
        edits in vec((any::<prop::sample::Index>(), any::<u8>()), 0..3),
    ) {
        // Concatenating documents repeats their fields.
        let mut bytes: Vec<u8> = parts.iter().flat_map(|part| part.instance.bytes()).copied().collect();
        for (at, byte) in edits {
            *at.get_mut(&mut bytes) = byte;
        }
        let decoded = message::Instance::decode(&*bytes).ok().and_then(|message| crate::registry::Instance::try_from(message).ok());
        let validated = EncodedInstance::from_untrusted(&bytes);
        prop_assert_eq!(validated.is_ok(), decoded.is_some());
        if let Ok(instance) = validated {
            let summary = instance.summary();
            let message = message::Instance::decode(&*bytes).unwrap();
            let enabled = |port: Option<message::Port>| port.filter(|port| port.enabled).map(|port| port.number);
            let value = |pairs: &[message::Pair], name: &str| {
                let values = pairs.iter().filter(|pair| pair.name == name).map(|pair| pair.value.trim().to_owned());
                values.into_iter().find(|value| !value.is_empty())
            };
            let zone = value(&message.metadata, "zone").or(value(&message.amazon, "availability-zone"));
            prop_assert_eq!((summary.host_name, summary.ip_addr), (&*message.host_name, &*message.ip_addr));
            prop_assert_eq!((summary.port, summary.secure_port), (enabled(message.port), enabled(message.secure_port)));
            prop_assert_eq!(summary.vip_address, message.vip_address.as_deref());
            prop_assert_eq!(summary.secure_vip_address, message.secure_vip_address.as_deref());
            prop_assert_eq!(summary.zone, zone.as_deref());
            prop_assert!(summary.metadata().eq(message.metadata.iter().map(|pair| (&*pair.name, &*pair.value))));
            for pair in &message.metadata {
                prop_assert_eq!(summary.metadata_value(&pair.name).map(str::to_owned), value(&message.metadata, &pair.name));
            }
            prop_assert_eq!(instance.vips().vip_address, summary.vip_address);
            prop_assert_eq!(summary.has_version(), value(&message.metadata, "version").is_some());
            let mut registration = parts[0].clone();
            registration.instance = instance.clone();
            prop_assert_eq!(registration.lease_terms_from(&summary), registration.lease_terms());
            prop_assert!(Misconfiguration::from_instance_summary(&summary).eq(Misconfiguration::of(&instance.decode())));
            prop_assert_eq!(instance.version(), summary.metadata_value("version"));
            prop_assert_eq!(instance.ip_addr_and_port().1, summary.endpoint().port);
        }
    }

    #[test]
    fn records_round_trip(
        registration in registration(),
        (seq, at_ms, deleted) in any::<(u64, i64, bool)>(),
    ) {
        let key = key_of("APP", "a");
        let registration = Arc::new(registration);
        let decoded = decode_registration(encode_registration(&key, &registration)).unwrap();
        prop_assert_eq!(decoded, (key.clone(), (*registration).clone()));

        let instance = EncodedInstance::from_untrusted(registration.instance.bytes()).unwrap();
        let full = registration.instance.decode();
        prop_assert_eq!(instance.decode(), full.clone());
        let DeclaredStatus { status, overridden_status, duration_secs, .. } = instance.declared();
        prop_assert_eq!(
            (status, overridden_status, duration_secs),
            (full.status, full.overridden_status, full.duration_secs)
        );
        let VipAddresses { vip_address, secure_vip_address } = instance.vips();
        prop_assert_eq!(vip_address, full.vip_address.as_deref());
        prop_assert_eq!(secure_vip_address, full.secure_vip_address.as_deref());
        let decoded = decode_lease(encode_lease(&key, &registration).lease.unwrap(), instance).unwrap();
        prop_assert_eq!(&decoded, &*registration);

        let entry = DeltaEntry { at_ms, key, deleted: deleted.then(|| registration.clone()) };
        let decoded = decode_delta_entry(encode_delta_entry(seq, &entry)).unwrap();
        prop_assert_eq!(decoded, (seq, entry));

        let outcomes = [CommandOutcome::Done, CommandOutcome::NotFound, CommandOutcome::TooLarge, CommandOutcome::Expired(7)];
        let conflicts = [CommandOutcome::Conflict(None), CommandOutcome::Conflict(Some(registration.clone()))];
        for outcome in outcomes.into_iter().chain(conflicts) {
            prop_assert_eq!(decode_outcome(encode_outcome(&outcome)).unwrap(), outcome);
        }
    }
}

fn decode_one(command: Option<message::command::Command>) -> Result<(i64, Vec<Command>), DecodeError> {
    let batch = message::Batch {
        commands: vec![message::Command { command, ..message::Command::default() }],
        stamped_ms: 0,
    };
    decode_and_apply(&batch.encode_to_vec())
}

fn renewal(app: &'static str, id: impl Into<Bytes>, overridden: i32) -> Option<message::command::Command> {
    let (app, id) = (app.into(), id.into());
    let renew = message::Renew { app, id, overridden, ..message::Renew::default() };
    Some(message::command::Command::Renew(renew))
}

#[test]
fn invalid_values_are_rejected() {
    assert!(decode_one(renewal("APP", "a", 0)).is_ok());
    assert!(matches!(decode_one(None), Err(DecodeError::Missing(_))));
    assert!(matches!(decode_one(renewal("", "a", 0)), Err(DecodeError::Name(_))));
    assert!(matches!(decode_one(renewal("APP", "a\0b", 0)), Err(DecodeError::Name(_))));
    assert!(matches!(decode_one(renewal("APP", &[b'a', 0xff][..], 0)), Err(DecodeError::InvalidUtf8(_))));
    assert!(matches!(
        decode_one(renewal("APP", "a", 6)),
        Err(DecodeError::UnknownEnumValue { value: 6, .. })
    ));

    let key: InstanceKey = key_of("APP", "a");
    let set = message::SetStatus { app: "APP".into(), id: "a".into(), ..message::SetStatus::default() };
    let none = decode_one(Some(message::command::Command::SetStatus(set)));
    assert!(matches!(none, Err(DecodeError::Missing("a status"))));
    let register = message::Register { app: key.app.to_string(), id: "a".into(), ..Default::default() };
    let empty = decode_one(Some(message::command::Command::Register(register)));
    assert!(matches!(empty, Err(DecodeError::Missing("an instance"))));
    assert!(decode_outcome(message::Outcome::default()).is_err());
}

/// A node that cannot decode the entries after a format upgrade must reject the upgrade entry too.
#[test]
fn batch_that_raises_the_format_uses_the_new_format() {
    let next = StorageFormatRange::SUPPORTED.with_next_format().newest();
    let mut batch = encode(&[Command::Cancel { key: key_of("APP", "a"), origin: Origin::Client }]);
    batch.append(&EncodedCommands::single(&Command::RaiseFormat { to: next }));
    let (bytes, count) = (Bytes::copy_from_slice(&batch.bytes), batch.count());
    assert_eq!(batch.into_batch(START_MS, StorageFormat::FIRST).format(), next);
    assert_eq!(encode(&[]).into_batch(START_MS, next).format(), next);
    let forwarded = |formats| EncodedCommands::from_forwarded(&bytes, count, next, formats);
    assert!(matches!(forwarded(StorageFormatRange::SUPPORTED), Err(DecodeError::Format(_))));
    assert_eq!(
        forwarded(StorageFormatRange::SUPPORTED.with_next_format())
            .unwrap()
            .into_batch(0, StorageFormat::FIRST)
            .format(),
        next
    );
}

#[test]
fn sender_is_encoded_except_for_the_author_of_a_plain_renewal() {
    let key = key_of("APP", "a");
    let author = Author { user: "oncall".into(), reason: "ticket 4711".into() };
    let path = ClientPath { node_id: 7, issuer: None };
    let renewal = |overridden| Command::Renew {
        key: key.clone(),
        last_dirty_ms: None,
        overridden,
        reported: None,
        origin: Origin::Replication,
    };
    for (command, expected_author) in [
        (Command::Cancel { key: key.clone(), origin: Origin::Client }, author.clone()),
        (renewal(Some(Status::OutOfService)), author.clone()),
        (renewal(None), Author::default()),
    ] {
        let format = StorageFormat::OLDEST_WRITTEN;
        let bytes = EncodedCommands::with_sender(&command, &author, path).into_bytes();
        let forwarded =
            EncodedCommands::from_forwarded(&bytes, 1, format, StorageFormatRange::SUPPORTED).unwrap();
        let decoded = forwarded.into_batch(1, format).decode_with_senders().unwrap();
        assert_eq!(decoded, (1, vec![(command, expected_author, path)]));
    }
}

#[test]
fn every_batch_requires_a_written_format_unless_it_raises_the_format() {
    let format = StorageFormat::OLDEST_WRITTEN;
    let cancel = Command::Cancel { key: key_of("APP", "a"), origin: Origin::Client };
    let set_id = Command::SetClusterId { id: ClusterId::new(7), replaces: None };
    assert_eq!(encode(std::slice::from_ref(&cancel)).required_format(), Some(format));
    assert_eq!(encode(&[cancel, set_id.clone()]).required_format(), Some(format));
    let raised = encode(&[Command::RaiseFormat { to: format }, set_id]);
    assert_eq!(raised.required_format(), None);
    assert_eq!(raised.into_batch(0, StorageFormat::FIRST).format(), format);
}
