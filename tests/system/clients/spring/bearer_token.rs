//! Spring Cloud's client authenticates with a JWT through the bean that the manual shows.

use std::fs;

use rs_registry_testkit::test_ca::TestCa;
use rs_registry_testkit::test_issuer::TestIssuer;
use serde_json::json;

use super::client_certificate::{CLIENT_NAME, start_node, tls_settings, wait_for_audit_record};
use crate::clients::application::ClientProcess;
use crate::clients::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, java};

#[test]
fn the_manual_shows_the_tested_bean() {
    let source = include_str!("src/main/java/test/client/RegistryToken.java");
    let manual = include_str!("../../../../docs/operate/jwt.md");
    assert!(manual.contains(source.trim_start_matches("package test.client;\n\n")));
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_sends_the_current_token() {
    for (line, transport) in [("boot-3", BOOT_3_DEFAULT_TRANSPORT), ("boot-4", BOOT_4_DEFAULT_TRANSPORT)] {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = temp_dir.path();
        let ca = TestCa::new();
        let mut cluster = start_node(dir, &ca, &TestCa::new());
        let issuer = TestIssuer::new("https://sso.example");
        let auth_file = dir.join("auth.toml");
        fs::write(&auth_file, fs::read_to_string(&auth_file).unwrap() + &issuer.auth_entry(dir)).unwrap();
        cluster.nodes[0].restart();
        let token_file = dir.join("token");
        let issue =
            |name: &str| fs::write(&token_file, issuer.token(json!({"email": name, "groups": "admins"})));
        issue(CLIENT_NAME).unwrap();

        let mut settings = tls_settings(dir, &ca, &ca);
        settings.retain(|setting| !setting.contains(".key-"));
        settings.push(format!("-Dregistry.token-file={}", token_file.display()));
        let mut command = java(line, transport, &settings.iter().map(String::as_str).collect::<Vec<_>>());
        command.args([
            "orders",
            "orders-1",
            "orders",
            &format!("https://{}/eureka/", cluster.addrs()[0]),
            "{}",
        ]);
        let _client = ClientProcess::start(&mut command, cluster.scratch("client.log"));
        wait_for_audit_record(&cluster.nodes[0], "renew");
        issue("rotated").unwrap();
        cluster.nodes[0].wait_for_log("\"who\":\"rotated\"");
    }
}
