//! `max_registry_bytes`: a faulty client can neither exhaust a node's memory nor lock other clients out.

mod every_route;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::arbitrary::noise;
use rs_registry_testkit::{
    Cluster, Document, MetricSamples, Node, Request, Response, StopOnDrop, TestDir, Timers, applications,
    run, run_err, run_ok, until,
};
use serde_json::{Value, json};

use super::membership::{cluster_command, joining_node, replacement};

const LEASE_SECS: u32 = 3600;

fn large(app: &str, number: usize) -> Document {
    let document = Document::new(app, &format!("job-{number}")).lease_secs(LEASE_SECS);
    document
        .set("vipAddress", "runaway".into())
        .set("metadata", json!({"routes": noise(number as u64, 30_000)}))
}

/// Repeats a write until the quota rejects it. Returns the number of accepted ones.
fn fill(mut write: impl FnMut(usize) -> Response) -> usize {
    for number in 0..5000 {
        let response = write(number);
        if response.status == 409 {
            assert!(response.text().contains("max_registry_bytes"), "{}", response.text());
            return number;
        }
        assert_eq!(response.status, 204, "{}", response.text());
    }
    panic!("no write was rejected");
}

fn replicate(addr: SocketAddr, document: &Document, is_import: bool) -> Value {
    let body: Value = serde_json::from_str(&document.json()).unwrap();
    let item = json!({"appName": document.app, "id": document.id, "action": "Register", "instanceInfo": body["instance"]});
    let request =
        Request::post("/eureka/peerreplication/batch").header("x-registry-import", &is_import.to_string());
    let response =
        request.accept_json().json(json!({"replicationList": [item]}).to_string()).expect_available(addr);
    response.value()["responseList"][0].clone()
}

#[test]
fn full_application_is_rejected_on_every_path_and_can_be_removed() {
    let mut cluster = Cluster::start_with(3, &["--max-registry-bytes", "4MiB"]);
    let addr = cluster.addrs()[cluster.follower()];
    let url = format!("http://{addr}");
    let status = |request: Request| request.expect_available(addr).status;
    assert!(!run_ok(&["cluster", "status", "--urls", &url]).contains("max_registry_bytes"));
    let accepted = fill(|number| large("RUNAWAY", number).register().expect_available(addr));
    assert_eq!(accepted, 16);

    let known = large("RUNAWAY", 0);
    let extra = large("RUNAWAY", accepted);
    assert_eq!(status(Request::put(&format!("{}/metadata?more={}", known.path(), noise(0, 30_000)))), 409);
    assert_eq!(replicate(addr, &extra, false), json!({"statusCode": 200}));
    let imported = replicate(addr, &extra, true);
    assert_eq!(imported["statusCode"], 507);
    assert!(
        imported["reason"].as_str().unwrap().contains("the largest application is RUNAWAY"),
        "{imported}"
    );
    assert_eq!(status(extra.read()), 404);
    assert_eq!(MetricSamples::scrape(addr).value("rs_registry_quota_rejections_total"), 4.0);

    assert_eq!(status(known.renew()), 200);
    assert_eq!(status(Request::put(&format!("{}/metadata?routes={}", known.path(), noise(1, 30_000)))), 200);
    assert_eq!(status(Request::put(&format!("{}/status?value=OUT_OF_SERVICE", known.path()))), 200);
    assert_eq!(status(known.cancel()), 200);
    assert_eq!(status(known.set("ipAddr", "127.100.100.100".into()).register()), 204);
    assert_eq!(status(Document::new("ORDERS", "orders-1").register()), 204);
    let lane = "/eureka/lane-dev/apps/RUNAWAY";
    assert_eq!(
        fill(|number| Request::post(lane).json(large("RUNAWAY", number).json()).expect_available(addr)),
        3
    );

    for command in [["cluster", "status"], ["get", "alerts"]] {
        until("the warning names the application", || {
            let output = run_ok(&[command[0], command[1], "--urls", &url]);
            if output.contains("the largest application is RUNAWAY") { Ok(()) } else { Err(output) }
        });
    }

    cluster.assert_states_equal();
    cluster.kill_together(&[0, 1, 2]);
    for node in &mut cluster.nodes {
        node.spec.extra_flags = vec!["--max-registry-bytes=1MiB".to_owned()];
    }
    cluster.start_nodes();
    assert_eq!(status(large("RUNAWAY", 1).register()), 204);
    assert_eq!(applications(addr)["RUNAWAY"].len(), accepted);

    assert_eq!(run(&["delete", "runaway", "--urls", &url]).status.code(), Some(2));
    assert_eq!(
        run_ok(&["delete", "runaway", "--all", "--urls", &url]),
        "deregistered 16 instances of runaway\n"
    );
    assert_eq!(applications(addr).into_keys().collect::<Vec<_>>(), ["ORDERS"]);
    assert!(run_err(&["delete", "runaway", "--all", "--urls", &url]).contains("not found"));
}

#[test]
fn largest_node_enforces_the_smallest_quota_even_while_that_node_is_down() {
    let mut cluster = Cluster::start_prepared(3, |specs| {
        specs[2].extra_flags = vec!["--max-registry-bytes=2MiB".to_owned()];
    });
    let addr = cluster.addrs()[0];
    let wait_for_quota = |is_expected: fn(f64) -> bool| {
        until("the quota is adopted", || {
            let quota = MetricSamples::scrape(addr).value("rs_registry_quota_bytes");
            if is_expected(quota) { Ok(()) } else { Err(format!("it is {quota}")) }
        });
    };
    wait_for_quota(|quota| quota == f64::from(2 << 20));
    cluster.nodes[2].kill();
    let accepted = fill(|number| large("RUNAWAY", number).register().expect_available(addr));
    let rejected = large("RUNAWAY", accepted).register();
    let error = rejected.expect_available(addr).text();
    assert!(error.contains("of 2.0 MiB (max_registry_bytes of node 3)"), "{error}");

    cluster.nodes[2].spec.extra_flags.clear();
    cluster.nodes[2].start();
    wait_for_quota(|quota| quota > f64::from(2 << 20));
    assert_eq!(rejected.expect_available(addr).status, 204);
}

#[test]
fn full_cluster_admits_only_nodes_with_a_similar_quota() {
    const TOO_SMALL: &str = "its max_registry_bytes, 1.0 MiB, would become the quota of the whole cluster";
    let mut cluster = Cluster::start_with(3, &["--max-registry-bytes=4MiB"]);
    let addr = cluster.addrs()[0];
    fill(|number| large("RUNAWAY", number).register().expect_available(addr));
    let with_quota = |mut node: Node, quota: &str| {
        node.spec.extra_flags.push(format!("--max-registry-bytes={quota}"));
        node.start();
        node
    };

    let waiting = with_quota(joining_node(&cluster, 4, "--join"), "1MiB");
    waiting.wait_for_log("serving");
    let member = format!("4={}", waiting.spec.peer);
    let error = cluster_command(&cluster.nodes[0], &["add-learner", &member]).unwrap_err();
    assert!(error.contains(TOO_SMALL), "{error}");
    drop(waiting);
    with_quota(joining_node(&cluster, 5, "--auto-join"), "1MiB").wait_unready(TOO_SMALL);
    cluster.nodes[2].kill();
    with_quota(Node::new(replacement(&cluster, 6, 3)), "1MiB").wait_unready(TOO_SMALL);
    assert_eq!(Document::new("ORDERS", "orders-1").register().expect_available(addr).status, 204);

    let _similar = with_quota(Node::new(replacement(&cluster, 7, 3)), "4000KiB");
    until("node 7 has replaced node 3", || {
        let voters = Request::get("/api/cluster").expect(addr).value()["voters"].clone();
        (voters == json!([1, 2, 7])).then_some(()).ok_or(voters.to_string())
    });
}

#[test]
fn initial_registry_must_fit() {
    let dir = TestDir::temporary();
    let applications = (0..200).map(|number| {
        let document = Document::new(&format!("APP-{number}"), "a");
        let body: Value = serde_json::from_str(&document.json()).unwrap();
        json!({"name": document.app, "instance": [body["instance"]]})
    });
    let registry = json!({"applications": {"application": applications.collect::<Vec<_>>()}});
    let file = dir.path().join("apps.json");
    std::fs::write(&file, registry.to_string()).unwrap();
    let source = format!("--initial-registry={}", file.display());
    let data_dir = format!("--data-dir={}", dir.path().join("data").display());
    let check = |quota| ["config", "check", &source, &data_dir, "--max-registry-bytes", quota];
    assert!(run_err(&check("1MiB")).contains("but max_registry_bytes is 1048576"));
    run_ok(&check("4MiB"));
}

/// Runs a faulty client against nodes that may allocate 320 MiB each, with twice the default quota.
fn survives(faulty_client: impl FnOnce(&[SocketAddr])) {
    let mut cluster = Cluster::start_prepared(3, |specs| {
        for spec in specs {
            spec.timers = Timers::Production;
            spec.extra_flags = vec!["--max-registry-bytes=128MiB".to_owned()];
            spec.wrapper = vec!["prlimit".to_owned(), "--core=0".to_owned(), format!("--data={}", 320 << 20)];
        }
    });
    let addrs = cluster.addrs();
    let orders = Document::new("ORDERS", "orders-1").lease_secs(LEASE_SECS);
    assert_eq!(orders.register().expect_available(addrs[0]).status, 204);
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(&is_done);
        scope.spawn(|| {
            for addr in addrs.iter().cycle().take_while(|_| !is_done.load(Ordering::Relaxed)) {
                assert_eq!(orders.renew().expect(*addr).status, 200);
                thread::sleep(Duration::from_millis(100));
            }
        });
        faulty_client(&addrs);
        read_everything(addrs[0]);
    });
    assert_eq!(Document::new("ORDERS", "orders-2").register().expect_available(addrs[1]).status, 204);
    cluster.assert_states_equal();
    assert!(cluster.nodes.iter_mut().all(|node| node.is_running()));
    cluster.kill_together(&[0, 1, 2]);
    cluster.start_nodes();
    assert_eq!(orders.renew().expect_available(addrs[2]).status, 200);
    cluster.assert_states_equal();
    assert!(cluster.nodes.iter_mut().all(|node| node.is_running()));
}

fn read_everything(addr: SocketAddr) {
    let get = |path| Request::get(path).read_timeout(Duration::from_secs(60));
    for path in ["/eureka/apps", "/eureka/apps/delta", "/eureka/apps/RUNAWAY", "/eureka/vips/runaway"] {
        for request in [get(path).accept_json(), get(path).accept_xml()] {
            let plain = request.expect_available(addr);
            assert!(matches!(plain.status, 200 | 404), "{path}: {}", plain.status);
            assert_eq!(plain.header("content-length"), Some(plain.body.len().to_string().as_str()));
            assert_eq!(request.header("Accept-Encoding", "gzip").expect_available(addr).status, plain.status);
        }
    }
    let instances = MetricSamples::scrape(addr).sum("rs_registry_instances");
    assert_eq!(
        get("/api/prometheus").expect_available(addr).value().as_array().unwrap().len() as f64,
        instances
    );
    assert_eq!(get("/api/backup").expect_available(addr).status, 200);
}

#[test]
#[ignore = "needs an optimized server"]
fn memory_limit_holds_with_new_ids() {
    survives(|addrs| {
        let accepted = fill(|number| large("RUNAWAY", number).register().expect_available(addrs[number % 3]));
        assert!(accepted > 450, "{accepted}");
    });
}

#[test]
#[ignore = "needs an optimized server"]
fn memory_limit_holds_with_new_applications() {
    survives(|addrs| {
        fill(|number| large(&format!("JOB-{number}"), number).register().expect_available(addrs[number % 3]));
    });
}

#[test]
#[ignore = "needs an optimized server"]
fn memory_limit_holds_with_deregistrations() {
    survives(|addrs| {
        fill(|number| {
            let document = large("RUNAWAY", number);
            let response = document.register().expect_available(addrs[number % 3]);
            document.cancel().expect_available(addrs[number % 3]);
            response
        });
    });
}

#[test]
#[ignore = "needs an optimized server"]
fn memory_limit_holds_with_changing_metadata() {
    survives(|addrs| {
        let versions = [1, 2].map(|seed| {
            large("RUNAWAY", 0).set("metadata", json!({"routes": noise(seed, 60_000)})).register()
        });
        for number in 0..6000 {
            assert_eq!(versions[number % 2].expect_available(addrs[number % 3]).status, 204);
        }
    });
}
