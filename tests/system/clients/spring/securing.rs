//! Turns on TLS and authentication under a live Spring client, as `docs/operate/security.md` describes.

use std::net::SocketAddr;

use rs_registry_testkit::test_ca::{CertFiles, TestCa, tls_client_config};
use rs_registry_testkit::users::{basic, enable_auth, write_auth_file};
use rs_registry_testkit::{Cluster, Request};

use super::client_certificate::tls_settings;
use crate::clients::application::ClientProcess;
use crate::clients::drivers::{BOOT_4_DEFAULT_TRANSPORT, java};

const PASSWORD: &str = "0123456789abcdef0123";

fn start_client(cluster: &Cluster, ca: &TestCa, id: &str, urls: &[String]) -> ClientProcess {
    let dir = cluster.scratch(id);
    std::fs::create_dir(&dir).unwrap();
    let settings = tls_settings(&dir, ca, ca);
    let mut command =
        java("boot-4", BOOT_4_DEFAULT_TRANSPORT, &settings.iter().map(String::as_str).collect::<Vec<_>>());
    command.env("LEASE_SECS", "15").args(["orders", id, "orders", &urls.join(","), "{}"]);
    ClientProcess::start(&mut command, dir.join("client.log"))
}

fn secure(cluster: &mut Cluster, ca: &TestCa, index: usize) {
    let files = CertFiles::issue(ca, &cluster.scratch(""), &format!("node-{index}"));
    let auth_file = cluster.scratch("auth.toml");
    if !auth_file.exists() {
        write_auth_file(&auth_file, PASSWORD);
    }
    let node = &mut cluster.nodes[index];
    node.terminate();
    node.spec.extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
    node.spec.extra_flags.push("--audit=all".to_owned());
    enable_auth(&mut node.spec, &auth_file);
    node.spec.credentials = basic("admin", PASSWORD);
    node.spec.credentials.tls = Some(tls_client_config(ca));
    node.restart();
}

fn plain(addr: &SocketAddr) -> String {
    format!("http://{addr}/eureka/")
}

fn secured(addr: &SocketAddr) -> String {
    format!("https://writer:{PASSWORD}@{addr}/eureka/")
}

fn assert_renews_without_an_expiry(cluster: &Cluster) {
    let node = &cluster.nodes[0];
    node.wait_for_log("\"what\":\"renew\"");
    let request = Request::get("/api/changes?kind=expired").with(&node.spec.credentials);
    assert_eq!(request.expect(node.spec.http).value()["changes"], serde_json::json!([]));
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_cloud_2026_sends_a_password_with_a_colon() {
    let dir = tempfile::tempdir().unwrap();
    let auth_file = dir.path().join("auth.toml");
    let password = format!("{PASSWORD}:x");
    write_auth_file(&auth_file, &password);
    let cluster = Cluster::start_prepared(1, |specs| {
        enable_auth(&mut specs[0], &auth_file);
        specs[0].credentials = basic("admin", &password);
        specs[0].extra_flags.push("--audit=all".to_owned());
    });
    let url = format!("http://writer:{PASSWORD}%3Ax@{}/eureka/", cluster.addrs()[0]);
    let mut command = java("boot-4.2", BOOT_4_DEFAULT_TRANSPORT, &[]);
    command.env("LEASE_SECS", "15").args(["orders", "orders-1", "orders", &url, "{}"]);
    let _client = ClientProcess::start(&mut command, cluster.scratch("client.log"));
    assert_renews_without_an_expiry(&cluster);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn a_client_with_both_urls_outlasts_securing_a_single_node() {
    let ca = TestCa::new();
    let mut cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let _client = start_client(&cluster, &ca, "orders-1", &[secured(&addr), plain(&addr)]);
    secure(&mut cluster, &ca, 0);
    assert_renews_without_an_expiry(&cluster);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn clients_move_while_one_of_three_nodes_is_secured() {
    let ca = TestCa::new();
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let old = start_client(&cluster, &ca, "orders-1", &addrs.iter().map(plain).collect::<Vec<_>>());
    secure(&mut cluster, &ca, 0);
    let _new = start_client(&cluster, &ca, "orders-2", &addrs.iter().map(secured).collect::<Vec<_>>());
    old.stop();
    (1..3).for_each(|index| secure(&mut cluster, &ca, index));
    assert_renews_without_an_expiry(&cluster);
}
