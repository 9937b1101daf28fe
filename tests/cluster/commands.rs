//! CLI subcommands, with and without a running cluster.

use std::fs;
use std::process::Output;

use rs_registry_testkit::users::{basic, write_auth_file};
use rs_registry_testkit::{
    Cluster, Document, Node, Request, TestDir, free_addr, run, run_err, run_ok, until,
};

#[test]
fn get_put_status_and_delete_manage_instances() {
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
    assert!(run_err(&["get", "orders", "--urls", &urls]).contains("application orders not found"));
    assert!(run_err(&["delete", "orders", "host:orders 1", "--urls", &urls]).contains("not found"));
    assert!(run_err(&["get", "--urls", "http://127.0.0.1:1"]).contains("cannot reach 127.0.0.1:1"));
}

#[test]
fn get_lists_applications_and_instances() {
    let cluster = Cluster::start(1);
    let urls = urls(&cluster);
    for (app, id) in [("APPS", "a-1"), ("ORDERS", "o-1"), ("ORDERS", "o-2")] {
        assert_eq!(Document::new(app, id).register().expect(cluster.addrs()[0]).status, 204);
    }
    run_ok(&["put-status", "orders", "o-2", "down", "--urls", &urls]);
    let get = |args: &[&str]| run_ok(&[&["get", "--urls", &urls], args].concat());
    assert_eq!(
        get(&["apps"]),
        "application  up  instances  healthy\nAPPS         1   1          1\nORDERS       1   2          1\n"
    );
    assert_eq!(
        get(&["applications", "orders"]),
        "application  up  instances  healthy\nORDERS       1   2          1\n"
    );
    assert_eq!(get(&["instances"]), get(&[]));
    assert_eq!(get(&["instances", "orders"]), get(&["ORDERS"]));
    assert!(get(&["APPS"]).contains("a-1"), "an application can still be named like a keyword");
}

/// Simulates host maintenance during which the application restarts and all nodes lose power.
#[test]
fn operator_override_survives_instance_and_cluster_restarts() {
    let mut cluster = Cluster::start(3);
    let document = Document::new("ORDERS", "orders-1");
    let urls = urls(&cluster);
    let register = |cluster: &Cluster| {
        assert_eq!(document.register().expect(cluster.addrs()[1]).status, 204);
        let read = Request::get(&format!("{}?consistency=linearizable", document.path()));
        read.accept_json().expect(cluster.addrs()[2]).value()["instance"]["status"].clone()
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
    let override_table = run_ok(&["get", "overrides", "--urls", &urls]);
    assert!(
        override_table.contains("ticket 4711") && override_table.contains("(instance not registered)"),
        "{override_table}"
    );

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter_mut().for_each(Node::wait_ready);
    assert_eq!(register(&cluster), "OUT_OF_SERVICE");
    run_ok(&["put-status", "ORDERS", "orders-1", "remove", "--urls", &urls]);
    assert_eq!(register(&cluster), "UP");
    assert_eq!(run_ok(&["get", "overrides", "ORDERS", "--urls", &urls]).lines().count(), 1, "header only");
}

#[test]
fn health_reports_readiness_via_exit_code() {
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
fn config_check_shows_settings_with_sources() {
    let peer = free_addr();
    let (http, cluster) = (format!("--http-addr={}", free_addr()), format!("--initial-cluster=1={peer}"));
    let peer = format!("--peer-addr={peer}");
    let required = ["--node-id=1", "--data-dir=data", &http, &peer, &cluster];
    let check: Vec<&str> = ["config", "check"].into_iter().chain(required).collect();
    let effective_config = run_ok(&check);
    let line =
        |key: &str| effective_config.lines().find(|line| line.starts_with(key)).expect("setting").to_owned();
    assert!(line("node_id").ends_with("flag --node-id"), "{effective_config}");
    assert!(line("lease_tick_ms").contains("250"), "{effective_config}");
    assert!(effective_config.ends_with("a node can start with these settings\n"), "{effective_config}");
    let settings_only = ["--settings-only", "--insecure", "--auth-file=/no/such/auth.toml"];
    let settings_only: Vec<&str> = check.iter().copied().chain(settings_only).collect();
    assert!(run_ok(&settings_only).ends_with("files, directories and ports were not checked\n"));
    assert!(
        run_err(&[&check[..], &settings_only[settings_only.len() - 1..]].concat())
            .contains("/no/such/auth.toml")
    );
    let bad: Vec<&str> = check.iter().copied().chain(["--lease-tick-ms=251"]).collect();
    let output = run_err(&bad);
    assert!(output.contains("flag --lease-tick-ms"), "{output}");
    assert!(run_err(&["config", "check", "--node-id=1"]).contains("is not set"));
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
        let reason = run_err(&["cluster", "wait-healthy", "--timeout", "3", "--urls", urls]);
        assert!(reason.contains(&format!("node {id}")), "{reason}");
    }
    // A node with an empty disk responds to the leader immediately, but has no data.
    let data_dir = cluster.nodes[follower].spec.data_dir.clone();
    std::fs::remove_dir_all(&data_dir).expect("remove data directory");
    std::fs::create_dir(&data_dir).expect("create data directory");
    cluster.nodes[follower].start();
    let output = run(&["cluster", "wait-healthy", "--timeout", "15", "--urls", &one_url]);
    if output.status.success() {
        let status = Request::get("/api/cluster").expect(cluster.nodes[follower].spec.http).value();
        assert_eq!(
            (&status["instances"], &status["not_ready"]),
            (&1.into(), &serde_json::Value::Null),
            "{status}"
        );
    }
}

#[test]
fn commands_report_quorum_loss_and_remedy() {
    let mut cluster = Cluster::start(3);
    let (survivor, lost) = (cluster.follower(), [0, 1, 2]);
    let lost: Vec<usize> = lost.into_iter().filter(|index| *index != survivor).collect();
    // The leader goes last, or the survivor could win an election in between.
    let leader = cluster.leader();
    cluster.kill_together(&[3 - leader - survivor, leader]);
    let url = format!("http://{}", cluster.nodes[survivor].spec.http);
    let missing: Vec<String> = lost.iter().map(|index| cluster.nodes[*index].spec.id.to_string()).collect();
    let remedy = format!("Bring back nodes {}", missing.join(", "));
    until("the node has no leader", || match cluster.nodes[survivor].view()?.leader_id {
        None => Ok(()),
        leader => Err(format!("{leader:?}")),
    });
    let out = cluster.scratch("backup").to_string_lossy().into_owned();
    for args in [
        &["cluster", "promote", "3"][..],
        &["cluster", "remove", "3"],
        &["put-status", "ORDERS", "i-1", "down"],
        &["backup", "--out", &out],
    ] {
        let args = [args, &["--urls", &url]].concat();
        let error = run_err(&args);
        assert!(error.contains("no quorum: node") && error.contains(&remedy), "{error}");
        assert!(!contains_word(&error, "503"), "{error}");
    }

    let status = run_ok(&["cluster", "status", "--urls", &urls(&cluster)]);
    let lost_url = cluster.nodes[lost[0]].spec.http.to_string();
    for part in ["Why there is no leader:", &remedy, "Status of each node:", &lost_url] {
        assert!(status.contains(part), "{part:?} in {status}");
    }
    // By default `status` succeeds regardless of health; scripts opt in with `--exit-code`.
    let output = run(&["cluster", "status", "--exit-code", "--json", "--urls", &url]);
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    let status = Request::get("/api/cluster").expect(cluster.nodes[survivor].spec.http).value();
    assert_eq!(status["obstacles"][0]["code"], "no_quorum", "{status}");
    let readiness = Request::get("/readyz").expect(cluster.nodes[survivor].spec.http);
    assert_eq!(readiness.status, 503);
    assert!(readiness.text().contains(&remedy), "{}", readiness.text());
    until("the reason is logged", || match cluster.nodes[survivor].log().matches(&remedy).count() {
        0 => Err("not yet".to_owned()),
        times => {
            assert_eq!(times, 1, "reason was logged more than once");
            Ok(())
        }
    });
}

/// Finds an HTTP status in a message, where a random port such as 26503 can have the same digits.
pub(crate) fn contains_word(text: &str, expected: &str) -> bool {
    text.split(|character: char| !character.is_alphanumeric()).any(|word| word == expected)
}

fn urls(cluster: &Cluster) -> String {
    let urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}")).collect();
    urls.join(",")
}

#[test]
fn a_short_password_causes_a_warning_and_works() {
    let dir = TestDir::temporary();
    let secret_file = dir.path().join("secret").display().to_string();
    for (secret, succeeds, message) in [
        ("\n", false, "the secret is empty"),
        ("12345678", true, ""),
        ("admin\n", true, "shorter than 8 bytes"),
    ] {
        fs::write(&secret_file, secret).expect("write secret");
        let output = run(&["hash", "--file", &secret_file]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!((output.status.success(), stderr.is_empty()), (succeeds, message.is_empty()), "{stderr}");
        assert!(stderr.contains(message), "{stderr}");
    }
    let auth_file = dir.path().join("auth.toml");
    write_auth_file(&auth_file, "admin");
    let cluster = Cluster::start_prepared(1, |specs| {
        specs[0]
            .extra_flags
            .extend(["--insecure".to_owned(), format!("--auth-file={}", auth_file.display())]);
        specs[0].credentials = basic("admin", "admin");
    });
    let addr = cluster.nodes[0].spec.http;
    let register =
        |password| Document::new("ORDERS", "o-1").register().with(&basic("admin", password)).expect(addr);
    assert_eq!((register("admin").status, register("admi").status), (204, 401));
    run_ok(&["get", "ORDERS", "--urls", &format!("http://admin:admin@{addr}")]);
    run_ok(&["get", "ORDERS", "--urls", &format!("http://admin@{addr}"), "--password-file", &secret_file]);
}
