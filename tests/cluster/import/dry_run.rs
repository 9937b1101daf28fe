//! `import --dry-run`, the pre-migration check.

use std::fs;
use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use rs_registry_testkit::{Cluster, Request, TestDir, run, run_err, run_ok};
use serde_json::{Value, json};

use super::document;
use super::fake::{FakeImportServer, instance, raw_response, registry};

/// An instance that produces no finding, with `overrides` applied.
fn healthy(app: &str, id: &str, port: u16, overrides: &Value) -> Value {
    let mut instance = instance(app, id, 90);
    instance["leaseInfo"]["renewalIntervalInSecs"] = 30.into();
    instance["port"]["$"] = port.into();
    for (name, value) in overrides.as_object().expect("an object") {
        instance[name] = value.clone();
    }
    instance
}

fn lease(interval: u32, duration: u32) -> Value {
    json!({"leaseInfo": {"renewalIntervalInSecs": interval, "durationInSecs": duration}})
}

/// Checks these dumps, and returns the output without the lines that name the files.
fn check(dumps: &[&[u8]]) -> String {
    let dir = TestDir::temporary();
    let mut arguments = vec!["import".to_owned(), "--dry-run".to_owned()];
    for (index, dump) in dumps.iter().enumerate() {
        let path = dir.path().join(index.to_string());
        fs::write(&path, dump).expect("a written file");
        arguments.push(format!("--from-file={}", path.display()));
    }
    run_ok(&arguments).split_inclusive('\n').skip(dumps.len()).collect()
}

/// The findings under an application's heading.
fn section<'a>(output: &'a str, app: &str) -> &'a str {
    output.split("\n\n").find_map(|section| section.strip_prefix(app)?.strip_prefix('\n')).unwrap_or_default()
}

#[test]
fn findings_are_listed_by_application() {
    let cases = [
        ("FIVE", lease(5, 5), "warning: renewal interval of 5 s is too long"),
        ("DOUBLED", lease(30, 40), "expires 80 s after the last heartbeat, as on Eureka"),
        ("SHORTER", lease(10, 20), "expires 30 s after the last heartbeat, instead of 40 s"),
        ("JHIPSTER", lease(5, 10), "client timeouts of at most 2000 ms"),
        ("FAST", lease(1, 3), "client timeouts of at most 500 ms"),
        (
            "PORT",
            json!({"port": {"$": "${PORT}", "@enabled": "true"}}),
            "warning: port is 0, empty or not a number",
        ),
        ("RANGE", json!({"port": {"$": 70000, "@enabled": "true"}}), "warning: port 70000 is out of range"),
        ("TEMPLATE", json!({"instanceId": "${HOSTNAME}"}), "placeholder in instanceId"),
        ("SLASH", json!({"instanceId": "a/b"}), "contains a slash"),
        ("ASG", json!({"asgName": "web-v001"}), "auto scaling group"),
        ("OVERRIDE", json!({"overriddenStatus": "DOWN"}), "note: status override DOWN"),
        ("OUT", json!({"status": "OUT_OF_SERVICE"}), "OUT_OF_SERVICE without an override"),
        ("HUGE", json!({"metadata": {"a": "x".repeat(70_000)}}), "error: would be rejected"),
        ("WAR-1", json!({"port": 80}), "10.2.2.2:80 is shared by WAR-1(WAR-1), WAR-2(WAR-2)"),
        ("WAR-2", json!({"port": 80}), "10.2.2.2:80 is shared by WAR-1(WAR-1), WAR-2(WAR-2)"),
        ("ID-1", json!({"instanceId": "host"}), "instance ID is used by ID-1, ID-2"),
        ("ID-2", json!({"instanceId": "host"}), "instance ID is used by ID-1, ID-2"),
    ];
    let mut instances: Vec<Value> = cases
        .iter()
        .zip(9000..)
        .map(|((app, overrides, _), port)| healthy(app, app, port, overrides))
        .collect();
    instances.push(healthy("FINE", "fine", 8080, &json!({})));
    let output = check(&[registry(&instances).as_bytes()]);
    for (app, _, expected) in cases {
        assert!(section(&output, app).contains(expected), "{app}: {expected}\n{output}");
    }
    assert!(!output.contains("FINE") && !section(&output, "SHORTER").contains("warning"), "{output}");
    assert!(output.contains("\nerrors: 1, warnings: 11, notes: 9\nnot compared with a cluster"), "{output}");
}

#[test]
fn an_id_with_different_addresses_in_two_sources_is_reported() {
    let dump = |ip: &str| registry(&[healthy("A", "a", 80, &json!({"ipAddr": ip}))]).into_bytes();
    let (one, other) = (dump("10.0.0.1"), dump("10.0.0.2"));
    let output = check(&[&one, &other]);
    assert!(section(&output, "A").contains("10.0.0.1 port 80, 10.0.0.2 port 80"), "{output}");
    assert!(check(&[&one, &one]).contains("errors: 0, warnings: 0, notes: 0"));
}

#[test]
fn secrets_and_control_characters_are_not_printed() {
    let metadata = json!({"metadata": {"user.password": "hunter2", "db\n\u{202e}": "jdbc://u:hunter2@db"}});
    let instances = [
        healthy("A\u{202e}\u{1b}", "a\n\u{1b}[2J\u{2066}", 80, &metadata),
        healthy("B\u{202e}", "b\n\u{9b}", 81, &json!({"ipAddr": ""})),
    ];
    let output = check(&[registry(&instances).as_bytes()]);
    assert!(
        output.contains("user.password") && output.contains("errors: 1, warnings: 0, notes: 1"),
        "{output}"
    );
    assert!(!output.contains("hunter2"), "{output}");
    assert!(
        !output.contains(['\u{1b}', '\u{9b}', '\u{202e}', '\u{2066}']) && !output.contains("a\n"),
        "{output:?}"
    );
}

#[test]
fn every_format_and_encoding_gives_the_same_report() {
    let source = Cluster::start(1);
    let addr = source.addrs()[0];
    for id in ["köln-1", "köln-2"] {
        assert_eq!(document("ORDERS", id).lease_secs(600).register().expect(addr).status, 204);
    }
    let dumps = [Request::get("/eureka/apps").accept_json(), Request::get("/eureka/apps").accept_xml()].map(
        |request| {
            let response = request.expect(addr);
            String::from_utf8(response.body).expect("UTF-8")
        },
    );
    assert!(dumps[0].starts_with('{') && dumps[1].starts_with('<'), "{dumps:?}");
    let expected = check(&[dumps[0].as_bytes()]);
    assert!(section(&expected, "ORDERS").contains("instances: köln-1, köln-2"), "{expected}");
    for dump in dumps {
        let marked = format!("\u{feff}{}\r\n", dump.replace('\n', "\r\n"));
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(dump.as_bytes()).expect("compression");
        for bytes in [
            marked.clone().into_bytes(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            gzip.finish().expect("compression"),
            dump.into_bytes(),
        ] {
            assert_eq!(check(&[&bytes]), expected);
        }
    }
}

#[test]
fn a_cluster_given_with_to_must_be_readable_but_the_report_comes_first() {
    let source = FakeImportServer::with_instances(vec![healthy("A", "a", 80, &lease(5, 5))]);
    let target = FakeImportServer::start(|_| raw_response(401, "", String::new()));
    let output = run(&["import", "--dry-run", "--from", &source.url(), "--to", &target.url()]);
    assert_eq!(output.status.code(), Some(1));
    assert!(section(&String::from_utf8_lossy(&output.stdout), "A").contains("too long"), "{output:?}");
}

#[test]
fn a_file_that_is_not_a_complete_dump_is_an_error() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().display().to_string();
    for (content, expected) in [
        (&b""[..], "it is empty"),
        (b"<!DOCTYPE html><html></html>", "HTML page"),
        (b"<applications><application>", "invalid XML"),
        (br#"{"status":401}"#, "missing applications field"),
        (b"\x1f\x8b\x08", "corrupt gzip"),
        // `ConvertTo-Json` turns what lies below its depth into text.
        (
            br#"{"applications":{"application":["@{name=ORDERS; instance=System.Object[]}"]}}"#,
            "not a registry dump",
        ),
        (br#"{"applications":{"application":[{"name":"ORDERS","instance":" "}]}}"#, "not a registry dump"),
        (
            br#"{"applications":{"application":[{"name":"ORDERS","instance":["@{instanceId=a; port=}"]}]}}"#,
            "lists no valid instance",
        ),
    ] {
        fs::write(&file, content).expect("a written file");
        let error = run_err(&["import", "--dry-run", "--from-file", &path]);
        assert!(error.contains(&path) && error.contains(expected) && error.contains("curl"), "{error}");
    }
    assert_eq!(run(&["import", "--from-file", &path]).status.code(), Some(2));
}
