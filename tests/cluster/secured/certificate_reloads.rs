//! Reloads of certificates that are valid by themselves, but that peers or clients would reject.

use std::fs;
use std::time::{Duration, SystemTime};

use rs_registry_testkit::test_ca::{CaMarking, HOST, IssuedCert, TestCa, tls_client_config};
use rs_registry_testkit::{Cluster, Document, MetricSamples, Node, until};

use super::misconfiguration::{add_file, add_peer_tls, files_dir, until_alerts};

const CUT_OFF: &str = "would cut this node off";
const RELOADED: &str = "reloaded peer certificates";
const PROBED: &str = "probed peers with the new certificates";
const LOG_PROBES: &str = "--log-filter=warn,rs_registry=info,rs_registry::node::peer_tls_reload=debug";

fn start_cluster(size: u64, ca: &TestCa) -> Cluster {
    Cluster::start_prepared(size, |specs| {
        for spec in specs {
            add_peer_tls(spec, ca, &ca.issue(HOST));
            spec.extra_flags.push(LOG_PROBES.to_owned());
        }
    })
}

fn write_pair(node: &Node, prefix: &str, issued: &IssuedCert) {
    fs::write(files_dir(&node.spec).join(format!("{prefix}-cert-file")), &issued.cert).unwrap();
    fs::write(files_dir(&node.spec).join(format!("{prefix}-key-file")), &issued.key).unwrap();
}

fn write_peer_cas(node: &Node, cas: &[&TestCa]) {
    let pem: String = cas.iter().map(|ca| ca.pem()).collect();
    fs::write(files_dir(&node.spec).join("peer-tls-ca-file"), pem).unwrap();
}

fn switch_peer_ca(node: &Node, ca: &TestCa) {
    write_peer_cas(node, &[ca]);
    write_pair(node, "peer-tls", &ca.issue(HOST));
}

fn wait_for_reloads(node: &Node, count: usize) {
    until(&format!("node {} has reloaded {count} times", node.spec.id), || {
        let log = node.log();
        if log.matches(RELOADED).count() >= count { Ok(()) } else { Err(log) }
    });
}

fn wait_for_alert(observer: &Node, text: &str) {
    until_alerts(&observer.spec, "invalid_file", text, |alerts| alerts.contains(text));
}

fn wait_for_no_alert(observer: &Node) {
    until_alerts(&observer.spec, "invalid_file", "the alert ends", |alerts| alerts == "[]");
}

fn assert_writable(node: &Node) {
    Document::new("ORDERS", "o-1").register().expect_eventually(node.spec.http, 204);
}

fn ca_expiry(node: &Node) -> f64 {
    MetricSamples::scrape(node.spec.http)
        .value("rs_registry_certificate_end_time_seconds{purpose=\"peers_authority\"}")
}

#[test]
fn new_ca_on_one_node_keeps_the_working_version() {
    let ca = TestCa::new();
    let mut cluster = start_cluster(3, &ca);
    let expiry = ca_expiry(&cluster.nodes[0]);
    let new_ca = TestCa::expiring_at(SystemTime::now() + Duration::from_secs(100 * 24 * 3600));
    switch_peer_ca(&cluster.nodes[0], &new_ca);
    wait_for_alert(&cluster.nodes[1], CUT_OFF);
    assert_eq!(ca_expiry(&cluster.nodes[0]), expiry);

    // The only quorum now needs new connections with the first node.
    cluster.nodes[2].kill();
    cluster.nodes[1].restart();
    assert_writable(&cluster.nodes[0]);

    // A renewal does not need every peer.
    switch_peer_ca(&cluster.nodes[0], &ca);
    wait_for_reloads(&cluster.nodes[0], 1);
    wait_for_no_alert(&cluster.nodes[0]);
}

#[test]
#[ignore = "waits for three retries"]
fn rotation_steps_wait_for_the_other_nodes() {
    let old_ca = TestCa::new();
    let new_ca = TestCa::new();
    let mut cluster = start_cluster(2, &old_ca);
    let [early, late] = &mut cluster.nodes[..] else { unreachable!() };
    write_peer_cas(early, &[&old_ca, &new_ca]);
    wait_for_reloads(early, 1);
    write_pair(early, "peer-tls", &new_ca.issue(HOST));
    wait_for_alert(early, "it rejects the new certificate");

    // A retry while the peer is down must not forget that.
    late.kill();
    let probes = early.log().matches(PROBED).count();
    let retried = until("the files are probed again", || {
        let log = early.log();
        log.lines().filter(|line| line.contains(PROBED)).nth(probes).map(str::to_owned).ok_or(log)
    });
    assert!(retried.contains("Lost(RejectsCertificate)"), "{retried}");
    assert_eq!(early.log().matches(RELOADED).count(), 1);
    write_peer_cas(late, &[&old_ca, &new_ca]);
    late.start();
    wait_for_reloads(early, 2);

    write_peer_cas(early, &[&new_ca]);
    wait_for_alert(early, "it fails verification with the new CA file");
    write_pair(late, "peer-tls", &new_ca.issue(HOST));
    wait_for_reloads(early, 3);
    wait_for_no_alert(early);
    late.restart();
    assert_writable(late);
}

#[test]
fn new_ca_is_rejected_while_the_peers_are_unreachable() {
    let mut cluster = start_cluster(2, &TestCa::new());
    cluster.nodes[1].kill();
    switch_peer_ca(&cluster.nodes[0], &TestCa::new());
    cluster.nodes[0].wait_for_log("the new and the working files do not trust each other");
    cluster.nodes[1].start();
    assert_writable(&cluster.nodes[0]);
}

#[test]
fn node_without_working_peers_can_change_its_ca() {
    let ca = TestCa::new();
    let single = start_cluster(1, &ca);
    let expiry = ca_expiry(&single.nodes[0]);
    switch_peer_ca(&single.nodes[0], &TestCa::expiring_at(SystemTime::now() + Duration::from_secs(3600)));
    wait_for_reloads(&single.nodes[0], 1);
    assert!(ca_expiry(&single.nodes[0]) < expiry);

    let mut cluster = start_cluster(2, &ca);
    let node = &mut cluster.nodes[0];
    node.kill();
    switch_peer_ca(node, &TestCa::new());
    node.start();
    until("the node has loaded the wrong CA", || node.view());
    switch_peer_ca(node, &ca);
    assert_writable(node);
}

#[test]
#[ignore = "waits for a retry"]
fn shared_certificate_replaced_everywhere_applies_with_the_first_restart() {
    let [old, new] = [CaMarking::False; 2].map(|marking| TestCa::self_signed(HOST, marking));
    let mut cluster = Cluster::start_prepared(3, |specs| {
        specs.iter_mut().for_each(|spec| add_peer_tls(spec, &old, &old.own_cert()));
    });
    for node in &cluster.nodes {
        write_peer_cas(node, &[&new]);
        write_pair(node, "peer-tls", &new.own_cert());
    }
    cluster.nodes.iter().for_each(|node| node.wait_for_log(CUT_OFF));
    cluster.nodes[0].restart();
    cluster.nodes[1..].iter().for_each(|node| wait_for_reloads(node, 1));
    cluster.nodes.iter().for_each(assert_writable);
}

#[test]
#[ignore = "waits for six reloads"]
fn client_port_certificate_that_clients_may_reject_alerts() {
    let root = TestCa::new();
    let intermediate = root.intermediate();
    let first = issue_chain(&intermediate, HOST);
    let cluster = Cluster::start_prepared(2, |specs| {
        add_file(&mut specs[0], "tls-cert-file", &first.cert);
        add_file(&mut specs[0], "tls-key-file", &first.key);
        specs[0].credentials.tls = Some(tls_client_config(&root));
    });
    let [node, observer] = &cluster.nodes[..] else { unreachable!() };
    for (replacement, cause) in [
        (intermediate.issue(HOST), "lacks the intermediate"),
        (issue_chain(&intermediate, "other.example"), "no longer covers"),
        (TestCa::new().issue(HOST), "leads to another issuer"),
    ] {
        write_pair(node, "tls", &replacement);
        wait_for_alert(observer, cause);
        node.wait_for_log(cause);
        write_pair(node, "tls", &issue_chain(&intermediate, HOST));
        wait_for_no_alert(observer);
    }
}

fn issue_chain(intermediate: &TestCa, host: &str) -> IssuedCert {
    let mut issued = intermediate.issue(host);
    issued.cert += &intermediate.pem();
    issued
}
