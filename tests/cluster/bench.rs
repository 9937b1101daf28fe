//! Runs `rs-registry bench` against a cluster. Each workload must succeed and deregister its instances.

use std::net::SocketAddr;
use std::process::{Command, Output};
use std::time::Duration;
use std::{fs, thread};

use rs_registry_testkit::test_ca::{CertFiles, TestCa, tls_client_config};
use rs_registry_testkit::{
    Applications, Cluster, MetricSamples, SERVER, TestDir, applications, free_addr, until,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

const INSTANCES: usize = 50;

#[test]
#[ignore = "slow"]
fn every_workload_succeeds_and_cleans_up() {
    let cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let workloads = [
        ("register", vec![]),
        ("renew", vec![]),
        ("renew", vec!["--rate", "200", "--document", "small"]),
        ("fetch", vec![]),
        ("fetch", vec!["--resource", "app", "--no-gzip"]),
        ("fetch", vec!["--resource", "instance"]),
        ("delta", vec![]),
        ("visible", vec!["--rate", "50"]),
        ("paced", vec!["--renew-interval", "1", "--fetch-interval", "1"]),
    ];
    for (workload, options) in workloads {
        let output = bench(&addrs, workload, &options).output().expect("run bench");
        let report = report(workload, &output);
        assert_eq!(report["workload"], workload);
        for result in report["results"].as_array().expect("results") {
            assert!(result["count"].as_u64() > Some(0), "{report}");
            assert!(result["p50_ms"].as_f64() <= result["max_ms"].as_f64(), "{report}");
        }
        assert_eq!((&report["errors"], &report["cleanup"]["left"]), (&0.into(), &0.into()), "{report}");
        let cancelled = report["cleanup"]["cancelled"].as_u64().expect("cleanup count");
        match workload {
            "visible" => assert!(cancelled > INSTANCES as u64, "{report}"),
            _ => assert_eq!(cancelled, INSTANCES as u64, "{report}"),
        }
        if matches!(workload, "fetch" | "delta") {
            assert!(report["results"][0]["bytes_per_second"].as_f64() > Some(0.0), "{report}");
        }
        wait_until_empty(&addrs);
    }
}

#[test]
fn keep_flag_retains_instances_until_next_run() {
    let cluster = Cluster::start(1);
    let addrs = cluster.addrs();
    let report = report("renew", &bench(&addrs, "renew", &["--keep"]).output().expect("run bench"));
    assert_eq!(report["cleanup"], Value::Null);
    assert_eq!(instances(addrs[0]), INSTANCES);
    let output = bench(&addrs, "fetch", &[]).output().expect("run bench");
    assert!(output.status.success(), "{output:?}");
    wait_until_empty(&addrs);
}

#[test]
fn interrupted_run_cleans_up() {
    let cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let mut running =
        bench(&addrs, "visible", &["--rate", "100", "--duration", "60"]).spawn().expect("spawn bench");
    until("new instances are registered", || match instances(addrs[0]) {
        seen if seen > INSTANCES => Ok(()),
        seen => Err(format!("{seen} instances")),
    });
    let pid = Pid::from_raw(running.id().cast_signed()).expect("valid pid");
    kill_process(pid, Signal::INT).expect("send SIGINT");
    let status = running.wait().expect("wait for bench");
    assert_eq!(status.code(), Some(1));
    wait_until_empty(&addrs);
}

#[test]
fn errors_are_counted_and_fail_the_run() {
    let mut cluster = Cluster::start(1);
    let addrs = cluster.addrs();
    let run = |options: &[&str]| bench(&addrs, "renew", options).output().expect("run bench");
    let run_with_node_restart = |cluster: &mut Cluster, options: &[&str]| {
        thread::scope(|scope| {
            let renewals = || MetricSamples::scrape(addrs[0]).value("rs_registry_renewals_total");
            let before = renewals();
            let output = scope.spawn(|| run(options));
            // Errors during the registrations are retried and not counted. With more renewals than connections, one has
            // been counted as a success.
            until("the measurement has started", || match renewals() - before {
                10.0.. => Ok(()),
                seen => Err(format!("{seen} renewals")),
            });
            cluster.nodes[0].kill();
            thread::sleep(Duration::from_millis(500));
            cluster.nodes[0].start();
            output.join().expect("bench thread panicked")
        })
    };
    let output = run_with_node_restart(&mut cluster, &["--duration", "4", "--warm-up", "0"]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert!(report["errors"].as_u64() > Some(0), "{report}");
    assert!(report["results"][0]["count"].as_u64() > Some(0), "{report}");
    assert_eq!(report["cleanup"]["left"], 0, "{report}");

    let output =
        run_with_node_restart(&mut cluster, &["--duration", "4", "--warm-up", "0", "--allow-errors"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
}

/// Builds a one-second run with few connections and JSON output. `options` override the defaults.
fn bench(addrs: &[SocketAddr], workload: &str, options: &[&str]) -> Command {
    let urls: Vec<String> = addrs.iter().map(|addr| format!("http://{addr}/eureka")).collect();
    let mut command = Command::new(&*SERVER);
    command.args(["bench", workload, "--json", "--urls", &urls.join(",")]);
    let defaults = [
        ("--connections", "6".to_owned()),
        ("--instances", INSTANCES.to_string()),
        ("--instances-per-app", "20".to_owned()),
        ("--duration", "1".to_owned()),
        ("--warm-up", "1".to_owned()),
    ];
    for (flag, value) in defaults.iter().filter(|(flag, _)| !options.contains(flag)) {
        command.args([flag, value.as_str()]);
    }
    command.args(options);
    command
}

fn report(workload: &str, output: &Output) -> Value {
    assert!(output.status.success(), "{workload}: {output:?}");
    // Fails if stdout contains more than one JSON object.
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{workload}: {error}: {output:?}"))
}

fn instances(addr: SocketAddr) -> usize {
    applications(addr).values().map(|instances| instances.len()).sum()
}

/// Waits until all nodes are empty. Followers apply the last deregistrations slightly after the leader.
fn wait_until_empty(addrs: &[SocketAddr]) {
    for addr in addrs {
        until("nothing is left", || {
            let remaining: Applications = applications(*addr);
            if remaining.is_empty() { Ok(()) } else { Err(format!("{:?}", remaining.keys())) }
        });
    }
}

#[test]
fn paced_clients_use_tls_and_fail_over() {
    let ca = TestCa::new();
    let dir = TestDir::temporary();
    let (files, ca_file) = (CertFiles::issue(&ca, dir.path(), "node"), dir.path().join("ca.pem"));
    fs::write(&ca_file, ca.pem()).expect("write the CA");
    let cluster = Cluster::start_prepared(1, |specs| {
        specs[0].extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
        specs[0].credentials.tls = Some(tls_client_config(&ca));
    });
    // Half of the clients start with a server that is down.
    let urls = format!("https://{}/eureka,https://{}/eureka", cluster.addrs()[0], free_addr());
    let options = "--connection-per-client --instances 10 --renew-interval 1 --fetch-interval 2 --timeout 30 \
                   --warm-up 0 --duration 8";
    let mut command = Command::new(&*SERVER);
    command.args(["bench", "paced", "--json", "--urls", &urls]).args(options.split_whitespace());
    let report = report("paced", &command.arg("--ca-file").arg(ca_file).output().expect("run bench"));
    let count = |name: &str| {
        let mut results = report["results"].as_array().expect("results").iter();
        results.find(|it| it["name"] == name).and_then(|it| it["count"].as_u64()).expect("a count")
    };
    assert_eq!([count("register"), count("fetch")], [10, 10], "{report}");
    assert!(count("renew") > count("delta") && count("delta") > 0, "{report}");
    assert_eq!([&report["reconnects"], &report["cleanup"]["cancelled"]], [5, 10], "{report}");
}
