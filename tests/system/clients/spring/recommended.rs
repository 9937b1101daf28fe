//! The recommended properties take effect with each release and transport.

use std::fs;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, repository_root, until_within};
use serde_json::json;

use super::super::application::ClientProcess;
use super::super::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, java};
use super::REST_CLIENT;

/// Less than one default interval, and far less than the default socket timeout.
const MAX_FAILOVER: Duration = Duration::from_secs(25);

pub(super) fn recommended_properties() -> Vec<String> {
    let file = repository_root().join("deploy/helm/rs-registry/spring.properties");
    let properties = fs::read_to_string(file).expect("read the properties");
    properties
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(|line| format!("-D{line}"))
        .collect()
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn recommended_clients_leave_a_frozen_node_within_seconds() {
    let mut cluster = Cluster::start(3);
    let frozen = cluster.follower();
    let addrs = cluster.addrs();
    let healthy = addrs[(frozen + 1) % 3];
    let url = |offset: usize| format!("http://{}/eureka/", addrs[(frozen + offset) % 3]);
    // A client shuffles its URLs, but starts with those of its own zone.
    let mut settings = recommended_properties();
    settings.push("-Deureka.client.availability-zones.us-east-1=own,defaultZone".to_owned());
    settings.push(format!("-Deureka.client.service-url.own={}", url(0)));
    settings.push("-Dtest.default-intervals=true".to_owned());
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let releases =
        [("boot-3", BOOT_3_DEFAULT_TRANSPORT), ("boot-3", REST_CLIENT), ("boot-4", BOOT_4_DEFAULT_TRANSPORT)];
    let mut clients = releases.map(|(line, transport)| {
        let id = format!("{line}-{}", transport.name);
        let mut command = java(line, transport, &settings);
        command.args(["orders", &id, "orders", &format!("{},{}", url(1), url(2)), "{}"]);
        (ClientProcess::start(&mut command, cluster.scratch(&format!("{id}.log"))), id)
    });
    let lease = |id: &str| {
        Request::get(&format!("/api/instances/ORDERS/{id}")).expect(healthy).value()["lease"].take()
    };
    let frozen_id = json!(frozen + 1);
    for (_, id) in &clients {
        until_within(MAX_FAILOVER, "the client renews at its own node", || {
            let lease = lease(id);
            if lease["heartbeat"]["node_id"] == frozen_id { Ok(()) } else { Err(lease.to_string()) }
        });
        assert_eq!(lease(id)["renewal_interval_ms"], 5000);
    }

    cluster.nodes[frozen].pause();
    let stock = Document::new("STOCK", "stock-1").set("vipAddress", json!("stock")).lease_secs(3600);
    stock.register().expect_eventually(healthy, 204);
    until_within(MAX_FAILOVER, "every client renews and fetches at another node", || {
        for (client, id) in &mut clients {
            let seen: Vec<String> = client.query("see", &["STOCK"])?;
            let lease = lease(id);
            let node_id = &lease["heartbeat"]["node_id"];
            if seen.is_empty() || node_id.is_null() || *node_id == frozen_id {
                return Err(format!("{id} sees {seen:?}, and has {lease}"));
            }
        }
        Ok(())
    });
}
