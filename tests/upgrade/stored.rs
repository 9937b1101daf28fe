//! The current version opens the data directories and backups of the released version.

use std::net::SocketAddr;
use std::process::Command;

use rs_registry_testkit::{
    Applications, Cluster, Document, Node, NodeBinary, NodeSpec, RELEASED, Request, applications, free_addr,
    night, run_ok, until,
};
use serde_json::{Value, json};

use super::versions::{SHORT_LOG, assert_upgraded, run_workload, start_released};

/// The client-visible state of a registry.
#[derive(Debug, PartialEq)]
struct VisibleState {
    applications: Applications,
    delta: Value,
    overrides: Value,
}

fn visible_state(addr: SocketAddr) -> VisibleState {
    let mut delta = Request::get("/eureka/apps/delta").accept_json().expect(addr).value();
    let delta = delta["applications"]["application"].take();
    VisibleState {
        applications: applications(addr),
        delta: sort_delta(delta),
        overrides: Request::get("/serverinfo/statusoverrides").expect(addr).value(),
    }
}

/// Normalizes the delta order: the release sorts by time, while the current version lists removals last.
fn sort_delta(mut delta: Value) -> Value {
    for application in delta.as_array_mut().into_iter().flatten() {
        let instances = application["instance"].as_array_mut().expect("instance list");
        instances.sort_by_key(|instance| instance["instanceId"].to_string());
    }
    delta
}

/// Starts a cluster of the released version whose nodes have both snapshots and newer log entries.
fn start_populated() -> (Cluster, VisibleState) {
    let mut cluster = start_released(&SHORT_LOG);
    run_workload(&cluster.addrs(), "STORED", 45);
    until("every node has purged its log", || {
        let views = cluster.wait_converged();
        views.iter().all(|view| view.purged_index > Some(0)).then_some(()).ok_or(format!("{views:?}"))
    });
    let state = visible_state(cluster.addrs()[0]);
    assert!(state.applications["STORED"].len() > 10, "{state:?}");
    assert!(!state.delta.as_array().expect("application list").is_empty());
    assert!(state.overrides.to_string().contains("OUT_OF_SERVICE"));
    (cluster, state)
}

#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn data_directories_open_without_data_loss() {
    let (mut cluster, before) = start_populated();
    // One node is stopped cleanly, and the others are killed.
    assert!(cluster.nodes[0].terminate().success());
    for node in &mut cluster.nodes {
        node.kill();
        node.spec.binary = NodeBinary::Current;
    }
    cluster.start_nodes();
    for addr in cluster.addrs() {
        assert_eq!(visible_state(addr), before);
    }
    assert_upgraded(&mut cluster);
    run_workload(&cluster.addrs(), "AFTER", 5);
    cluster.assert_states_equal();
}

#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn an_outage_and_its_acknowledgment_survive_the_upgrade() {
    let mut cluster = start_released(&[]);
    let addr = cluster.addrs()[0];
    assert_eq!(Document::new("VAULT", "a").lease_secs(1).register().expect(addr).status, 204);
    let body = r#"{"key": "application VAULT", "who": "Ann"}"#;
    // Releases before format 6 persist neither the alert nor its acknowledgment.
    let is_persisted = Request::get("/api/cluster").expect(addr).value()["newest_format"].as_u64() >= Some(6);
    until("the lease expires", || applications(addr).is_empty().then_some(()).ok_or(String::new()));
    if is_persisted {
        assert_eq!(Request::post("/api/alerts/acknowledge").json(body).expect(addr).status, 204);
    }
    // The second restart loads the migrated state from disk.
    for _ in 0..2 {
        for node in &mut cluster.nodes {
            assert!(node.terminate().success());
            node.spec.binary = NodeBinary::Current;
        }
        cluster.start_nodes();
        assert_upgraded(&mut cluster);
        let alerts = Request::get("/api/alerts?app=VAULT").expect(addr).value();
        let expected = if is_persisted { json!(["critical", "Ann"]) } else { json!([null, null]) };
        assert_eq!(
            json!([alerts["alerts"][0]["severity"], alerts["alerts"][0]["acknowledgment"]["who"]]),
            expected
        );
        assert!(!cluster.nodes[0].log().contains("stored state is inconsistent"));
    }
}

#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn upgrade_can_be_rolled_back_while_format_is_pinned() {
    let (mut cluster, _) = start_populated();
    let format = Request::get("/api/cluster").expect(cluster.addrs()[0]).value()["format"].to_string();
    let pinned_format = ["--max-format".to_owned(), format];
    let replace = |cluster: &mut Cluster, binary: NodeBinary, flags: &[String]| {
        for node in &mut cluster.nodes {
            node.kill();
            node.spec.binary = binary;
            node.spec.extra_flags = [&SHORT_LOG.map(str::to_owned)[..], flags].concat();
        }
        cluster.start_nodes();
    };
    replace(&mut cluster, NodeBinary::Current, &pinned_format);
    // Write enough for the log to contain segments written only by the current version.
    run_workload(&cluster.addrs(), "BETWEEN", 45);
    drop(cluster.wait_converged());
    let before = visible_state(cluster.addrs()[0]);
    replace(&mut cluster, NodeBinary::Released, &[]);
    // A node is ready as soon as there is a leader, but applies the last entries slightly later.
    drop(cluster.wait_converged());
    for addr in cluster.addrs() {
        assert_eq!(visible_state(addr), before);
    }
    run_workload(&cluster.addrs(), "AFTER", 5);
    cluster.assert_states_equal();
}

#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn history_survives_a_rollback_and_the_upgrade_of_the_format() {
    let mut cluster = start_released(&[]);
    run_workload(&cluster.addrs(), "BEFORE", 1);
    let format =
        Request::get("/api/cluster").expect(cluster.addrs()[0]).value()["format"].as_u64().expect("a format");
    let roll = |cluster: &mut Cluster, binary: NodeBinary, flags: &[String]| {
        for node in &mut cluster.nodes {
            node.spec.extra_flags = flags.to_vec();
            node.restart_with(binary);
        }
    };
    roll(&mut cluster, NodeBinary::Current, &[format!("--max-format={format}")]);
    Document::new("RECORDED", "i-1").lease_secs(3600).register().expect_eventually(cluster.addrs()[0], 204);
    drop(cluster.wait_converged());
    roll(&mut cluster, NodeBinary::Released, &[]);
    run_workload(&cluster.addrs(), "UNRECORDED", 1);
    drop(cluster.wait_converged());
    roll(&mut cluster, NodeBinary::Current, &[]);
    assert_upgraded(&mut cluster);
    // The night has a silence in advance, which needs format 8.
    night::play(cluster.addrs()[0]);
    roll(&mut cluster, NodeBinary::Current, &[]);
    for addr in cluster.addrs() {
        night::wait_for_story(addr);
        let list = Request::get("/api/changes?app=RECORDED").expect(addr).value();
        assert_eq!(list["changes"][0]["kind"], "registered", "{list}");
        let list = Request::get("/api/changes?app=UNRECORDED").expect(addr).value();
        // Releases before format 8 store no history.
        let has_gap = list["gaps"].as_array().unwrap().iter().any(|gap| gap["cause"] == "not_recorded");
        assert_eq!([has_gap, list["changes"] == json!([])], [format < 8; 2], "{list}");
    }
}

#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn released_backup_restores_without_data_loss() {
    let (cluster, before) = start_populated();
    let file = cluster.scratch("backup").to_str().expect("UTF-8").to_owned();
    let url = format!("http://{}", cluster.addrs()[1]);
    let output = Command::new(&*RELEASED).args(["backup", "--out", &file, "--urls", &url]).output();
    let output = output.expect("run released binary");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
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
        binary: NodeBinary::Current,
        ..cluster.nodes[0].spec.clone()
    };
    let data_dir = spec.data_dir.to_str().expect("UTF-8");
    let restore = ["restore", "--in", &file, "--data-dir", data_dir, "--node-id", "7"];
    let cluster_flags = ["--cluster-name", "restored", "--initial-cluster", &spec.initial_cluster];
    drop(run_ok(&[&restore[..], &cluster_flags[..]].concat()));
    let mut restored = Node::spawn(spec);
    restored.wait_ready();
    assert_eq!(visible_state(restored.spec.http), before);
}
