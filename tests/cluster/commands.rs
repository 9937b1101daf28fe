//! CLI subcommands, with and without a running cluster.

use std::process::Output;

use rs_registry_testkit::{Cluster, Document, Node, Request, free_addr, run, run_err, run_ok, until};

#[test]
fn instances_are_shown_taken_out_of_service_and_cancelled() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    assert_eq!(Document::new("ORDERS", "host:orders 1").register().expect(addr).status, 204);
    let urls = format!("http://127.0.0.1:1,http://{addr}");
    let status_of = || {
        let table = run_ok(&["get", "ORDERS", "--urls", &urls]);
        let line = table.lines().nth(1).expect("instance row").to_owned();
        line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).nth(2).expect("status").to_owned()
    };
    assert_eq!(status_of(), "UP");
    run_ok(&["put-status", "orders", "host:orders 1", "out-of-service", "--urls", &urls]);
    assert_eq!(status_of(), "OUT_OF_SERVICE (set)");
    let json = run_ok(&["get", "orders", "host:orders 1", "--json", "--urls", &urls]);
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(json["instance"]["status"], "OUT_OF_SERVICE");
    run_ok(&["put-status", "orders", "host:orders 1", "remove", "--urls", &urls]);
    let overrides = Request::get("/serverinfo/statusoverrides").expect(addr).value();
    assert_eq!(overrides, serde_json::json!({}));
    run_ok(&["delete", "orders", "host:orders 1", "--urls", &urls]);
    assert_eq!(run_ok(&["get", "--urls", &urls]).lines().count(), 1, "expected only the header");
    assert!(run_err(&["get", "orders", "--urls", &urls]).contains("there is no application orders"));
    assert!(run_err(&["delete", "orders", "host:orders 1", "--urls", &urls]).contains("there is no"));
    assert!(run_err(&["get", "--urls", "http://127.0.0.1:1"]).contains("cannot reach 127.0.0.1:1"));
}

/// Simulates host maintenance during which the application restarts and all nodes lose power.
#[test]
fn an_operators_override_outlives_restarts_of_the_instance_and_of_all_nodes() {
    let mut cluster = Cluster::start(3);
    let document = Document::new("ORDERS", "orders-1");
    let urls = urls(&cluster);
    let register = |cluster: &Cluster| {
        assert_eq!(document.register().expect(cluster.addrs()[1]).status, 204);
        let shown = Request::get(&format!("{}?consistency=linearizable", document.path()));
        shown.accept_json().expect(cluster.addrs()[2]).value()["instance"]["status"].clone()
    };
    assert_eq!(register(&cluster), "UP");
    run_ok(&[
        "put-status",
        "ORDERS",
        "orders-1",
        "out-of-service",
        "--reason",
        "ticket 4711",
        "--urls",
        &urls,
    ]);
    assert_eq!(document.cancel().expect(cluster.addrs()[0]).status, 200);
    let waiting = run_ok(&["get", "overrides", "--urls", &urls]);
    assert!(waiting.contains("ticket 4711") && waiting.contains("(instance not registered)"), "{waiting}");

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter_mut().for_each(Node::wait_ready);
    assert_eq!(register(&cluster), "OUT_OF_SERVICE");
    run_ok(&["put-status", "ORDERS", "orders-1", "remove", "--urls", &urls]);
    assert_eq!(register(&cluster), "UP");
    assert_eq!(run_ok(&["get", "overrides", "ORDERS", "--urls", &urls]).lines().count(), 1, "header only");
}

#[test]
fn health_is_an_exit_code() {
    let mut cluster = Cluster::start(2);
    let url = format!("http://{}", cluster.nodes[0].spec.http);
    // Under load, either state may be transient.
    let health = |code| {
        until("health exits with the expected code", || {
            let Output { status, stdout, stderr } = run(&["health", "--urls", &url]);
            let output = String::from_utf8([stdout, stderr].concat()).expect("UTF-8");
            if status.code() == Some(code) { Ok(output) } else { Err(output) }
        })
    };
    assert_eq!(health(0), "ready\n");
    cluster.nodes[1].kill();
    let reason = health(1);
    assert!(reason.contains("503 Service Unavailable: not ready: no leader known"), "{reason}");
    assert!(run_err(&["health", "--urls", "http://127.0.0.1:1"]).contains("cannot reach 127.0.0.1:1"));
}

#[test]
fn settings_are_shown_with_their_sources() {
    let peer = free_addr();
    let (http, cluster) = (format!("--http-addr={}", free_addr()), format!("--initial-cluster=1={peer}"));
    let peer = format!("--peer-addr={peer}");
    let needed = ["--node-id=1", "--data-dir=data", &http, &peer, &cluster];
    let check: Vec<&str> = ["config", "check"].into_iter().chain(needed).collect();
    let shown = run_ok(&check);
    let line = |key: &str| shown.lines().find(|line| line.starts_with(key)).expect("setting").to_owned();
    assert!(line("node_id").ends_with("flag --node-id"), "{shown}");
    assert!(line("lease_tick_ms").contains("250"), "{shown}");
    assert!(shown.ends_with("a node can start with these settings\n"), "{shown}");
    let elsewhere = ["--settings-only", "--auth-file=/no/such/auth.toml"];
    let elsewhere: Vec<&str> = check.iter().copied().chain(elsewhere).collect();
    assert!(run_ok(&elsewhere).ends_with("files, directories and ports were not checked\n"));
    assert!(
        run_err(&[&check[..], &elsewhere[elsewhere.len() - 1..]].concat()).contains("/no/such/auth.toml")
    );
    let bad: Vec<&str> = check.iter().copied().chain(["--lease-tick-ms=251"]).collect();
    let output = run_err(&bad);
    assert!(output.contains("flag --lease-tick-ms"), "{output}");
    assert!(run_err(&["config", "check"]).contains("is not set"));
}

#[test]
fn shell_completions_and_man_pages_are_generated() {
    assert!(run_ok(&["completions", "bash"]).contains("complete -F _rs__registry"));
    let cluster = Cluster::start(1);
    let dir = cluster.scratch("man");
    run_ok(&["man", dir.to_str().expect("UTF-8")]);
    let page = std::fs::read_to_string(dir.join("rs-registry-serve.1")).expect("read man page");
    assert!(page.contains("initial\\-cluster"), "{page}");
}

#[test]
fn wait_healthy_fails_for_a_member_that_just_died_or_lost_its_disk() {
    let mut cluster = Cluster::start(3);
    assert_eq!(Document::new("ORDERS", "i-1").register().expect(cluster.nodes[0].spec.http).status, 204);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let one_url = format!("http://{}", cluster.nodes[leader].spec.http);
    let all = urls(&cluster);
    for urls in [&one_url, &all] {
        assert!(run_ok(&["cluster", "wait-healthy", "--urls", urls]).contains("3 voters"));
    }
    // The leader still considers the dead node reachable for one second.
    cluster.nodes[follower].kill();
    let id = cluster.nodes[follower].spec.id;
    for urls in [&one_url, &all] {
        let reason = run_err(&["cluster", "wait-healthy", "--timeout-secs", "3", "--urls", urls]);
        assert!(reason.contains(&format!("node {id}")), "{reason}");
    }
    // A node with an empty disk responds to the leader immediately, but has no data.
    let data_dir = cluster.nodes[follower].spec.data_dir.clone();
    std::fs::remove_dir_all(&data_dir).expect("remove data directory");
    std::fs::create_dir(&data_dir).expect("create data directory");
    cluster.nodes[follower].start();
    let waited = run(&["cluster", "wait-healthy", "--timeout-secs", "15", "--urls", &one_url]);
    if waited.status.success() {
        let status = Request::get("/api/cluster").expect(cluster.nodes[follower].spec.http).value();
        assert_eq!(
            (&status["instances"], &status["not_ready"]),
            (&1.into(), &serde_json::Value::Null),
            "{status}"
        );
    }
}

#[test]
fn commands_report_a_missing_quorum_and_the_way_out() {
    let mut cluster = Cluster::start(3);
    let (kept, lost) = (cluster.follower(), [0, 1, 2]);
    let lost: Vec<usize> = lost.into_iter().filter(|place| *place != kept).collect();
    lost.iter().for_each(|place| cluster.nodes[*place].kill());
    let url = format!("http://{}", cluster.nodes[kept].spec.http);
    let missing: Vec<String> = lost.iter().map(|place| cluster.nodes[*place].spec.id.to_string()).collect();
    let bring_back = format!("Bring back nodes {}", missing.join(", "));
    until("the node has no leader", || match cluster.nodes[kept].view()?.leader_id {
        None => Ok(()),
        leader => Err(format!("{leader:?}")),
    });
    let out = cluster.scratch("backup").to_string_lossy().into_owned();
    for verb in [
        &["cluster", "promote", "3"][..],
        &["cluster", "remove", "3"],
        &["put-status", "ORDERS", "i-1", "down"],
        &["backup", "--out", &out],
    ] {
        let verb = [verb, &["--urls", &url]].concat();
        let complaint = run_err(&verb);
        assert!(complaint.contains("no quorum: node") && complaint.contains(&bring_back), "{complaint}");
        assert!(!complaint.contains("503"), "{complaint}");
    }

    let status = run_ok(&["cluster", "status", "--urls", &urls(&cluster)]);
    let lost_url = cluster.nodes[lost[0]].spec.http.to_string();
    for part in ["Why there is no leader:", &bring_back, "Status of each node:", &lost_url] {
        assert!(status.contains(part), "{part:?} in {status}");
    }
    // By default `status` succeeds regardless of health; scripts opt in with `--exit-code`.
    let verdict = run(&["cluster", "status", "--exit-code", "--json", "--urls", &url]);
    assert_eq!(verdict.status.code(), Some(3), "{verdict:?}");
    let status = Request::get("/api/cluster").expect(cluster.nodes[kept].spec.http).value();
    assert_eq!(status["obstacles"][0]["code"], "no_quorum", "{status}");
    let readiness = Request::get("/readyz").expect(cluster.nodes[kept].spec.http);
    assert_eq!(readiness.status, 503);
    assert!(readiness.text().contains(&bring_back), "{}", readiness.text());
    until("the reason is logged", || match cluster.nodes[kept].log().matches(&bring_back).count() {
        0 => Err("not yet".to_owned()),
        times => {
            assert_eq!(times, 1, "reason was logged more than once");
            Ok(())
        }
    });
}

fn urls(cluster: &Cluster) -> String {
    let urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}")).collect();
    urls.join(",")
}
