//! Importing from broken or malicious servers.

use rs_registry_testkit::{Cluster, applications, run_err, run_ok};
use serde_json::json;

use super::fake::{Fake, answer, instance, lists, registry};

#[test]
fn an_answer_that_is_not_a_registry_is_reported_in_one_line() {
    let source = Fake::start(|_| None);
    let whole = registry(&[instance("APP", "i", 90)]);
    let no_registry = "is not a Eureka registry";
    let cases: Vec<(Option<Vec<u8>>, &str)> = vec![
        (None, "before the response was complete"),
        (answer(200, "", "\0\x01garbage"), no_registry),
        (answer(200, "", "<html>Gateway</html>"), no_registry),
        (answer(200, "", "{}"), "missing applications field"),
        (answer(200, "", r#"{"applications":{"application":7}}"#), no_registry),
        (answer(200, "", r#"{"applications":{"apps__hashcode":"UP_9_","application":[]}}"#), "lists none"),
        (answer(200, "", &whole[..whole.len() - 5]), no_registry),
        (answer(200, "content-length: 99999\r\n", &whole), "before the response was complete"),
        (answer(200, "", "[".repeat(1_000_000)), "nested more than"),
        (answer(200, "content-encoding: gzip\r\n", &whole), "sent an invalid gzip response"),
        (answer(401, "", ""), "returned 401; check the user"),
        (answer(403, "", ""), "returned 403; a standalone Netflix server"),
        (answer(404, "", ""), "use the service URL"),
        (answer(302, "location: /login\r\n", ""), "returned 302"),
        (answer(500, "", &whole), "returned 500"),
    ];
    for (bytes, expected) in cases {
        source.answer(move |_| bytes.clone());
        let output = run_err(&["import", "--from", &source.url(), "--to", "http://127.0.0.1:1"]);
        assert!(output.contains(expected), "expected {expected}, got {output}");
        assert_eq!(output.lines().count(), 1, "{output}");
    }
}

#[test]
fn an_endless_answer_is_aborted() {
    let source = Fake::start(|_| {
        let mut body = br#"{"applications":{"x":""#.to_vec();
        body.resize(300 * 1024 * 1024, b'x');
        answer(200, "", body)
    });
    let output = run_err(&["import", "--from", &source.url(), "--to", "http://127.0.0.1:1"]);
    assert!(output.contains("exceeds 268435456 bytes"), "{output}");
}

#[test]
fn invalid_instances_are_skipped_and_listed() {
    let here = Cluster::start(1);
    let mut instances = vec![instance("APP", "good", 90)];
    for (id, member, value) in [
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
        broken[member] = value;
        instances.push(broken);
    }
    let source = Fake::listing(instances.clone());
    let to = format!("http://{}", here.addrs()[0]);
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
        "  APP(a?b): instance id contains a NUL character",
    ] {
        assert!(output.contains(&format!("\n{line}")), "{line:?} not found in {output}");
    }
    assert_eq!(applications(here.addrs()[0])["APP"].len(), 1);

    for number in 0..50 {
        let mut broken = instance("APP", &format!("i-{number}"), 90);
        broken["ipAddr"] = json!("");
        instances.push(broken);
    }
    source.answer(lists(instances));
    let output = run_ok(&import);
    assert!(output.contains("59 skipped:\n") && output.contains("\n  and 49 more\n"), "{output}");
}

#[test]
fn a_target_that_is_not_a_node_is_reported_in_one_line() {
    let source = Fake::listing(vec![instance("APP", "i", 90)]);
    let list = vec![r#"{"statusCode":200}"#; 300].join(",");
    let cases: Vec<(Option<Vec<u8>>, &str)> = vec![
        (answer(200, "", "{}"), "returned an invalid batch response"),
        (answer(200, "", format!(r#"{{"responseList":[{list}]}}"#)), "returned 300 results for 1 items"),
        (answer(401, "", ""), "returned 401; check the credentials"),
        (answer(403, "", ""), "needs the write role"),
        (answer(404, "", ""), "check that it is an rs-registry node"),
        (answer(400, "", ""), "may be running an older version"),
    ];
    for (bytes, expected) in cases {
        let here = Fake::start(move |asked| {
            if asked.line.starts_with("GET ") { answer(200, "", registry(&[])) } else { bytes.clone() }
        });
        let output = run_err(&["import", "--from", &source.url(), "--to", &here.url()]);
        assert!(output.contains("0 of 1 instances were written; it is safe to run it again"), "{output}");
        assert!(output.contains(expected), "expected {expected}, got {output}");
    }
    let here = Fake::start(|asked| {
        if asked.line.starts_with("GET ") {
            answer(200, "", registry(&[]))
        } else {
            answer(200, "", r#"{"responseList":[{"statusCode":500}]}"#)
        }
    });
    let output = run_err(&["import", "--from", &source.url(), "--to", &here.url()]);
    assert!(output.contains("1 instances could not be written; run it again"), "{output}");
}
