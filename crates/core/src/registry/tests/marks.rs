//! What sets and clears the marks of probes, and what readers then see.

use crate::cluster::StorageFormat;
use crate::command::Command;
use crate::encoding::{decode_registration, encode_registration};
use crate::registry::arbitrary::{key_of, plain_instance};
use crate::registry::*;

fn key() -> InstanceKey {
    key_of("ORDERS", "o-1")
}

fn register(edit: fn(&mut Instance)) -> Command {
    let port = Port { number: 8080, enabled: true };
    let mut instance = Instance { ip_addr: "10.0.0.1".into(), port, ..plain_instance(&key()) };
    edit(&mut instance);
    Command::Register { key: key(), instance: instance.into(), last_dirty_ms: None, origin: Origin::Client }
}

fn renew() -> Command {
    Command::Renew {
        key: key(),
        last_dirty_ms: None,
        overridden: None,
        reported: Some(Status::Up),
        origin: Origin::Client,
    }
}

fn apply(registry: &mut Registry, command: Command) -> CommandOutcome {
    registry.advance_time(registry.now_ms() + 1000, &mut Vec::new());
    command.apply(registry, &mut Vec::new())
}

fn registered(edit: fn(&mut Instance)) -> Registry {
    let mut registry = Registry::default();
    registry.raise_format(StorageFormat::PROBE_MARKS);
    apply(&mut registry, register(edit));
    registry
}

fn lease(registry: &Registry) -> Lease {
    registry.get(&key()).unwrap().lease
}

fn set_mark(registry: &Registry, mark: Option<ProbeMark>) -> Command {
    Command::SetMarks { updates: vec![MarkUpdate { key: key(), renew_seq: lease(registry).renew_seq, mark }] }
}

#[test]
fn sign_of_life_clears_a_crash_but_not_a_closed_port() {
    use Status::{Down, Unknown, Up};
    let metadata = Command::PutMetadata { key: key(), pairs: Metadata::from_pairs([("a", "b")]) };
    let pin = Command::SetStatus {
        key: key(),
        status: Up,
        last_dirty_ms: None,
        until_removed: true,
        origin: Origin::Client,
    };
    for (case, command, expected) in [
        ("a heartbeat", renew(), [Up, Unknown]),
        ("a registration", register(|_| {}), [Up, Unknown]),
        ("another port", register(|instance| instance.port.number = 8081), [Up, Up]),
        ("its own status", register(|instance| instance.status = Down), [Down, Down]),
        ("an edit", metadata, [Unknown, Unknown]),
        ("an operator", pin, [Up, Up]),
    ] {
        let served = [ProbeMark::Refused, ProbeMark::NotServing].map(|mark| {
            let mut registry = registered(|_| {});
            let before = lease(&registry);
            let marking = set_mark(&registry, Some(mark));
            apply(&mut registry, marking);
            assert_eq!(lease(&registry), Lease { mark: Some(mark), ..before });
            assert_eq!(apply(&mut registry, command.clone()), CommandOutcome::Done, "{case}");
            registry.get(&key()).unwrap().served_status()
        });
        assert_eq!(served, expected, "{case}");
    }
}

#[test]
fn renewal_since_the_probes_voids_only_a_crash() {
    for (mark, is_marked) in [(ProbeMark::TimedOut, false), (ProbeMark::NotServing, true)] {
        let mut registry = registered(|_| {});
        let marking = set_mark(&registry, Some(mark));
        apply(&mut registry, renew());
        apply(&mut registry, marking);
        assert_eq!(lease(&registry).mark.is_some(), is_marked, "{mark:?}");
    }
}

#[test]
fn mark_and_source_are_stored() {
    let mut registry = registered(|_| {});
    let marking = set_mark(&registry, Some(ProbeMark::TimedOut));
    apply(&mut registry, marking);
    apply(&mut registry, Command::SetDirect { leases: vec![(key(), "10.0.0.1".parse().ok())] });
    let stored = registry.get(&key()).unwrap();
    assert_eq!((stored.lease.mark, stored.lease.is_direct), (Some(ProbeMark::TimedOut), true));
    assert_eq!(decode_registration(encode_registration(&key(), stored)).unwrap().1, **stored);
}

#[test]
fn direct_source_does_not_carry_over_to_another_address() {
    let direct = Command::SetDirect { leases: vec![(key(), "10.0.0.1".parse().ok())] };
    let mut registry = registered(|_| {});
    apply(&mut registry, direct.clone());
    apply(&mut registry, register(|instance| instance.port.number = 8081));
    assert!(lease(&registry).is_direct);
    apply(&mut registry, register(|instance| instance.ip_addr = "10.0.0.2".into()));
    assert!(!lease(&registry).is_direct);
    apply(&mut registry, direct);
    assert!(!lease(&registry).is_direct);
}

#[test]
fn short_lease_covers_its_interval_once_the_client_has_returned_on_time() {
    let short: fn(&mut Instance) =
        |instance| (instance.renewal_interval_secs, instance.duration_secs) = (30, 10);
    for (absence_ms, expected_ms) in [(29_000, 30_000), (60_000, 10_000)] {
        let mut registry = registered(short);
        let first = lease(&registry);
        assert_eq!(first.duration_ms, 10_000);
        apply(&mut registry, Command::Expire { leases: vec![(key(), first.renew_seq)] });
        registry.advance_time(first.renewed_ms + absence_ms, &mut Vec::new());
        for _ in 0..2 {
            apply(&mut registry, register(short));
            assert_eq!(lease(&registry).duration_ms, expected_ms, "after {absence_ms} ms");
        }
    }
}
