use std::time::Duration;

use rs_registry_core::registry::{Instance, Metadata, Origin, Port, Registry};
use rs_registry_testkit::arbitrary::{key_of, plain_instance};
use tokio::time::advance;

use super::*;

fn register(registry: &mut Registry, app: &str, edit: impl FnOnce(&mut Instance)) {
    let key = key_of(app, "a");
    let mut instance = plain_instance(&key);
    instance.ip_addr = "10.0.0.1".into();
    instance.port = Port { number: 8080, enabled: true };
    instance.secure_port = Port { number: 8443, enabled: false };
    edit(&mut instance);
    registry.advance_time(registry.now_ms() + 1, &mut Vec::new());
    registry.register(key, instance.into(), None, Origin::Client, &mut Vec::new());
}

fn due(targets: &mut Targets, registry: &Registry) -> Vec<String> {
    for app in View::from_registry(registry, 1).shared_applications() {
        targets.refresh(app);
    }
    targets.due_for_baseline(10).iter().map(|(_, target)| target.address().to_string()).collect()
}

fn private_targets() -> Targets {
    Targets::new("private".parse().unwrap(), BTreeSet::new())
}

#[test]
fn only_a_literal_permitted_address_of_a_serving_instance_is_probed() {
    type Edit = fn(&mut Instance);
    let cases: [(&str, Edit, Option<&str>); 14] = [
        ("A", |_| {}, Some("10.0.0.1:8080")),
        ("A", |instance| instance.ip_addr = " [::ffff:10.0.0.2] ".into(), Some("10.0.0.2:8080")),
        ("A", |instance| instance.ip_addr = "fd00::1".into(), Some("[fd00::1]:8080")),
        (
            "A",
            |instance| (instance.port.enabled, instance.secure_port.enabled) = (false, true),
            Some("10.0.0.1:8443"),
        ),
        ("A", |instance| instance.secure_port.enabled = true, Some("10.0.0.1:8443")),
        ("A", |instance| instance.ip_addr = "fd00::1%eth0".into(), Some("[fd00::1]:8080")),
        ("A", |instance| instance.ip_addr = "fe80::1%eth0".into(), None),
        ("A", |instance| instance.port.enabled = false, None),
        ("A", |instance| instance.ip_addr = "192.0.2.1".into(), None),
        ("A", |instance| instance.ip_addr = "012.0.0.1".into(), None),
        ("A", |instance| (instance.ip_addr, instance.host_name) = ("orders".into(), "10.0.0.1".into()), None),
        ("A", |instance| instance.status = Status::Starting, None),
        ("A", |instance| instance.metadata = Metadata::from_pairs([("min-instances", "0")]), None),
        (
            "A-LANE-DEV",
            |instance| instance.metadata = Metadata::from_pairs([("lane", "dev"), ("lane-of", "A")]),
            None,
        ),
    ];
    for (number, (app, edit, expected)) in cases.into_iter().enumerate() {
        let mut registry = Registry::default();
        register(&mut registry, app, edit);
        assert_eq!(due(&mut private_targets(), &registry).pop().as_deref(), expected, "case {number}");
    }
}

#[test]
fn port_counts_as_accepting_only_with_a_baseline() {
    use ProbeResult::{Accepted, LocalError, Refused, TimedOut};
    for (results, expected) in [
        (&[][..], PortStatus::Unknown),
        (&[TimedOut], PortStatus::Unknown),
        (&[Accepted, Refused], PortStatus::Unknown),
        (&[Refused, Accepted, TimedOut, TimedOut], PortStatus::Accepting),
        (&[Accepted, TimedOut, TimedOut, TimedOut], PortStatus::Unresponsive),
        (&[Accepted, LocalError, LocalError, LocalError], PortStatus::Accepting),
    ] {
        let mut registry = Registry::default();
        let mut targets = private_targets();
        let key = key_of("A", "a");
        register(&mut registry, "A", |_| {});
        due(&mut targets, &registry);
        for result in results {
            targets.record(&key, "10.0.0.1:8080".parse().unwrap(), *result);
        }
        assert_eq!(targets.port(&key, LogTime(1)), expected, "{results:?}");
    }
}

#[test]
fn renewal_voids_another_claim_to_the_address() {
    let mut registry = Registry::default();
    let mut targets = private_targets();
    let key = key_of("A", "a");
    register(&mut registry, "A", |_| {});
    register(&mut registry, "B", |_| {});
    due(&mut targets, &registry);
    for app in ["A", "B"] {
        targets.record(&key_of(app, "a"), "10.0.0.1:8080".parse().unwrap(), ProbeResult::Accepted);
    }
    assert_eq!(targets.port(&key, LogTime(1)), PortStatus::Unknown);
    assert_eq!(targets.port(&key_of("B", "a"), LogTime(2)), PortStatus::Accepting);
    assert_eq!(targets.port(&key, LogTime(3)), PortStatus::Accepting);

    register(&mut registry, "B", |instance| instance.port.number = 8081);
    due(&mut targets, &registry);
    targets.remove_missing_applications(&View::default());
    assert_eq!(targets.claims, BTreeSet::new());
}

#[tokio::test(start_paused = true)]
async fn first_attempts_precede_retries() {
    let mut registry = Registry::default();
    let mut targets = private_targets();
    for app in ["A", "B", "C"] {
        register(&mut registry, app, |_| {});
    }
    assert_eq!(due(&mut targets, &registry).len(), 3);
    targets.record(&key_of("A", "a"), "10.0.0.1:8080".parse().unwrap(), ProbeResult::TimedOut);
    advance(Duration::from_millis(MIN_RETRY_DELAY_MS)).await;
    for (limit, expected) in [(1, "B"), (2, "BC"), (3, "BCA")] {
        let due = targets.due_for_baseline(limit);
        assert_eq!(due.iter().map(|(key, _)| key.app.as_str()).collect::<String>(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn baseline_is_retried_slowly_and_ends_when_the_address_changes() {
    let mut registry = Registry::default();
    let mut targets = private_targets();
    let key = key_of("A", "a");
    let address = "10.0.0.1:8080".parse().unwrap();
    register(&mut registry, "A", |_| {});
    for delay_secs in [2, 4, 8, 16, 32, 64, 128, 256, 300, 300] {
        assert_eq!(due(&mut targets, &registry).len(), 1);
        targets.record(&key, address, ProbeResult::Refused);
        advance(Duration::from_secs(delay_secs - 1)).await;
        assert_eq!(due(&mut targets, &registry).len(), 0);
        advance(Duration::from_secs(1)).await;
    }
    assert!(!targets.get(&key.app, &key.id).unwrap().has_baseline);

    targets.record(&key, address, ProbeResult::Accepted);
    register(&mut registry, "A", |instance| instance.host_name = "renamed".into());
    assert_eq!(due(&mut targets, &registry).len(), 0);
    let target = targets.get(&key.app, &key.id).unwrap();
    assert_eq!((target.is_late(33_000), target.is_late(33_001)), (false, true));

    register(&mut registry, "A", |instance| instance.port.number = 8081);
    assert_eq!(due(&mut targets, &registry), ["10.0.0.1:8081"]);
    targets.record(&key, address, ProbeResult::Accepted);
    assert_eq!(targets.coverage(), ProbeCoverage { not_attempted: 1, ..ProbeCoverage::default() });
}

#[test]
fn direct_address_needs_no_listed_network() {
    for (ip_addr, is_direct, is_cluster_local, expected) in [
        ("192.0.2.1", true, false, 1),
        ("192.0.2.1", false, true, 0),
        ("127.0.0.1", true, true, 1),
        ("127.0.0.1", true, false, 0),
        ("169.254.169.254", true, true, 0),
    ] {
        let mut registry = Registry::default();
        let mut targets = Targets::new(CommaList::default(), BTreeSet::new());
        targets.set_cluster_local(is_cluster_local);
        register(&mut registry, "A", |instance| instance.ip_addr = ip_addr.into());
        let source = is_direct.then(|| ip_addr.parse().unwrap());
        registry.set_direct(&[(key_of("A", "a"), source)], &mut Vec::new());
        assert_eq!(
            due(&mut targets, &registry).len(),
            expected,
            "{ip_addr}, {is_direct}, {is_cluster_local}"
        );
    }
}

#[test]
fn stored_baseline_applies_only_to_the_same_instance_and_address() {
    let dir = tempfile::tempdir().unwrap();
    let mut registry = Registry::default();
    let mut targets = private_targets();
    for app in ["A", "B", "C"] {
        register(&mut registry, app, |_| {});
    }
    due(&mut targets, &registry);
    for app in ["A", "B"] {
        targets.record(&key_of(app, "a"), "10.0.0.1:8080".parse().unwrap(), ProbeResult::Accepted);
    }
    let baselines = targets.take_unstored_baselines().unwrap();
    assert_eq!(targets.take_unstored_baselines(), None);
    let hashes = baselines.iter().map(|(key, address)| baseline_file::hash(&key.app, &key.id, *address));
    baseline_file::write(dir.path(), hashes).unwrap();

    register(&mut registry, "B", |instance| instance.port.number = 8081);
    let mut restarted = Targets::new("private".parse().unwrap(), baseline_file::read(dir.path()).unwrap());
    due(&mut restarted, &registry);
    let without: Vec<_> = restarted.due_for_baseline(10).into_iter().map(|(key, _)| key).collect();
    assert_eq!(without, [key_of("B", "a"), key_of("C", "a")]);
}
