//! What commands and logs print: hints for common user errors (other tools' subcommands, misspelled instances,
//! URLs without `/eureka`), and sanitized registration data.

use std::io;
use std::process::{Command, Stdio};

use rs_registry_testkit::{Cluster, Document, Request, SERVER, run, run_err, run_ok};
use serde_json::{Value, json};

#[test]
fn wrong_client_url_is_logged_once_with_correction() {
    let cluster = Cluster::start(1);
    let (node, addr) = (&cluster.nodes[0], cluster.nodes[0].spec.http);
    let correct_url = format!("http://{addr}/eureka/");
    assert_eq!(Document::new("DEMO", "demo-1").register().expect(addr).status, 204);
    assert!(!node.log().contains(&correct_url), "{}", node.log());
    for (path, status) in
        [("/apps/DEMO", 404), ("/eureka/eureka/apps/DEMO", 404), ("/eureka/apps/apps/DEMO", 405)]
    {
        let register = Request::post(path).header("Content-Type", "application/json").body("{}");
        assert_eq!(register.expect(addr).status, status, "{path}");
    }
    node.wait_for_log(&correct_url);
    assert_eq!(node.log().matches(&correct_url).count(), 1, "expected one line per client address");
}

#[test]
fn misspelled_names_get_suggestions() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let urls = format!("http://{addr}");
    assert_eq!(Document::new("DEMO", "demo-1").register().expect(addr).status, 204);
    for args in [&["drain", "DEMO", "demo1"][..], &["get", "DEMO", "demo1"], &["delete", "DEMO", "demo1"]] {
        let error = run_err(&[args, &["--urls", &urls]].concat());
        let expected = "instance demo1 not found in DEMO; did you mean demo-1?";
        assert!(error.contains(expected), "{args:?}: {error}");
    }
    for args in [&["drain", "DEMOO", "demo-1"][..], &["get", "DEMOO"], &["delete", "DEMOO", "demo-1"]] {
        let error = run_err(&[args, &["--urls", &urls]].concat());
        let expected = "application DEMOO not found; did you mean DEMO?";
        assert!(error.contains(expected), "{args:?}: {error}");
    }
    // Removal is idempotent, so it is safe to retry after a lost response.
    let removed = run_ok(&["cluster", "remove", "9", "--urls", &urls]);
    assert!(removed.contains("node 9 is not a member; current members: 1"), "{removed}");
}

#[test]
fn subcommands_from_other_tools_suggest_the_equivalent() {
    let output = run(&["status"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2));
    assert!(stderr.contains("'rs-registry cluster status'"), "{stderr}");
}

/// Simulates `rs-registry … | head -1`.
#[test]
fn broken_pipe_is_not_an_error() {
    let settings =
        ["--node-id=1", "--data-dir=data", "--http-addr=127.0.0.1:8761", "--peer-addr=127.0.0.1:9761"];
    for (cluster, code) in
        [("--initial-cluster=1=127.0.0.1:9761", 0), ("--initial-cluster=2=127.0.0.1:9761", 1)]
    {
        let (reader, writer) = io::pipe().expect("create pipe");
        drop(reader);
        let mut command = Command::new(&*SERVER);
        command.args(["config", "check", "--settings-only"]).args(settings).arg(cluster);
        let output = command.stdout(Stdio::from(writer)).output().expect("run command");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{stderr}");
        assert!(!stderr.contains("pipe") && stderr.is_empty() == (code == 0), "{stderr}");
    }
}

#[test]
fn slash_in_id_is_not_reported_as_wrong_url() {
    let cluster = Cluster::start(1);
    let (node, addr) = (&cluster.nodes[0], cluster.nodes[0].spec.http);
    assert_eq!(Document::new("DEMO", "host/demo").register().expect(addr).status, 204);
    assert_eq!(Request::put("/eureka/apps/DEMO/host/demo").expect(addr).status, 404);
    let log = node.log();
    assert!(log.contains("contains a slash") && !log.contains("wrong path"), "{log}");
}

const UNPRINTABLE: &str = "\u{1b}\u{7f}\u{9b}\u{202e}\u{2066}";

fn assert_printable(source: &str, text: &str) {
    assert!(text.contains("marker"), "{source} does not print the instance: {text:?}");
    assert!(!text.contains(|character| UNPRINTABLE.contains(character)), "{source}: {text:?}");
}

/// Neither commands nor logs print control or bidirectional characters from registrations.
#[test]
fn commands_and_logs_neutralize_unprintable_characters() {
    for log_format in ["json", "human"] {
        let cluster = Cluster::start_with(1, &["--log-format", log_format]);
        let addr = cluster.addrs()[0];
        let urls = format!("http://{addr}");
        let id = format!("marker-of-the-instance{UNPRINTABLE}");
        let metadata = json!({"zone": id, "team": "a"});
        let document = Document::new("DEMO", &id).set("hostName", json!(id)).set("metadata", metadata);
        assert_eq!(document.register().expect(addr).status, 204);

        let listing = run_ok(&["get", "DEMO", "--json", "--urls", &urls]);
        let listing: Value = serde_json::from_str(&listing).expect("JSON");
        assert_eq!(listing["application"]["instance"][0]["instanceId"], id, "JSON is lossless");

        let misspelled = id.replace("marker", "marke");
        for command in [
            &["get"][..],
            &["get", "--json"],
            &["get", "DEMO", &misspelled],
            &["drain", "--match", "team=a", "--force", "--settle", "0s"],
            &["put-status", "DEMO", &id, "down"],
            &["get", "overrides"],
            &["get", "changes"],
            &["delete", "DEMO", &id],
        ] {
            let output = run(&[command, &["--urls", &urls]].concat());
            let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
            assert_printable(&format!("{command:?}"), &text);
        }
        assert_printable(log_format, &cluster.nodes[0].log());
    }
}
