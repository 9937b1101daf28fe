//! The `initial_registry` setting: a new cluster imports a registry before it serves clients.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

use rs_registry_testkit::{
    Cluster, Connection, Document, Node, Request, TestDir, applications, gzip, run, run_err, run_ok, until,
    until_within,
};
use serde_json::Value;

use super::fake::{FakeImportServer, instance, raw_response, registry, registry_handler};
use super::{document, without_server_fields};
use crate::data_loss::wipe_data_dir;

const NOT_IMPORTED: &str = "the initial registry is not imported yet";
const MINUTE: Duration = Duration::from_secs(60);

/// Configures a cluster without starting it. Only the nodes at these indexes get the setting.
fn configure(size: u64, indexes: &[usize], source: &str) -> Cluster {
    Cluster::configure_in(TestDir::temporary(), size, |specs| {
        for index in indexes {
            specs[*index].extra_flags = vec![format!("--initial-registry={source}")];
        }
    })
}

/// Like [`configure`], with `content` in a file that every node reads.
fn configure_with_file(size: u64, content: impl AsRef<[u8]>) -> Cluster {
    let mut cluster = configure(size, &[], "");
    let path = cluster.scratch("apps");
    fs::write(&path, content).expect("a written file");
    for node in &mut cluster.nodes {
        node.spec.extra_flags = vec![format!("--initial-registry={}", path.display())];
    }
    cluster
}

fn orders(count: usize, lease_secs: u32) -> Vec<Value> {
    (0..count).map(|number| instance("ORDERS", &format!("o-{number}"), lease_secs)).collect()
}

/// A dump that lists all instances under one application, as Eureka does.
fn dump(instances: &[Value]) -> String {
    aged_dump(instances, None)
}

/// Like [`dump`], with the newest heartbeat `age` ago, or without any for `None`.
fn aged_dump(instances: &[Value], age: Option<Duration>) -> String {
    let mut instances = instances.to_vec();
    match age {
        Some(age) => {
            let renewed_secs = (std::time::UNIX_EPOCH.elapsed().unwrap() - age).as_secs();
            instances[0]["leaseInfo"]["lastRenewalTimestamp"] = (renewed_secs * 1000).into();
        }
        None => {
            for instance in &mut instances {
                instance["leaseInfo"].as_object_mut().unwrap().remove("lastRenewalTimestamp");
            }
        }
    }
    serde_json::json!({"applications": {"application": [{"name": "ORDERS", "instance": instances}]}})
        .to_string()
}

fn ids(addr: SocketAddr) -> Vec<String> {
    applications(addr).into_values().flat_map(|instances| instances.into_keys()).collect()
}

/// Waits for the node to exit with an error, and returns its log.
fn failure(node: &mut Node) -> String {
    let status = until("the node exits", || node.exited().ok_or_else(|| "still running".to_owned()));
    assert_eq!(status.code(), Some(1), "{}", node.log());
    node.kill();
    node.log()
}

/// The arguments of `config check` for this node.
fn config_check(node: &Node) -> Vec<String> {
    [&["config", "check", "--output=json"].map(str::to_owned), &node.spec.arguments()[1..]].concat()
}

/// The node's alerts about `initial_registry`.
fn skip_alerts(addr: SocketAddr) -> Vec<String> {
    let list = Request::get("/api/alerts").expect(addr).value();
    let alerts = list["alerts"].as_array().expect("a list of alerts").iter().map(Value::to_string);
    alerts.filter(|alert| alert.contains("initial_registry")).collect()
}

#[test]
fn file_within_the_age_limit_is_imported() {
    for (age, is_reported) in [(None, false), (Some(Duration::ZERO), false), (Some(50 * MINUTE), true)] {
        let mut cluster = configure_with_file(1, aged_dump(&orders(2, 90), age));
        let report = run_ok(&config_check(&cluster.nodes[0]));
        cluster.start_nodes();
        cluster.nodes[0].wait_for_log("importing the initial registry");
        assert_eq!(ids(cluster.addrs()[0]), ["o-0", "o-1"]);
        for text in [report, cluster.nodes[0].log()] {
            assert_eq!(
                [text.contains("may be stale"), text.contains("minutes old")],
                [is_reported; 2],
                "{text}"
            );
        }
    }
}

#[test]
fn stale_file_is_skipped_and_blocks_neither_clients_nor_restarts() {
    let mut instances = orders(2, 90);
    instances[0]["status"] = "OUT_OF_SERVICE".into();
    instances[0]["overriddenStatus"] = "OUT_OF_SERVICE".into();
    for size in [1, 3] {
        let mut cluster = configure_with_file(size, aged_dump(&instances, Some(30 * 24 * 60 * MINUTE)));
        let error = run_err(&config_check(&cluster.nodes[0]));
        assert!(error.contains("30 days old") && error.contains("remove the setting"), "{error}");
        cluster.start_nodes();
        let addr = cluster.addrs()[0];
        assert!(ids(addr).is_empty());
        until("the alert fires", || {
            let alerts = skip_alerts(addr);
            alerts
                .iter()
                .any(|alert| alert.contains("30 days old"))
                .then_some(())
                .ok_or(format!("{alerts:?}"))
        });
        Document::new("ORDERS", "o-0").register().expect_eventually(addr, 204);
        assert_eq!(applications(addr)["ORDERS"]["o-0"]["status"], "UP");

        cluster.nodes.iter_mut().for_each(Node::kill);
        run_ok(&config_check(&cluster.nodes[0]));
        cluster.start_nodes();
        assert_eq!(ids(addr), ["o-0"]);
    }
}

#[test]
fn file_that_became_stale_after_its_import_matters_only_when_all_data_is_lost() {
    let mut cluster = configure_with_file(3, dump(&orders(1, 600)));
    cluster.start_nodes();
    cluster.wait_converged();
    // Instead of waiting for the file to age, replace it and the nodes' record of it.
    let stale = aged_dump(&orders(1, 600), Some(61 * MINUTE));
    let digest = ring::digest::digest(&ring::digest::SHA256, stale.as_bytes());
    let sha256: String = digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    fs::write(cluster.scratch("apps"), stale).unwrap();
    for node in &cluster.nodes {
        let path = node.spec.data_dir.join("initial-registry");
        let mut record: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        record["sha256"] = sha256.as_str().into();
        fs::write(path, record.to_string()).unwrap();
    }

    for node in &mut cluster.nodes {
        assert!(!run_ok(&config_check(node)).contains("stale"), "while the node runs");
        node.terminate();
        assert!(!run_ok(&config_check(node)).contains("stale"));
        node.restart();
    }
    cluster.nodes[0].kill();
    wipe_data_dir(&cluster.nodes[0]);
    cluster.nodes[0].restart();
    cluster.wait_converged();
    for node in &cluster.nodes {
        assert_eq!(ids(node.spec.http), ["o-0"]);
        assert!(skip_alerts(node.spec.http).is_empty() && !node.log().contains("stale initial_registry"));
    }

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter().for_each(wipe_data_dir);
    cluster.start_nodes();
    assert!(ids(cluster.addrs()[0]).is_empty());
}

#[test]
fn interrupted_import_is_not_resumed_from_a_stale_file() {
    let (mut cluster, _eureka, release) = start_pending(Vec::new());
    // A node accepts another source only if its stored state shows the pending import.
    cluster.nodes[0].terminate();
    cluster.nodes.iter_mut().for_each(Node::kill);
    drop(release);
    let file = cluster.scratch("apps");
    fs::write(&file, aged_dump(&orders(1, 90), Some(61 * MINUTE))).unwrap();
    cluster.nodes[0].spec.extra_flags = vec![format!("--initial-registry={}", file.display())];
    cluster.start_nodes();
    assert!(ids(cluster.addrs()[0]).is_empty());
    cluster.nodes[0].wait_for_log("skipping stale initial_registry");
}

#[test]
fn config_check_reads_the_whole_log_of_a_killed_trial() {
    let mut cluster = configure_with_file(1, dump(&orders(1, 90)));
    let flags = std::mem::take(&mut cluster.nodes[0].spec.extra_flags);
    cluster.start_nodes();
    let node = &mut cluster.nodes[0];
    Document::new("TRIAL", "t-1").register().expect_eventually(node.spec.http, 204);
    node.kill();
    let state = node.spec.data_dir.join("state");
    fs::remove_dir_all(&state).unwrap();
    run_ok(&config_check(node));
    node.spec.extra_flags = flags;
    assert!(run_err(&config_check(node)).contains("is not the source"));
    assert!(!state.exists(), "the check must not change the data");
    node.start();
    assert!(failure(node).contains("is not the source"));
}

#[test]
fn remote_regions_fall_back_to_the_cached_registry() {
    for (uncached_status, instance_status, count, warning) in [
        (403, 404, 2, Some("returned 403")),
        (200, 200, 2, Some("omits remote regions")),
        (200, 404, 1, None),
    ] {
        let all = orders(2, 90);
        let eureka = FakeImportServer::start(move |request| match request.line.as_str() {
            "GET /eureka/apps/" => raw_response(200, "", registry(&all)),
            line if line.contains("?regions=") => raw_response(uncached_status, "", registry(&all[..1])),
            _ if instance_status == 404 => raw_response(404, "", ""),
            _ => raw_response(200, "", serde_json::json!({"instance": all[1]}).to_string()),
        });
        let mut cluster = configure(1, &[0], &eureka.url());
        cluster.start_nodes();
        let addr = cluster.addrs()[0];
        assert_eq!(ids(addr).len(), count);
        let compared = run(&["import", "--compare", "--from", &eureka.url(), &format!("--to=http://{addr}")]);
        assert!(compared.status.success(), "{compared:?}");
        let stderr = String::from_utf8_lossy(&compared.stderr);
        assert!(warning.map_or(stderr.is_empty(), |warning| stderr.contains(warning)), "{stderr}");
        if let Some(warning) = warning {
            cluster.nodes[0].wait_for_log(warning);
        }
    }
}

#[test]
fn saved_responses_and_urls_reproduce_the_registry() {
    let eureka = Cluster::start(1);
    let addr = eureka.addrs()[0];
    let documents = [
        document("ORDERS", "up").set("metadata", serde_json::json!({"zone": "ü"})),
        document("ORDERS", "down").set("status", "DOWN".into()),
        document("BILLING", "out"),
    ];
    documents.iter().for_each(|document| assert_eq!(document.register().expect(addr).status, 204));
    let out_of_service = Request::put(&format!("{}/status?value=OUT_OF_SERVICE", documents[2].path()));
    assert_eq!(out_of_service.expect(addr).status, 200);
    let json = Request::get("/eureka/apps").accept_json().expect(addr).text();
    let xml = Request::get("/eureka/apps").accept_xml().expect(addr).text();
    let utf16: Vec<u8> = format!("\u{feff}{json}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let files = [gzip(json.as_bytes()), json.into_bytes(), xml.into_bytes(), utf16];
    let urls = ["", "/eureka/", "/eureka/apps"].map(|path| format!("http://{addr}{path}"));
    let clusters = files.iter().map(|file| configure_with_file(1, file));
    for mut cluster in clusters.chain(urls.iter().map(|url| configure(1, &[0], url))) {
        cluster.start_nodes();
        let node = cluster.addrs()[0];
        assert_eq!(without_server_fields(applications(node)), without_server_fields(applications(addr)));
        // A Java client applies the delta to its cache from Eureka, and compares the hash.
        let hash = |addr, path| {
            Request::get(path).accept_json().expect(addr).value()["applications"]["apps__hashcode"].clone()
        };
        assert_eq!(hash(node, "/eureka/apps/delta"), hash(addr, "/eureka/apps"));
        let heartbeat = format!("{}?status=UP&lastDirtyTimestamp=1700000000000", documents[0].path());
        assert_eq!(Request::put(&heartbeat).expect(node).status, 200);
        // The override outlasts a registration, as it does in Eureka.
        assert_eq!(documents[2].register().expect(node).status, 204);
        assert_eq!(applications(node)["BILLING"]["out"]["status"], "OUT_OF_SERVICE");
    }
}

#[test]
fn restarted_and_rebuilt_nodes_neither_import_nor_need_the_source() {
    let mut cluster = configure_with_file(3, dump(&orders(2, 90)));
    cluster.start_nodes();
    Document::new("ORDERS", "o-0").cancel().expect_eventually(cluster.addrs()[0], 200);
    for has_source in [true, false] {
        cluster.nodes.iter_mut().for_each(Node::kill);
        if !has_source {
            fs::remove_file(cluster.scratch("apps")).expect("a removed file");
        }
        cluster.start_nodes();
        cluster.nodes[0].kill();
        fs::remove_dir_all(&cluster.nodes[0].spec.data_dir).expect("a removed directory");
        cluster.nodes[0].restart();
        cluster.wait_converged();
        cluster.addrs().into_iter().for_each(|addr| assert_eq!(ids(addr), ["o-1"]));
    }
    cluster.assert_states_equal();
}

#[test]
fn a_file_is_imported_after_a_trial() {
    let mut cluster = configure_with_file(1, dump(&orders(1, 90)));
    let flags = std::mem::take(&mut cluster.nodes[0].spec.extra_flags);
    cluster.start_nodes();
    let node = &mut cluster.nodes[0];
    node.wait_for_log("cluster ID set");
    node.spec.extra_flags = flags;
    assert!(run_ok(&config_check(node)).contains("initial_registry is new"));
    node.kill();
    run_ok(&config_check(node));
    node.restart();
    assert_eq!(ids(node.spec.http), ["o-0"]);
    Document::new("ORDERS", "o-0").cancel().expect_eventually(node.spec.http, 200);
    node.restart();
    assert!(ids(node.spec.http).is_empty());
}

#[test]
fn another_file_on_used_data_stops_the_node_with_a_command_that_works() {
    for is_from_older_version in [false, true] {
        let mut cluster = configure_with_file(1, dump(&orders(1, 90)));
        cluster.start_nodes();
        let file = cluster.scratch("apps");
        let node = &mut cluster.nodes[0];
        let stop = |node: &mut Node| {
            node.terminate();
            if is_from_older_version {
                fs::remove_file(node.spec.data_dir.join("initial-registry")).unwrap();
            }
        };
        stop(node);
        run_ok(&config_check(node));
        node.restart();
        stop(node);

        let mut deployed = instance("ORDERS", "new", 90);
        deployed["lastDirtyTimestamp"] =
            std::time::UNIX_EPOCH.elapsed().unwrap().as_millis().to_string().into();
        fs::write(&file, dump(&[deployed])).unwrap();
        let error = run_err(&config_check(node));
        assert!(error.contains(&format!("mv '{0}' '{0}.", node.spec.data_dir.display())), "{error}");
        node.start();
        let log = failure(node);
        let command = &log[log.rfind("mv '").expect("a command")..=log.rfind('\'').unwrap()];
        assert!(std::process::Command::new("sh").args(["-c", command]).status().unwrap().success());
        node.restart();
        assert_eq!(ids(node.spec.http), ["new"]);
        run_ok(&config_check(node));
        fs::write(&file, dump(&orders(1, 90))).unwrap();
        assert!(run_err(&config_check(node)).contains("is not the source"), "while the node runs");
    }
}

#[test]
fn unreadable_source_fails_startup_and_can_be_corrected() {
    let valid = dump(&orders(1, 90));
    let mut cluster = configure_with_file(1, &valid);
    let denied = FakeImportServer::start(|_| raw_response(401, "", ""));
    let file = |name: &str, content: &str| {
        fs::write(cluster.scratch(name), content).expect("a written file");
        cluster.scratch(name)
    };
    let flag = |path: &Path| vec![format!("--initial-registry={}", path.display())];
    let mut invalid = orders(1, 90);
    invalid[0]["hostName"] = Value::Null;
    let with_password = denied.url().replace("://", "://admin:hunter2@");
    let valid_flags = cluster.nodes[0].spec.extra_flags.clone();
    let cases = [
        (flag(&cluster.scratch("missing")), "No such file"),
        (flag(&file("empty", "")), "it is empty"),
        (flag(&file("truncated", &valid[..valid.len() - 5])), "invalid JSON"),
        (flag(&file("invalid", &dump(&invalid))), "it lists no valid instance"),
        (vec![format!("--initial-registry={with_password}")], "returned 401"),
    ];
    let node = &mut cluster.nodes[0];
    for (flags, expected) in cases {
        node.spec.extra_flags = flags;
        let error = run_err(&config_check(node));
        assert!(error.contains(expected) && !error.contains("hunter2"), "{expected}: {error}");
        node.start();
        let log = failure(node);
        assert!(log.contains(expected) && !log.contains("hunter2"), "{expected}: {log}");
    }
    node.spec.extra_flags = valid_flags;
    node.restart();
    assert_eq!(ids(node.spec.http), ["o-0"]);
}

/// Starts three nodes whose import stays pending: only the first has the setting, and the source does not
/// respond until the sender is dropped.
fn start_pending(instances: Vec<Value>) -> (Cluster, FakeImportServer, mpsc::Sender<()>) {
    let (release, released) = mpsc::channel::<()>();
    let mut respond = registry_handler(instances);
    let eureka = FakeImportServer::start(move |request| {
        released.recv().expect_err("nothing is sent");
        respond(request)
    });
    let mut cluster = configure(3, &[0], &eureka.url());
    for node in &mut cluster.nodes {
        node.spec.extra_flags.push("--write-timeout-ms=10000".to_owned());
        node.start();
    }
    for node in &cluster.nodes {
        node.wait_for_log("cluster ID set");
        node.wait_unready(NOT_IMPORTED);
    }
    (cluster, eureka, release)
}

fn assert_serves_nothing(node: &Node) {
    node.wait_unready(NOT_IMPORTED);
    for path in [
        "/eureka/apps",
        "/eureka/apps/delta",
        "/eureka/apps/ORDERS",
        "/eureka/vips/orders",
        "/eureka/apps?consistency=linearizable",
        "/readyz?exclude=quorum",
        "/actuator/health",
    ] {
        assert_eq!(Request::get(path).expect(node.spec.http).status, 503, "{path}");
    }
}

#[test]
fn writes_during_the_import_are_applied_after_it() {
    let (cluster, _eureka, release) = start_pending(orders(3, 90));
    cluster.nodes.iter().for_each(assert_serves_nothing);
    let addr = cluster.addrs()[1];
    let writes = [
        (Document::new("ORDERS", "o-0").renew(), 200),
        (Document::new("ORDERS", "o-1").cancel(), 200),
        (Document::new("ORDERS", "o-2").set("status", "DOWN".into()).register(), 204),
    ];
    let mut sent = writes.map(|(request, status)| {
        let mut connection = Connection::open(addr, Duration::from_secs(30)).expect("a connection");
        connection.send(&request.bytes(addr)).expect("a sent request");
        (connection, request, status)
    });
    // Long enough for a node that does not delay the writes to commit them.
    thread::sleep(Duration::from_millis(500));
    drop(release);
    for (connection, request, status) in &mut sent {
        let response = connection.receive(request.method()).expect("a response");
        assert_eq!(response.status, *status, "{}", request.path());
    }
    assert_eq!(ids(addr), ["o-0", "o-2"]);
    assert_eq!(applications(addr)["ORDERS"]["o-2"]["status"], "DOWN");
}

#[test]
fn pending_import_survives_a_crash_of_every_node() {
    let (mut cluster, eureka, release) = start_pending(Vec::new());
    cluster.nodes.iter_mut().for_each(Node::kill);
    drop(release);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.nodes[1..].iter().for_each(assert_serves_nothing);

    eureka.set_handler(|_| raw_response(500, "", ""));
    cluster.nodes[0].start();
    assert!(failure(&mut cluster.nodes[0]).contains("cannot read initial_registry to finish its import"));
    cluster.nodes[1..].iter().for_each(assert_serves_nothing);

    eureka.set_handler(|_| raw_response(200, "", registry(&orders(2, 90))));
    cluster.nodes[0].start();
    cluster.nodes.iter_mut().for_each(Node::wait_ready);
    cluster.addrs().into_iter().for_each(|addr| assert_eq!(ids(addr), ["o-0", "o-1"]));
    cluster.assert_states_equal();
}

#[test]
fn no_node_serves_a_partial_registry_when_the_leader_dies_halfway() {
    const COUNT: usize = 8000;
    let mut cluster = configure_with_file(3, dump(&orders(COUNT, 90)));
    cluster.nodes.iter_mut().for_each(Node::start);
    let leader = until("the leader has imported a batch", || {
        let is_importing =
            |node: &Node| node.view().is_ok_and(|view| view.is_leader() && view.applied_index > Some(3));
        cluster.nodes.iter().position(is_importing).ok_or_else(|| "not yet".to_owned())
    });
    cluster.nodes[leader].kill();
    cluster.nodes[leader].start();
    let mut waiting = cluster.addrs();
    until_within(Duration::from_secs(120), "every node serves", || {
        waiting.retain(|addr| match Request::get("/eureka/apps/ORDERS").accept_json().send(*addr) {
            Ok(response) if response.status != 503 => {
                assert_eq!(response.status, 200);
                assert_eq!(response.value()["application"]["instance"].as_array().map(Vec::len), Some(COUNT));
                false
            }
            _ => true,
        });
        waiting.is_empty().then_some(()).ok_or_else(|| format!("{waiting:?}"))
    });
    cluster.assert_states_equal();
}

#[test]
fn imported_instance_expires_unless_its_client_renews_it() {
    let mut cluster = configure_with_file(1, dump(&orders(2, 4)));
    cluster.start_nodes();
    let addr = cluster.addrs()[0];
    until("only the renewed instance remains", || {
        assert_eq!(Document::new("ORDERS", "o-1").renew().expect(addr).status, 200);
        let ids = ids(addr);
        (ids == ["o-1"]).then_some(()).ok_or_else(|| format!("{ids:?}"))
    });
}
