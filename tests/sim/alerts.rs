//! When alerts start, change and end. An alert is announced once the log has it: webhooks only deliver those records.

use rs_registry_testkit::{Document, Request};
use serde_json::{Value, json};

use super::network::NodeId;
use super::probe_model::PortState::Accepting;
use super::scripted_cluster::{LEASE_SECS, ScriptedCluster};

const ORDERS_KEY: &str = "application ORDERS";
const OUTAGE: &str = "ORDERS has no healthy";

fn report(cluster: &mut ScriptedCluster, app: &str, zone: u8, host: u8, status: &str) {
    let document = Document::new(app, &format!("i-{zone}-{host}"))
        .lease_secs(3600)
        .set("ipAddr", json!(format!("10.0.{zone}.{host}")))
        .set("status", json!(status))
        .set("metadata", json!({"zone": format!("zone-{zone}")}));
    cluster.expect(1, &document.register(), 204);
    // After a failure, only a heartbeat makes it healthy.
    cluster.expect(1, &document.renew(), 200);
}

/// The summaries of the announced alerts that no silence covers.
fn announced(cluster: &mut ScriptedCluster) -> Vec<String> {
    cluster.with_registry(|registry| {
        let records = registry.stored_health().alerts.values();
        let firing = records.filter_map(|record| Some((record, record.notification.as_ref()?)));
        let unsilenced = firing.filter(|(record, notification)| {
            let mut limits = record.silences.iter().map(|silence| silence.max_severity);
            !limits.any(|limit| limit.is_none_or(|limit| notification.severity <= limit))
        });
        unsilenced.map(|(_, notification)| notification.summary.clone()).collect()
    })
}

#[track_caller]
fn until_announced(cluster: &mut ScriptedCluster, text: &str) {
    cluster.until(|cluster| match announced(cluster) {
        summaries if summaries.iter().any(|summary| summary.contains(text)) => Ok(()),
        summaries => Err(format!("no {text:?} in {summaries:?}")),
    });
}

fn orders_alert(cluster: &mut ScriptedCluster, node: NodeId) -> Value {
    let list = cluster.get_at(node, "/api/alerts");
    let mut alerts = list["alerts"].as_array().expect("alerts").iter();
    alerts.find(|alert| alert["key"] == ORDERS_KEY).cloned().unwrap_or_default()
}

fn has_critical_series(cluster: &mut ScriptedCluster, node: NodeId) -> bool {
    let metrics = cluster.expect(node, &Request::get("/metrics"), 200);
    metrics.text().contains(r#"severity="critical",application="ORDERS""#)
}

#[test]
fn recovery_and_a_second_outage_are_announced_during_a_zone_outage() {
    let mut cluster = ScriptedCluster::start(1, &[]);
    for (zone, status) in [(1, "UP"), (2, "UP"), (3, "UP"), (2, "DOWN")] {
        for host in 1..=3 {
            report(&mut cluster, "BILLING", zone, host, status);
        }
        report(&mut cluster, "ORDERS", zone, 100, status);
    }
    until_announced(&mut cluster, "Zone zone-2");
    for status in ["DOWN", "UP", "DOWN"] {
        report(&mut cluster, "ORDERS", 1, 100, status);
        report(&mut cluster, "ORDERS", 3, 100, status);
        cluster.until(|cluster| {
            let summaries = announced(cluster);
            let has_outage = summaries.iter().any(|summary| summary.contains(OUTAGE));
            if has_outage == (status == "DOWN") { Ok(()) } else { Err(format!("{status}: {summaries:?}")) }
        });
    }
}

#[test]
fn silenced_warning_does_not_hide_an_outage() {
    let mut cluster = ScriptedCluster::start(1, &[]);
    for (host, status) in [(1, "UP"), (2, "UP"), (3, "UP"), (4, "DOWN")] {
        report(&mut cluster, "ORDERS", 1, host, status);
    }
    until_announced(&mut cluster, "ORDERS has 3 of 4");
    let silence = json!({"key": ORDERS_KEY, "duration": "7d", "reason": "new disk"});
    cluster.expect(1, &Request::post("/api/alerts/silence").json(silence.to_string()), 204);
    assert_eq!(orders_alert(&mut cluster, 1)["silence"]["max_severity"], "warning");
    assert_eq!(announced(&mut cluster), [""; 0]);

    for host in 1..=3 {
        report(&mut cluster, "ORDERS", 1, host, "STARTING");
    }
    until_announced(&mut cluster, OUTAGE);
    assert!(has_critical_series(&mut cluster, 1));
}

#[test]
fn outage_stays_critical_through_a_leader_change() {
    let mut cluster = ScriptedCluster::start(3, &[]);
    cluster.deploy("ORDERS", 6, 1);
    // The leases lapse together, so self-preservation keeps the instances listed as UP.
    cluster.silence("ORDERS", 0..6, Accepting);
    until_announced(&mut cluster, OUTAGE);
    cluster.run_secs(1);
    cluster.node(1).transfer_leadership();
    // Longer than the restarted leases.
    let end_ms = cluster.now_ms() + (LEASE_SECS + 2) * 1000;
    while cluster.now_ms() < end_ms {
        for node in 1..=3 {
            assert_eq!(orders_alert(&mut cluster, node)["severity"], "critical", "node {node}");
            assert!(has_critical_series(&mut cluster, node), "node {node}");
        }
        assert!(announced(&mut cluster).iter().any(|summary| summary.contains(OUTAGE)));
        cluster.run_ms(200);
    }
    assert_ne!(cluster.leader(), 1);
}
