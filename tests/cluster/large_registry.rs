//! Every subcommand works with the largest registry that the manual sizes a cluster for.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Connection, Document, free_addr, run, until};
use serde_json::json;

/// Its table of commands is generated.
const CLI_REFERENCE: &str = include_str!("../../docs/reference/cli.md");
const INSTANCES: usize = 100_000;
const WRITERS: usize = 50;
/// They read no registry, or need root.
const EXEMPT_COMMANDS: [&str; 7] = ["dev", "init", "install", "config", "hash", "completions", "man"];

/// `BIG` has 20,000 instances, half of them with version 1. Each document is as large as Spring's.
fn populate(addr: SocketAddr) {
    let write = |first: usize| {
        let mut connection = Connection::open(addr, Duration::from_secs(60)).unwrap();
        for number in (first..INSTANCES).step_by(WRITERS) {
            let app = if number < 20_000 { "BIG".to_owned() } else { format!("APP{}", number % 1000) };
            let metadata = json!({"version": (number % 2).to_string(), "routes": "/orders/**,".repeat(50)});
            let document =
                Document::new(&app, &format!("pod-{number}")).lease_secs(3600).set("metadata", metadata);
            until("it is registered", || {
                connection.send(&document.register().bytes(addr)).unwrap();
                let status = connection.receive("POST").unwrap().status;
                if status == 204 { Ok(()) } else { Err(status.to_string()) }
            });
        }
    };
    thread::scope(|scope| {
        for first in 0..WRITERS {
            scope.spawn(move || write(first));
        }
    });
}

#[test]
#[ignore = "slow; needs an optimized build"]
fn every_subcommand_works_with_100_000_instances() {
    let mut cluster = Cluster::start_with_production_timers(1, &[]);
    let target = Cluster::start_with_production_timers(1, &[]);
    let addr = cluster.addrs()[0];
    populate(addr);
    cluster.nodes[0].restart();
    cluster.nodes[0].wait_ready();
    let mut covered = BTreeSet::from(["serve".to_owned()]);
    let mut check = |line: &str, expected: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        let started_at = Instant::now();
        let output = run(&words);
        println!("{:>6.2} s  {line}", started_at.elapsed().as_secs_f64());
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{line}: {stderr}");
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(expected),
            "{line} lacks {expected}: {stderr}"
        );
        covered.insert(words[0].to_owned());
    };

    let backup = cluster.scratch("backup").display().to_string();
    for (line, expected) in [
        ("get", "pod-99999"),
        ("get -o json", "pod-99999"),
        ("get apps", "20000"),
        ("get BIG --match version=1", "pod-19999"),
        ("describe BIG pod-7", "UP"),
        ("wait BIG --healthy 20000", "20000 healthy"),
        ("drain BIG --match version=1 --settle 0s --known-callers", "10000 instances"),
        ("get overrides", "BIG"),
        ("put-status BIG --match version=1 remove", "10000 instances"),
        ("put-status --match version=1 APP1 down --force", "80 instances"),
        ("put-status BIG pod-7 down", "DOWN"),
        // BIG has exceeded its allowance in the history, and APP1 has not.
        ("get changes BIG --kind put_back", "and others"),
        ("get changes APP1 --kind overridden", "pod-20001"),
        ("get changes APP1 --kind overridden", "pod-99001"),
        ("get readers", ""),
        ("get holds", ""),
        ("alert list", ""),
        ("cluster status", "leader"),
        ("health", ""),
        ("whoami", ""),
        (&format!("backup --out {backup}"), ""),
        ("delete BIG pod-7", "pod-7"),
        ("delete APP2 --all", ""),
        ("bench fetch --duration 1s --warm-up 0s --instances 10 --connections 1", ""),
    ] {
        check(&format!("{line} --urls http://{addr}"), expected);
    }
    check(&format!("run --app BIG --port {} --urls http://{addr} -- sleep 1", free_addr().port()), "");
    check(&format!("import --from http://{addr}/eureka --to http://{}", target.addrs()[0]), "");
    check(&format!("get --urls http://{}", target.addrs()[0]), "pod-99999");
    check(&format!("backup verify {backup}"), "");
    let restored = cluster.scratch("restored").display().to_string();
    let node = format!("--data-dir {restored} --node-id 1");
    check(&format!("restore --in {backup} {node} --initial-cluster 1=127.0.0.1:1 --same-name"), "");
    check(&format!("recover --data-dir {restored} --members 1=127.0.0.1:2 --yes"), "");

    covered.extend(EXEMPT_COMMANDS.map(str::to_owned));
    let rows = CLI_REFERENCE.lines().take_while(|line| !line.starts_with("<!-- END GENERATED"));
    let names = rows.filter_map(|row| row.strip_prefix("| `")?.split(['`', ' ']).next());
    let all = names.map(str::to_owned).collect();
    assert_eq!(covered, all);
}
