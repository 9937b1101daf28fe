//! Alerts about nodes.

use rs_registry_core::registry::Severity;
use rs_registry_support::metrics::{Warning, WarningKind};

use crate::alerting::Alert;
use crate::alerting::cluster::{ClusterHealthTracker, ClusterSnapshot, NodeSnapshot};

/// Three healthy nodes, seen from the leader, node 1.
fn healthy() -> ClusterSnapshot {
    let node = NodeSnapshot { leader: Some(1), version: Some("0.4.0".to_owned()), ..NodeSnapshot::default() };
    let nodes = [1, 2, 3].map(|id| (id, node.clone())).into();
    ClusterSnapshot { node_id: 1, voters: [1, 2, 3].into(), nodes, ..ClusterSnapshot::default() }
}

fn node(cluster: &mut ClusterSnapshot, id: u64) -> &mut NodeSnapshot {
    cluster.nodes.get_mut(&id).unwrap()
}

fn warn(cluster: &mut ClusterSnapshot, kind: WarningKind, subject: &str, text: &str) {
    node(cluster, 2).warnings.push(Warning { kind, subject: subject.to_owned(), text: text.to_owned() });
}

fn alerts_after(duration_ms: i64, change: impl FnOnce(&mut ClusterSnapshot)) -> Vec<Alert> {
    let (mut cluster, mut watch) = (healthy(), ClusterHealthTracker::default());
    change(&mut cluster);
    watch.observe(&cluster, 0);
    watch.observe(&cluster, duration_ms)
}

#[test]
fn each_condition_has_its_own_summary() {
    type Case = (fn(&mut ClusterSnapshot), Severity, &'static str);
    let cases: [Case; 10] = [
        (|it| node(it, 3).is_unreachable = true, Severity::Warning, "Node 3 is unreachable"),
        (
            |it| node(it, 3).not_ready = Some("catching up".to_owned()),
            Severity::Warning,
            "Node 3 is not ready",
        ),
        (
            |it| it.nodes.values_mut().for_each(|node| node.leader = None),
            Severity::Critical,
            "Quorum lost: registry is read-only",
        ),
        (
            |it| {
                *node(it, 1) =
                    NodeSnapshot { not_ready: Some("disk full".to_owned()), ..NodeSnapshot::default() }
            },
            Severity::Critical,
            "Node 1 is not ready",
        ),
        (|it| it.diverged = [(2, 77)].into(), Severity::Critical, "Node 2 has diverged"),
        (|it| node(it, 2).version = Some("0.3.0".to_owned()), Severity::Info, "Cluster runs mixed versions"),
        (
            |it| warn(it, WarningKind::Disk, "state", "full"),
            Severity::Critical,
            "Node 2 cannot write to its disk",
        ),
        (
            |it| warn(it, WarningKind::Certificate, "peers", "23 h"),
            Severity::Critical,
            "Node 2 has an expiring certificate",
        ),
        (
            |it| warn(it, WarningKind::Webhook, "http://a", "404"),
            Severity::Warning,
            "Node 2 cannot deliver to a webhook",
        ),
        (|it| warn(it, WarningKind::DeniedWrites, "", "1 write"), Severity::Info, "Node 2 denied writes"),
    ];
    assert_eq!(alerts_after(20_000, |_| {}), []);
    for (change, severity, summary) in cases {
        let alerts = alerts_after(20_000, change);
        let found: Vec<_> =
            alerts.iter().map(|it| (it.severity, it.summary.as_str(), it.observed_since_ms)).collect();
        assert_eq!(found, [(severity, summary, 0)]);
    }
}

#[test]
fn alert_key_is_independent_of_the_message() {
    let key = |subject: &str, text: &str| {
        alerts_after(0, |it| warn(it, WarningKind::Certificate, subject, text)).remove(0).key
    };
    assert_eq!(key("peers", "expires in 2 days"), key("peers", "has expired"));
    assert_ne!(key("peers", "has expired"), key("clients", "has expired"));
}

#[test]
fn legacy_keys_are_those_of_version_0_3() {
    for (kind, key) in [
        (WarningKind::Webhook, "node_warning Node 2 the webhook pager does not accept events"),
        (WarningKind::DeniedWrites, "node_warning Node 2  writes were refused in the last  minutes"),
    ] {
        let alert = alerts_after(0, |it| warn(it, kind, "pager", "new wording")).remove(0);
        assert_eq!(alert.legacy_key.unwrap(), key);
    }
}

#[test]
fn brief_pause_or_restart_raises_no_warning() {
    assert_eq!(alerts_after(1000, |it| node(it, 3).is_unreachable = true), []);
    assert_eq!(
        alerts_after(5000, |it| node(it, 3).not_ready = Some("catching up".to_owned()))[0].severity,
        Severity::Info
    );
}

#[test]
fn one_leader_change_per_voter_is_not_flapping() {
    let mut cluster = ClusterSnapshot { voters: (1..=5).collect(), ..healthy() };
    let mut tracker = ClusterHealthTracker::default();
    for (changes, leader) in [1, 2, 3, 4, 5, 1, 2].into_iter().enumerate() {
        node(&mut cluster, 1).leader = Some(leader);
        assert_eq!(tracker.observe(&cluster, 0).len(), usize::from(changes > 5));
    }
}

#[test]
fn next_step_uses_cluster_status_advice() {
    let alerts = alerts_after(2000, |it| {
        node(it, 3).is_unreachable = true;
        it.advice = vec!["Start node 3.".to_owned()];
    });
    assert!(alerts[0].next_step.starts_with("Start node 3. To list"), "{}", alerts[0].next_step);
    assert!(alerts[0].description.ends_with("Fault tolerance: 0."), "{}", alerts[0].description);
}

#[test]
fn brief_disconnects_are_ignored_and_leader_flapping_raises_an_alert() {
    let (mut cluster, mut watch) = (healthy(), ClusterHealthTracker::default());
    for (now_ms, is_unreachable, reported) in
        [(0, false, 0), (1000, true, 0), (3000, true, 1), (5000, false, 0)]
    {
        node(&mut cluster, 3).is_unreachable = is_unreachable;
        assert_eq!((watch.observe(&cluster, now_ms).len(), watch.unreachable.len()), (reported, reported));
    }
    for (leader, is_flapping) in [(2, false), (1, false), (3, false), (1, true)] {
        node(&mut cluster, 1).leader = Some(leader);
        assert_eq!(watch.observe(&cluster, 6000).len(), usize::from(is_flapping));
    }
}
