//! Importing from broken or malicious servers.

use rs_registry_testkit::{Cluster, applications, run_err, run_ok};
use serde_json::json;

use super::fake::{FakeImportServer, instance, raw_response, registry, registry_handler};

#[test]
fn invalid_source_response_is_reported_in_one_line() {
    let source = FakeImportServer::start(|_| None);
    let valid = registry(&[instance("APP", "i", 90)]);
    let no_registry = "is not a Eureka registry";
    let cases: Vec<(Option<Vec<u8>>, &str)> = vec![
        (None, "before the response was complete"),
        (raw_response(200, "", "\0\x01garbage"), no_registry),
        (raw_response(200, "", "<html>Gateway</html>"), no_registry),
        (raw_response(200, "", "{}"), "missing applications field"),
        (raw_response(200, "", r#"{"applications":{"application":7}}"#), no_registry),
        (
            raw_response(200, "", r#"{"applications":{"apps__hashcode":"UP_9_","application":[]}}"#),
            "lists none",
        ),
        (raw_response(200, "", &valid[..valid.len() - 5]), no_registry),
        (raw_response(200, "content-length: 99999\r\n", &valid), "before the response was complete"),
        (raw_response(200, "", "[".repeat(1_000_000)), "nested more than"),
        (raw_response(200, "content-encoding: gzip\r\n", &valid), "sent an invalid gzip response"),
        (raw_response(401, "", ""), "returned 401; check the user"),
        (raw_response(403, "", ""), "returned 403; a standalone Netflix server"),
        (raw_response(404, "", ""), "use the service URL"),
        (raw_response(302, "location: /login\r\n", ""), "returned 302"),
        (raw_response(500, "", &valid), "returned 500"),
    ];
    for (bytes, expected) in cases {
        source.set_handler(move |_| bytes.clone());
        let output = run_err(&["import", "--from", &source.url(), "--to", "http://127.0.0.1:1"]);
        assert!(output.contains(expected), "expected {expected}, got {output}");
        assert_eq!(output.lines().count(), 1, "{output}");
    }
}

#[test]
fn oversized_response_is_aborted() {
    // Built in advance, so that it does not count toward the import's timeout.
    let body = r#"{"applications":{"x":""#.to_owned() + &"x".repeat(300 * 1024 * 1024);
    let mut response = raw_response(200, "", body);
    let source = FakeImportServer::start(move |_| response.take());
    let output = run_err(&["import", "--from", &source.url(), "--to", "http://127.0.0.1:1"]);
    assert!(output.contains("exceeds 268435456 bytes"), "{output}");
}

#[test]
fn invalid_instances_are_skipped_and_listed() {
    let target = Cluster::start(1);
    let mut instances = vec![instance("APP", "good", 90)];
    for (id, field, value) in [
        ("ports", "port", json!([1])),
        ("app", "app", json!(null)),
        ("host", "hostName", json!("")),
        ("address", "ipAddr", json!(null)),
        ("center", "dataCenterInfo", json!({"name": "Moon"})),
        ("dirty", "lastDirtyTimestamp", json!(i64::MAX)),
        ("long", "metadata", json!({"k": "x".repeat(70_000)})),
        ("nul", "instanceId", json!("a\u{0}b")),
        ("", "instanceId", json!("x".repeat(2_000))),
    ] {
        let mut broken = instance("APP", id, 90);
        broken[field] = value;
        instances.push(broken);
    }
    let source = FakeImportServer::with_instances(instances.clone());
    let to = format!("http://{}", target.addrs()[0]);
    let import = ["import", "--from", &source.url(), "--to", &to];
    let output = run_ok(&import);
    assert!(output.contains("1 instances of 1 applications\n9 skipped:\n"), "{output}");
    for line in [
        "  APP(address): Missing ip address",
        "  APP(center): ",
        "  APP(dirty): lastDirtyTimestamp 9223372036854775807 is outside the years 1 to 9999",
        "  APP(host): Missing hostname",
        "  APP(long): its document is 7",
        "  APP(ports): field \"port\" is not a port",
        "  APP(a?b): instance ID contains a NUL character",
    ] {
        assert!(output.contains(&format!("\n{line}")), "{line:?} not found in {output}");
    }
    assert_eq!(applications(target.addrs()[0])["APP"].len(), 1);

    for number in 0..50 {
        let mut broken = instance("APP", &format!("i-{number}"), 90);
        broken["ipAddr"] = json!("");
        instances.push(broken);
    }
    source.set_handler(registry_handler(instances));
    let output = run_ok(&import);
    assert!(output.contains("59 skipped:\n") && output.contains("\n  and 49 more\n"), "{output}");
}

#[test]
fn invalid_target_response_is_reported_in_one_line() {
    let source = FakeImportServer::with_instances(vec![instance("APP", "i", 90)]);
    let list = vec![r#"{"statusCode":200}"#; 300].join(",");
    let cases: Vec<(Option<Vec<u8>>, &str)> = vec![
        (raw_response(200, "", "{}"), "returned an invalid batch response"),
        (
            raw_response(200, "", format!(r#"{{"responseList":[{list}]}}"#)),
            "returned 300 results for 1 items",
        ),
        (raw_response(401, "", ""), "returned 401: no credentials; pass a token"),
        (raw_response(403, "", "ann needs the write role"), "returned 403: ann needs the write role"),
        (raw_response(404, "", ""), "check that it is an rs-registry node"),
        (raw_response(400, "", ""), "cannot parse the batch (400)"),
    ];
    for (bytes, expected) in cases {
        let target = FakeImportServer::start(move |request| {
            if request.line.starts_with("GET ") {
                raw_response(200, "", registry(&[]))
            } else {
                bytes.clone()
            }
        });
        let output = run_err(&["import", "--from", &source.url(), "--to", &target.url()]);
        assert!(output.contains("0 of 1 instances were written; it is safe to run it again"), "{output}");
        assert!(output.contains(expected), "expected {expected}, got {output}");
    }
    let target = FakeImportServer::start(|request| {
        if request.line.starts_with("GET ") {
            raw_response(200, "", registry(&[]))
        } else {
            raw_response(200, "", r#"{"responseList":[{"statusCode":500}]}"#)
        }
    });
    let output = run_err(&["import", "--from", &source.url(), "--to", &target.url()]);
    assert!(output.contains("1 instances could not be written; run it again"), "{output}");
}
