//! Spring Cloud's client authenticates with only the certificate in `eureka.client.tls.*`.

use std::fs;
use std::path::Path;
use std::process::Command;

use rs_registry_testkit::test_ca::{CertFiles, TestCa, tls_client_config};
use rs_registry_testkit::{Cluster, Credentials, Document, Node, Request, until, users};
use serde_json::Value;

use super::REST_CLIENT;
use crate::clients::application::ClientProcess;
use crate::clients::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, Transport, java};

pub(super) const CLIENT_NAME: &str = "orders.shop.internal";
const MANUAL: &str = include_str!("../../../../docs/operate/identity.md");
/// A registration also needs permission for its secure VIP.
const CERTIFICATE_RULE: &str = r#"
[[certificate]]
match = "*.shop.internal"
role = "write"
applications = ["ORDERS", "ORDERS-SECURE"]
"#;

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_boot_3_authenticates_with_a_certificate() {
    assert_authenticates("boot-3", BOOT_3_DEFAULT_TRANSPORT);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_boot_3_with_rest_client_authenticates_with_a_certificate() {
    assert_authenticates("boot-3", REST_CLIENT);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_boot_4_authenticates_with_a_certificate() {
    assert_authenticates("boot-4", BOOT_4_DEFAULT_TRANSPORT);
}

fn assert_authenticates(line: &str, transport: Transport) {
    let temp_dir = tempfile::tempdir().expect("create temp dir");
    let (dir, server_ca, client_ca) = (temp_dir.path(), TestCa::new(), TestCa::new());
    let cluster = start_node(dir, &server_ca, &client_ca);
    let (node, addr) = (&cluster.nodes[0], cluster.addrs()[0]);
    let anonymous = Credentials { authorization: None, tls: Some(tls_client_config(&server_ca)) };
    assert_eq!(Request::get("/eureka/apps").with(&anonymous).expect(addr).status, 401);

    let settings = tls_settings(dir, &server_ca, &client_ca);
    let mut command = java(line, transport, &settings.iter().map(String::as_str).collect::<Vec<_>>());
    command.args(["orders", "orders-1", "orders", &format!("https://{addr}/eureka/"), "{}"]);
    let mut client = ClientProcess::start(&mut command, cluster.scratch("client.log"));
    wait_for_audit_record(node, "register");
    wait_for_audit_record(node, "renew");

    let billing = Document::new("BILLING", "billing-1").set("vipAddress", "billing".into()).lease_secs(600);
    assert_eq!(billing.register().with(&node.spec.credentials).expect(addr).status, 204);
    until("the client fetches another application", || {
        let ids: Vec<String> = client.query("see", &["billing"])?;
        (ids == ["billing-1"]).then_some(()).ok_or_else(|| format!("{ids:?}"))
    });

    client.stop();
    wait_for_audit_record(node, "cancel");
}

pub(super) fn start_node(dir: &Path, server_ca: &TestCa, client_ca: &TestCa) -> Cluster {
    let (auth_file, ca_file) = (dir.join("auth.toml"), dir.join("client-ca.pem"));
    users::write_auth_file(&auth_file, users::PASSWORD);
    let accounts = fs::read_to_string(&auth_file).expect("read auth file");
    fs::write(&auth_file, accounts + CERTIFICATE_RULE).expect("write auth file");
    fs::write(&ca_file, client_ca.pem()).expect("write CA certificate");
    Cluster::start_prepared(1, |specs| {
        let spec = &mut specs[0];
        spec.extra_flags =
            CertFiles::issue(server_ca, dir, "node").flags("--tls-cert-file", "--tls-key-file");
        spec.extra_flags.push(format!("--tls-client-ca-file={}", ca_file.display()));
        spec.extra_flags.push("--audit=all".to_owned());
        spec.credentials.tls = Some(tls_client_config(server_ca));
        users::enable_auth(spec, &auth_file);
    })
}

/// Writes the client's key store and trust store, and returns the system properties that select them.
pub(super) fn tls_settings(dir: &Path, server_ca: &TestCa, client_ca: &TestCa) -> Vec<String> {
    let issued = client_ca.issue(CLIENT_NAME);
    for (name, contents) in
        [("orders.pem", issued.cert), ("orders.key", issued.key), ("ca.pem", server_ca.pem())]
    {
        fs::write(dir.join(name), contents).expect("write certificate or key");
    }
    let (_, recipe) = MANUAL.split_once("## Spring with a client certificate").expect("the recipe");
    let block =
        |fence: &str| recipe.split("```").find_map(|block| block.strip_prefix(fence)).expect("a code block");
    let mut shell = Command::new("sh");
    let output =
        shell.args(["-ec", block("sh\n")]).env_remove("JAVA_HOME").current_dir(dir).output().expect("run sh");
    assert!(output.status.success(), "{output:?}");
    let properties = block("properties\n").replace("/etc/orders", &dir.display().to_string());
    properties.lines().map(|property| format!("-D{property}")).collect()
}

pub(super) fn wait_for_audit_record(node: &Node, action: &str) {
    let record = until(&format!("the audit log records {action}"), || {
        let log = node.log();
        let mut records = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let record = records.find(|record| {
            record["what"] == action && record["instance"] == "orders-1" && record["outcome"] == "done"
        });
        record.ok_or_else(|| "not logged yet".to_owned())
    });
    assert_eq!(record["who"], CLIENT_NAME, "{record}");
}
