//! Records the data of a release, and loads such a recording. See `tests/fixtures/releases/README.md`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};
use std::{env, fs, thread};

use rs_registry_testkit::{
    Cluster, Document, NodeBinary, NodeSpec, RELEASED, Request, TestDir, applications, repository_root, until,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::versions::{SHORT_LOG, VisibleState, run_workload, visible_state};

pub const BACKUP: &str = "backup";
pub const ALERT_KEY: &str = "application VAULT";
const ARCHIVE: &str = "cluster.tar.gz";
const EXPECTED: &str = "expected.json";
const FIRST_FORMAT_WITH_ALERTS: u64 = 6;
const FIRST_FORMAT_WITH_HISTORY: u64 = 8;
/// Exceeds the interval at which a node flushes its state.
const FLUSH_DELAY: Duration = Duration::from_secs(6);

/// What the release itself responded before it was killed.
#[derive(Serialize, Deserialize)]
pub struct Expected {
    recorded_secs: u64,
    pub state: VisibleState,
    /// `None` if the release stores no alerts.
    pub acknowledged_by: Option<String>,
    /// `None` if the release stores no history.
    pub events: Option<Vec<Value>>,
}

pub fn recordings_dir() -> PathBuf {
    repository_root().join("tests/fixtures/releases")
}

/// The fields of an application's events that every release with a history has.
pub fn events(addr: SocketAddr, app: &str) -> Vec<Value> {
    let list = Request::get(&format!("/api/changes?app={app}")).expect(addr).value();
    let changes = list["changes"].as_array().expect("a list of events");
    changes.iter().map(|change| json!([change["at_ms"], change["kind"], change["ids"]])).collect()
}

/// The stored membership has the peer addresses, so they are fixed.
fn configure(prepare: impl Fn(&mut NodeSpec)) -> Cluster {
    let peer = |id: u64| SocketAddr::from((Ipv4Addr::new(127, 95, 0, id as u8), 9761));
    Cluster::configure_in(TestDir::temporary(), 3, |specs| {
        for spec in specs {
            spec.peer = peer(spec.id);
            spec.initial_cluster = [1, 2, 3].map(|id| format!("{id}={}", peer(id))).join(",");
            spec.extra_flags = SHORT_LOG.map(str::to_owned).into();
            prepare(spec);
        }
    })
}

fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {output:?}");
}

/// Unpacks a recording into a stopped cluster of the current version. Its clocks are set back, because deltas, alerts and
/// events would otherwise age out.
pub fn load(release: &str) -> (Cluster, Expected) {
    let dir = recordings_dir().join(release);
    let expected: Expected = serde_json::from_slice(&fs::read(dir.join(EXPECTED)).unwrap()).unwrap();
    let mut cluster = configure(|_| {});
    let mut tar = Command::new("tar");
    run(tar.args(["--no-same-owner", "-xzf"]).arg(dir.join(ARCHIVE)).current_dir(cluster.scratch("")));
    let offset_file = cluster.scratch("clock");
    let age_secs = UNIX_EPOCH.elapsed().unwrap().as_secs() - expected.recorded_secs;
    fs::write(&offset_file, format!("-{age_secs}\n")).unwrap();
    cluster.nodes.iter_mut().for_each(|node| node.spec.fake_wall_clock(&offset_file));
    (cluster, expected)
}

#[test]
#[ignore = "writes a recording: see tests/fixtures/releases/README.md"]
fn record() {
    let dir = recordings_dir().join(env::var("RELEASE").expect("set RELEASE to the name of the recording"));
    let mut cluster = configure(|spec| {
        spec.binary = NodeBinary::Released;
        // Releases up to 0.8.0 can deadlock with several workers.
        spec.threads = Some(1);
    });
    cluster.start_nodes();
    let leader = cluster.leader();
    let addr = cluster.addrs()[leader];
    let format = until("the cluster has the release's format", || {
        let status = Request::get("/api/cluster").expect(addr).value();
        let is_newest = status["format"] == status["newest_format"];
        is_newest.then(|| status["format"].as_u64().unwrap_or(1)).ok_or(status.to_string())
    });
    run_workload(&cluster.addrs(), "STORED", 20);
    let acknowledged_by = (format >= FIRST_FORMAT_WITH_ALERTS).then(|| acknowledge_an_outage(addr));
    until("every node has purged its log", || {
        let views = cluster.wait_converged();
        views.iter().all(|view| view.purged_index > Some(0)).then_some(()).ok_or(format!("{views:?}"))
    });
    thread::sleep(FLUSH_DELAY);

    cluster.nodes[(leader + 1) % 3].kill();
    run_workload(&[addr], "LATE", 3);
    let mut backup = Command::new(&*RELEASED);
    run(backup.args(["backup", &format!("--urls=http://{addr}"), "--out"]).arg(cluster.scratch(BACKUP)));
    let state = visible_state(addr);
    let events = (format >= FIRST_FORMAT_WITH_HISTORY).then(|| events(addr, "STORED"));

    // Only the leader gets this entry, which changes nothing whether or not it commits later.
    cluster.nodes[(leader + 2) % 3].kill();
    assert_eq!(Document::new("STORED", "unknown").cancel().expect(addr).status, 503);
    cluster.nodes[leader].kill();
    let recorded_secs = UNIX_EPOCH.elapsed().unwrap().as_secs() + 1;
    save(&cluster, &dir, &Expected { recorded_secs, state, acknowledged_by, events });
}

fn acknowledge_an_outage(addr: SocketAddr) -> String {
    const OPERATOR: &str = "Ann";
    assert_eq!(Document::new("VAULT", "a").lease_secs(1).register().expect(addr).status, 204);
    until("the lease expires", || {
        (!applications(addr).contains_key("VAULT")).then_some(()).ok_or(String::new())
    });
    let body = json!({"key": ALERT_KEY, "who": OPERATOR}).to_string();
    // 0.3.0 has only the second route.
    let acknowledge = |path| Request::post(path).json(body.clone()).expect(addr).status == 204;
    until("the alert is acknowledged", || {
        (acknowledge("/api/alerts/acknowledge") || acknowledge("/api/troubles"))
            .then_some(())
            .ok_or(String::new())
    });
    OPERATOR.to_owned()
}

fn save(cluster: &Cluster, dir: &Path, expected: &Expected) {
    fs::create_dir(dir)
        .unwrap_or_else(|error| panic!("{}: {error}; never replace a recording", dir.display()));
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "-czf"]).arg(dir.join(ARCHIVE));
    run(tar.args(["node-1", "node-2", "node-3", BACKUP]).current_dir(cluster.scratch("")));
    fs::write(dir.join(EXPECTED), serde_json::to_string(expected).unwrap() + "\n").unwrap();
}
