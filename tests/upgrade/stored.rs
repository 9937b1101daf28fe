//! The current version opens the data directories and backups of the released version.

use std::net::SocketAddr;
use std::process::Command;

use rs_registry_testkit::{
    Applications, Cluster, Document, Node, NodeSpec, Program, RELEASED, Request, applications, free_addr,
    run_ok, until,
};
use serde_json::{Value, json};

use super::programs::{SHORT_LOG, assert_upgraded, start_released};
use super::work::work;

/// The client-visible state of a registry.
#[derive(Debug, PartialEq)]
struct Shown {
    applications: Applications,
    recent: Value,
    overrides: Value,
}

fn shown(addr: SocketAddr) -> Shown {
    let mut recent = Request::get("/eureka/apps/delta").accept_json().expect(addr).value();
    let recent = recent["applications"]["application"].take();
    Shown {
        applications: applications(addr),
        recent: in_one_order(recent),
        overrides: Request::get("/serverinfo/statusoverrides").expect(addr).value(),
    }
}

/// Normalizes the delta order: the release sorts by time, while the current version lists removals last.
fn in_one_order(mut recent: Value) -> Value {
    for application in recent.as_array_mut().into_iter().flatten() {
        let instances = application["instance"].as_array_mut().expect("instance list");
        instances.sort_by_key(|instance| instance["instanceId"].to_string());
    }
    recent
}

/// Starts a cluster of the released version whose nodes have both snapshots and newer log entries.
fn start_worked() -> (Cluster, Shown) {
    let mut cluster = start_released(&SHORT_LOG);
    work(&cluster.addrs(), "STORED", 45);
    until("every node has purged its log", || {
        let views = cluster.settled();
        views.iter().all(|view| view.purged_index > Some(0)).then_some(()).ok_or(format!("{views:?}"))
    });
    let shown = shown(cluster.addrs()[0]);
    assert!(shown.applications["STORED"].len() > 10, "{shown:?}");
    assert!(!shown.recent.as_array().expect("application list").is_empty());
    assert!(shown.overrides.to_string().contains("OUT_OF_SERVICE"));
    (cluster, shown)
}

#[test]
#[ignore = "needs the released program: tests/upgrade/run.sh"]
fn data_directories_open_with_everything_in_them() {
    let (mut cluster, before) = start_worked();
    // One node is stopped cleanly, and the others are killed.
    assert!(cluster.nodes[0].terminate().success());
    for node in &mut cluster.nodes {
        node.kill();
        node.spec.program = Program::Built;
    }
    cluster.start_nodes();
    for addr in cluster.addrs() {
        assert_eq!(shown(addr), before);
    }
    assert_upgraded(&mut cluster);
    work(&cluster.addrs(), "AFTER", 5);
    cluster.assert_states_equal();
}

#[test]
#[ignore = "needs the released program: tests/upgrade/run.sh"]
fn an_outage_and_its_acknowledgment_survive_the_upgrade() {
    let mut cluster = start_released(&[]);
    let addr = cluster.addrs()[0];
    assert_eq!(Document::new("VAULT", "a").lease_secs(1).register().expect(addr).status, 204);
    let body = r#"{"key": "application VAULT", "who": "Ann"}"#;
    // Releases before format 6 persist neither the alert nor its acknowledgment.
    let is_remembered =
        Request::get("/api/cluster").expect(addr).value()["newest_format"].as_u64() >= Some(6);
    until("the lease expires", || applications(addr).is_empty().then_some(()).ok_or(String::new()));
    if is_remembered {
        assert_eq!(Request::post("/api/troubles").json(body).expect(addr).status, 204);
    }
    // The second restart loads the migrated state from disk.
    for _ in 0..2 {
        for node in &mut cluster.nodes {
            assert!(node.terminate().success());
            node.spec.program = Program::Built;
        }
        cluster.start_nodes();
        assert_upgraded(&mut cluster);
        let alerts = Request::get("/api/alerts?app=VAULT").expect(addr).value();
        let expected = if is_remembered { json!(["critical", "Ann"]) } else { json!([null, null]) };
        assert_eq!(
            json!([alerts["alerts"][0]["severity"], alerts["alerts"][0]["acknowledgment"]["who"]]),
            expected
        );
        assert!(!cluster.nodes[0].log().contains("stored state is inconsistent"));
    }
}

#[test]
#[ignore = "needs the released program: tests/upgrade/run.sh"]
fn an_upgrade_can_be_taken_back_while_the_format_is_held() {
    let (mut cluster, _) = start_worked();
    let format = Request::get("/api/cluster").expect(cluster.addrs()[0]).value()["format"].to_string();
    let held = ["--max-format".to_owned(), format];
    let replace = |cluster: &mut Cluster, program: Program, flags: &[String]| {
        for node in &mut cluster.nodes {
            node.kill();
            node.spec.program = program;
            node.spec.extra_flags = [&SHORT_LOG.map(str::to_owned)[..], flags].concat();
        }
        cluster.start_nodes();
    };
    replace(&mut cluster, Program::Built, &held);
    // Write enough for the log to contain segments written only by the current version.
    work(&cluster.addrs(), "BETWEEN", 45);
    drop(cluster.settled());
    let before = shown(cluster.addrs()[0]);
    replace(&mut cluster, Program::Released, &[]);
    // A node is ready as soon as there is a leader, but applies the last entries slightly later.
    drop(cluster.settled());
    for addr in cluster.addrs() {
        assert_eq!(shown(addr), before);
    }
    work(&cluster.addrs(), "AFTER", 5);
    cluster.assert_states_equal();
}

#[test]
#[ignore = "needs the released program: tests/upgrade/run.sh"]
fn a_backup_opens_with_everything_in_it() {
    let (cluster, before) = start_worked();
    let file = cluster.scratch("backup").to_str().expect("UTF-8").to_owned();
    let url = format!("http://{}", cluster.addrs()[1]);
    let taken = Command::new(&*RELEASED).args(["backup", "--out", &file, "--urls", &url]).output();
    let taken = taken.expect("run released binary");
    assert!(taken.status.success(), "{}", String::from_utf8_lossy(&taken.stderr));
    drop(run_ok(&["backup", "verify", &file]));

    let peer = free_addr();
    let spec = NodeSpec {
        id: 7,
        http: free_addr(),
        peer,
        data_dir: cluster.scratch("restored"),
        log_file: cluster.scratch("restored.log"),
        initial_cluster: format!("7={peer}"),
        extra_flags: vec!["--cluster-name".to_owned(), "restored".to_owned()],
        program: Program::Built,
        ..cluster.nodes[0].spec.clone()
    };
    let data_dir = spec.data_dir.to_str().expect("UTF-8");
    let restore = ["restore", "--in", &file, "--data-dir", data_dir, "--node-id", "7"];
    let founded = ["--cluster-name", "restored", "--initial-cluster", &spec.initial_cluster];
    drop(run_ok(&[&restore[..], &founded[..]].concat()));
    let mut restored = Node::spawn(spec);
    restored.wait_ready();
    assert_eq!(shown(restored.spec.http), before);
}
