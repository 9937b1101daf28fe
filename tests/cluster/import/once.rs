//! One-shot `import`, without `--follow`.

use rs_registry_testkit::users::{PASSWORD, start_node_with_auth};
use rs_registry_testkit::{Cluster, Document, Request, TestDir, applications, run_err, run_ok};
use serde_json::json;

use super::fake::{FakeImportServer, instance, raw_response};
use super::{document, without_server_fields};

/// Registers a variety of edge-case instances. Returns the total count and the count with an override.
fn register_all(source: &Cluster) -> (usize, usize) {
    let addr = source.addrs()[0];
    let amazon = json!({
        "@class": "com.netflix.appinfo.AmazonInfo",
        "name": "Amazon",
        "metadata": {"ami-id": "ami-1", "instance-id": "i-0abc", "availability-zone": "us-east-1c"},
    });
    let documents = [
        document("orders", "plain"),
        document("ORDERS", "host.local:orders 1/ü;x=%2F?#&+\u{1}"),
        document("ORDERS", "down").set("status", "DOWN".into()),
        document("ORDERS", "starting").set("status", "STARTING".into()),
        document("ORDERS", "short").lease_secs(45),
        document("ŻÓŁW/É", "metadata").set("metadata", json!({"a b": "1", "$x": "", "": "<&\"", "ü": "\n"})),
        document("AMAZON", "amazon").set("dataCenterInfo", amazon.clone()),
        document("AMAZON", "").set("dataCenterInfo", amazon),
        document("OVERRIDDEN", "out"),
        document("OVERRIDDEN", "down-and-out").set("status", "DOWN".into()),
    ];
    for document in &documents {
        assert_eq!(document.register().expect(addr).status, 204, "{document:?}");
    }
    let nameless = document("NAMELESS", "unused").set("instanceId", json!(null));
    assert_eq!(nameless.register().expect(addr).status, 204);
    for id in ["out", "down-and-out"] {
        set_status(source, &Document::new("OVERRIDDEN", id), "OUT_OF_SERVICE");
    }
    // This client reports DOWN underneath its override.
    assert_eq!(documents[9].register().expect(addr).status, 204);
    (documents.len() + 1, 2)
}

fn set_status(cluster: &Cluster, document: &Document, status: &str) {
    let path = format!("{}/status?value={status}", document.path());
    assert_eq!(Request::put(&path).expect(cluster.addrs()[0]).status, 200);
}

#[test]
fn import_copies_full_registry_and_is_idempotent() {
    let (source, mut target) = (Cluster::start(1), Cluster::start(3));
    let (count, overridden) = register_all(&source);
    let addrs = target.addrs();
    let from = format!("http://{}", source.addrs()[0]);
    let to = format!("http://127.0.0.1:1,http://{},http://{}", addrs[1], addrs[0]);
    let import = ["import", "--from", &from, "--to", &to];

    let dry: Vec<&str> = import.into_iter().chain(["--dry-run"]).collect();
    assert!(run_ok(&dry).contains(&format!("{count} to be registered, 0 already exist")));
    assert!(applications(addrs[0]).is_empty());

    let output = run_ok(&import);
    for line in [
        format!("{from}/eureka: {count} instances\n"),
        format!("{count} instances of 5 applications\n"),
        format!("\n{count} registered, {overridden} of them with an override\n"),
        "expire with their leases unless their clients move".to_owned(),
    ] {
        assert!(output.contains(&line), "{output}");
    }
    target.wait_converged();
    let expected = without_server_fields(applications(source.addrs()[0]));
    assert_eq!(without_server_fields(applications(addrs[0])), expected);
    let overrides = |addr| Request::get("/serverinfo/statusoverrides").expect(addr).value();
    assert_eq!(overrides(addrs[0]), overrides(source.addrs()[0]));

    let etag = || {
        let response = Request::get("/eureka/apps?consistency=linearizable").expect(addrs[0]);
        response.header("etag").expect("ETag header").to_owned()
    };
    let before = etag();
    let output = run_ok(&import);
    assert!(output.contains(&format!("\n{count} already present and renewed\n")), "{output}");
    assert_eq!(etag(), before, "second import changed the ETag");
}

#[test]
fn repeated_import_copies_new_changes() {
    let (source, target) = (Cluster::start(1), Cluster::start(1));
    let (source_addr, addr) = (source.addrs()[0], target.addrs()[0]);
    let (from, to) = (format!("http://{source_addr}/eureka/v2/"), format!("http://{addr}"));
    let import = ["import", "--from", &from, "--to", &to];
    let out = document("APP", "out");
    for document in [&out, &document("APP", "same"), &document("APP", "other")] {
        assert_eq!(document.register().expect(source_addr).status, 204);
    }
    set_status(&source, &out, "OUT_OF_SERVICE");
    run_ok(&import);
    assert_eq!(Request::delete(&format!("{}/status?value=UP", out.path())).expect(source_addr).status, 200);
    let changed = document("APP", "other").set("metadata", json!({"a": "b"}));
    assert_eq!(changed.register().expect(source_addr).status, 204);
    let output = run_ok(&import);
    assert!(output.contains("\n2 registered, 1 already present and renewed\n"), "{output}");
    assert_eq!(without_server_fields(applications(addr)), without_server_fields(applications(source_addr)));
}

#[test]
fn unreachable_source_is_reported_and_skipped() {
    let target = Cluster::start(1);
    let to = format!("http://{}", target.addrs()[0]);
    let mut newer = instance("APP", "both", 90);
    newer["lastDirtyTimestamp"] = "1700000000001".into();
    newer["status"] = "DOWN".into();
    let one = FakeImportServer::with_instances(vec![instance("APP", "both", 90), instance("APP", "one", 90)]);
    let other = FakeImportServer::with_instances(vec![newer]);
    let from = format!("{},http://127.0.0.1:1/eureka/,{}", one.url(), other.url());
    let output = run_ok(&["import", "--from", &from, "--to", &to]);
    assert!(output.contains("not read: cannot reach 127.0.0.1:1; check that it is running"), "{output}");
    assert!(output.contains("\n2 registered\n"), "{output}");
    let apps = applications(target.addrs()[0]);
    assert_eq!((&apps["APP"]["both"]["status"], apps["APP"].len()), (&json!("DOWN"), 2));

    let output = run_err(&["import", "--from", "http://127.0.0.1:1,http://127.0.0.1:2", "--to", &to]);
    assert!(
        output.contains("none of the source servers could be read: cannot reach 127.0.0.1:1"),
        "{output}"
    );
    let output = run_err(&["import", "--from", &to, "--to", &format!("http://127.0.0.1:1,{to}")]);
    assert!(output.contains("is in both --from and --to"), "{output}");
    let output = run_err(&["import", "--from", &one.url(), "--to", "http://127.0.0.1:1"]);
    assert!(
        output.contains("cannot read the target cluster's registry: cannot reach 127.0.0.1:1"),
        "{output}"
    );
}

#[test]
fn source_and_cluster_may_both_require_credentials() {
    let dir = TestDir::temporary();
    let (source, target) = (
        start_node_with_auth(&dir.path().join("there.toml"), &[]),
        start_node_with_auth(&dir.path().join("here.toml"), &[]),
    );
    let admin = &target.nodes[0].spec.credentials;
    assert_eq!(document("APP", "i").register().with(admin).expect(source.addrs()[0]).status, 204);
    let password = percent_encoding::utf8_percent_encode(PASSWORD, percent_encoding::NON_ALPHANUMERIC);
    let url = |user: &str, cluster: &Cluster| format!("http://{user}:{password}@{}", cluster.addrs()[0]);
    let import = |from: &str, to: &str| ["import", "--from", from, "--to", to].map(str::to_owned);
    let (reader, writer) = (url("reader", &source), url("writer", &target));
    let output = run_ok(&import(&reader, &writer));
    assert!(output.contains("\n1 registered\n") && !output.contains("horse"), "{output}");
    let output = run_err(&import(&format!("http://{}", source.addrs()[0]), &writer));
    assert!(
        output.contains("returned 401; check the user and password in the URL: http://USER:PASSWORD@"),
        "{output}"
    );
    let output = run_err(&import(&reader, &url("reader", &target)));
    assert!(
        output.contains("0 of 1 instances were written; it is safe to run it again")
            && output.contains("the write role"),
        "{output}"
    );
}

#[test]
fn directly_registered_instances_are_left_unchanged() {
    let source =
        FakeImportServer::with_instances(vec![instance("APP", "theirs", 90), instance("APP", "ours", 90)]);
    let target = FakeImportServer::start(|request| match request.line.as_str() {
        "GET /eureka/apps/" => raw_response(200, "", super::fake::registry(&[])),
        "POST /eureka/peerreplication/batch/" => {
            assert!(request.headers.contains("x-registry-import: true"), "{}", request.headers);
            let batch: serde_json::Value = serde_json::from_slice(&request.body).expect("JSON");
            let items = batch["replicationList"].as_array().expect("replication list");
            let code = |item: &serde_json::Value| if item["id"] == "ours" { 409 } else { 200 };
            let results: Vec<_> = items.iter().map(|item| json!({"statusCode": code(item)})).collect();
            raw_response(200, "", json!({"responseList": results}).to_string())
        }
        line => panic!("{line}"),
    });
    let output = run_ok(&["import", "--from", &source.url(), "--to", &target.url()]);
    assert!(output.contains("\n1 registered, 1 unchanged (maintained by their own clients)\n"), "{output}");
}
