//! Which commands renew a lease, which of them count as heartbeats, and which leases a fault covers.

use crate::cluster::StorageFormat;
use crate::command::Command;
use crate::encoding::{decode_header, decode_registration, encode_header, encode_registration};
use crate::registry::arbitrary::{key_of, plain_instance};
use crate::registry::*;

fn key() -> InstanceKey {
    key_of("ORDERS", "o-1")
}

fn register(last_dirty_ms: Option<i64>) -> Command {
    let instance = EncodedInstance::from(&plain_instance(&key()));
    Command::Register { key: key(), instance, last_dirty_ms, origin: Origin::Client }
}

fn renew(origin: Origin) -> Command {
    Command::Renew { key: key(), last_dirty_ms: None, overridden: None, reported: None, origin }
}

fn set_status(status: Status, until_removed: bool) -> Command {
    Command::SetStatus { key: key(), status, last_dirty_ms: None, until_removed, origin: Origin::Client }
}

fn remove_status() -> Command {
    Command::RemoveStatus { key: key(), status: None, last_dirty_ms: None, origin: Origin::Client }
}

/// Registers at second 1 through node 1, and applies each further command one second and one node later.
fn apply(format: StorageFormat, commands: &[Command]) -> Registry {
    let mut registry = Registry::default();
    registry.raise_format(format);
    for (step, command) in (1..).zip([register(Some(1))].iter().chain(commands)) {
        registry.advance_time(step * 1000, &mut Vec::new());
        registry
            .set_client_path(ClientPath { node_id: step as u64, issuer: Some(IssuerId::of("https://sso")) });
        assert_eq!(
            command.clone().apply(&mut registry, &mut Vec::new()),
            CommandOutcome::Done,
            "{command:?}"
        );
    }
    registry
}

#[test]
fn only_the_instance_sends_heartbeats_and_operators_do_not_renew() {
    use HeartbeatKind::{Registration, Renewal, Repetition, Reregistration};
    let timed = Command::SetTimedOverride { key: key(), status: Status::OutOfService, duration_ms: 1 };
    let metadata = Command::PutMetadata { key: key(), pairs: Metadata::default() };
    for (commands, renewed_s, heartbeat_s, kind) in [
        (vec![renew(Origin::Client)], 2, 2, Renewal),
        (vec![renew(Origin::Replication)], 2, 2, Renewal),
        (vec![register(Some(1))], 2, 2, Repetition),
        (vec![register(None)], 2, 2, Repetition),
        (vec![renew(Origin::Client), register(Some(2))], 3, 3, Reregistration),
        (vec![renew(Origin::Client), register(Some(2)), register(Some(3))], 4, 3, Reregistration),
        (vec![set_status(Status::Up, false)], 2, 2, Repetition),
        (vec![renew(Origin::Client), set_status(Status::Up, false)], 3, 2, Renewal),
        (vec![set_status(Status::OutOfService, false), remove_status()], 3, 1, Registration),
        (vec![metadata], 2, 1, Registration),
        (vec![set_status(Status::OutOfService, true), remove_status()], 1, 1, Registration),
        (vec![timed, Command::ExpireOverride { key: key() }], 1, 1, Registration),
        (vec![Command::StartDrain { key: key() }, Command::FinishDrain { key: key() }], 1, 1, Registration),
    ] {
        let lease = apply(StorageFormat::HEARTBEATS, &commands).get(&key()).unwrap().lease;
        let heartbeat = lease.heartbeat.unwrap();
        assert_eq!(
            (lease.renewed_ms / 1000, heartbeat.at_ms / 1000, heartbeat.kind),
            (renewed_s, heartbeat_s, kind),
            "{commands:?}"
        );
        assert_eq!(heartbeat.node_id, if kind == Reregistration { renewed_s } else { heartbeat_s } as u64);

        let older = apply(StorageFormat::CLUSTER_EVENTS, &commands).get(&key()).unwrap().lease;
        assert_eq!((older.renewed_ms / 1000, older.heartbeat), (commands.len() as i64 + 1, None));
    }
}

fn fault(cause: PathFaultCause) -> PathFault {
    PathFault {
        cause,
        worked_ms: 0..100_000,
        since_ms: 101_000,
        ended_ms: Some(200_000),
        max_hold_ms: 600_000,
    }
}

#[test]
fn heartbeats_and_faults_are_stored_and_hashed() {
    use PathFaultCause::*;
    let faults =
        [NodeUnreachable(1), NodeOverloaded(2), IssuerUnreachable("https://sso".into()), Gap].map(fault);
    let registry = apply(StorageFormat::HEARTBEATS, &[Command::SetPathFaults { faults: faults.to_vec() }]);
    assert_eq!(decode_header(&encode_header(&registry)).unwrap().path_faults, faults);
    let registration = registry.get(&key()).unwrap();
    assert_eq!(decode_registration(encode_registration(&key(), registration)).unwrap().1, **registration);

    assert!(registry.snapshot().verify_hash().is_ok());
    let mut snapshot = registry.snapshot();
    snapshot.path_faults[2].ended_ms = None;
    assert!(snapshot.verify_hash().is_err());
    let mut snapshot = registry.snapshot();
    std::sync::Arc::make_mut(&mut snapshot.registrations[0].1).lease.heartbeat.as_mut().unwrap().issuer =
        None;
    assert!(snapshot.verify_hash().is_err());
}

#[test]
fn only_a_lease_that_is_marked_as_overdue_can_lapse_before_a_fault() {
    let mut registry = apply(StorageFormat::HEARTBEATS, &[]);
    let heartbeat_ms = registry.get(&key()).unwrap().lease.heartbeat_ms();
    assert_eq!(registry.fault_cutoff_ms(heartbeat_ms + 80_000), heartbeat_ms + 80_000);

    let after_clock_jump_ms = heartbeat_ms + 3_600_000;
    assert_eq!(registry.fault_cutoff_ms(after_clock_jump_ms), heartbeat_ms + 89_999);
    registry.mark_overdue(&[(key(), heartbeat_ms)], &mut Vec::new());
    assert_eq!(registry.fault_cutoff_ms(after_clock_jump_ms), after_clock_jump_ms);
}

#[test]
fn older_versions_compute_the_same_hash_for_a_gap() {
    let [gap, as_decoded_by_older_versions] =
        [PathFaultCause::Gap, PathFaultCause::NodeUnreachable(0)].map(|cause| {
            apply(StorageFormat::HEARTBEATS, &[Command::SetPathFaults { faults: vec![fault(cause)] }])
        });
    assert_eq!(gap.state_hash(), as_decoded_by_older_versions.state_hash());
    assert_eq!(encode_header(&gap), encode_header(&as_decoded_by_older_versions));
}
