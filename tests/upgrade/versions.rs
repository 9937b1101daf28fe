//! Clusters that mix the released and current versions, and a write workload for them.

use std::net::SocketAddr;

use rs_registry_testkit::{Applications, Cluster, Document, Node, NodeBinary, Request, applications, until};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The newest storage format of the previous release.
pub const RELEASED_FORMAT: u32 = 10;

/// Keeps a rollback possible.
pub fn pinned_format() -> String {
    format!("--max-format={RELEASED_FORMAT}")
}

/// Flags for frequent snapshots and a short log.
pub const SHORT_LOG: [&str; 4] = ["--snapshot-entries", "100", "--snapshot-keep-entries", "20"];

/// Long timeouts that prevent spurious elections under load.
pub const STABLE_LEADER: [&str; 6] = [
    "--heartbeat-interval-ms",
    "500",
    "--election-timeout-min-ms",
    "1500",
    "--election-timeout-max-ms",
    "2000",
];

/// Starts three nodes of the released version with these flags.
pub fn start_released(flags: &[&str]) -> Cluster {
    Cluster::start_prepared(3, |specs| {
        for spec in specs {
            spec.binary = NodeBinary::Released;
            spec.extra_flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        }
    })
}

/// Transfers leadership to the node with this index, which must win the very next term.
pub fn transfer_leadership(cluster: &mut Cluster, to: usize) {
    let from = cluster.leader();
    if from == to {
        return;
    }
    let term = cluster.wait_converged()[0].term;
    let body = json!({"to": cluster.nodes[to].spec.id}).to_string();
    let request = Request::post("/api/cluster/transfer-leader").json(body);
    // The leader rejects the request until the target has acknowledged its log.
    until("the transfer is accepted", || match request.expect(cluster.nodes[from].spec.http) {
        response if response.status == 200 => Ok(()),
        response => Err(format!("{} {}", response.status, response.text())),
    });
    let versions = [from, to].map(|index| cluster.nodes[index].spec.binary);
    assert_eq!(cluster.leader(), to, "another node won the transfer {versions:?}");
    assert_eq!(
        cluster.wait_converged()[0].term,
        term + 1,
        "the transfer {versions:?} took more than one election"
    );
}

/// Waits until the cluster has an ID and uses the newest storage format, then checks that all states match.
pub fn assert_upgraded(cluster: &mut Cluster) {
    until("the cluster uses the newest format and has an ID", || {
        let views: Vec<Value> = cluster.nodes.iter().map(view).collect();
        let id = &views[0]["cluster_id"];
        let upgraded = |view: &Value| view["format"] == view["newest_format"] && view["cluster_id"] == *id;
        (id.is_string() && views.iter().all(upgraded)).then_some(()).ok_or_else(|| format!("{views:?}"))
    });
    cluster.assert_states_equal();
}

/// Waits until the nodes have compared state hashes at the latest checkpoint, and checks that none diverged.
pub fn assert_no_divergence(cluster: &mut Cluster) {
    let index = cluster.wait_converged()[0].last_log_index;
    // Nodes compare their states every 128 entries.
    let checkpoint = index.expect("last log index") / 128 * 128;
    until("the nodes have compared their states", || {
        let views: Vec<Value> = cluster.nodes.iter().map(view).collect();
        let compared = |view: &Value| view["state_compared_index"].as_u64() >= Some(checkpoint);
        assert!(views.iter().all(|view| view["state_differs_at"] == json!({})), "{views:?}");
        views.iter().all(compared).then_some(()).ok_or(format!("up to {checkpoint}: {views:?}"))
    });
}

/// The client-visible state of a registry.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct VisibleState {
    applications: Applications,
    delta: Value,
    overrides: Value,
}

pub fn visible_state(addr: SocketAddr) -> VisibleState {
    let mut delta = Request::get("/eureka/apps/delta").accept_json().expect(addr).value();
    let delta = delta["applications"]["application"].take();
    VisibleState {
        applications: applications(addr),
        delta: sort_delta(delta),
        overrides: Request::get("/serverinfo/statusoverrides").expect(addr).value(),
    }
}

/// Normalizes the delta order: old releases sort by time, while the current version lists removals last.
fn sort_delta(mut delta: Value) -> Value {
    for application in delta.as_array_mut().into_iter().flatten() {
        let instances = application["instance"].as_array_mut().expect("instance list");
        instances.sort_by_key(|instance| instance["instanceId"].to_string());
    }
    delta
}

fn view(node: &Node) -> Value {
    Request::get("/api/cluster").expect(node.spec.http).value()
}

/// Number of instances per application. Every other round leaves its instance registered.
const INSTANCES: usize = 40;

/// Sends `rounds` rounds of every kind of write, round-robin across the nodes.
pub fn run_workload(addrs: &[SocketAddr], app: &str, rounds: usize) {
    let mut addrs = addrs.iter().cycle();
    for round in 0..rounds {
        let document = document(app, &format!("i-{}", round % INSTANCES));
        let path = document.path();
        let cancel = (round % 2 == 1).then(|| document.cancel());
        let writes = [
            document.register(),
            document.renew(),
            Request::put(&format!("{path}/metadata?zone=z{round}&build=7")),
            Request::put(&format!("{path}/status?value=OUT_OF_SERVICE")),
            Request::put(&format!("{path}/metadata?zone=z-{round}")),
        ];
        // Some instances keep their override.
        let clear_override = (round % 3 > 0).then(|| Request::delete(&format!("{path}/status?value=UP")));
        for write in writes.into_iter().chain(clear_override).chain(cancel) {
            let addr = *addrs.next().expect("at least one node");
            until("the write succeeds", || match write.expect(addr).status {
                200 | 204 => Ok(()),
                // The write was not committed in time. Retry, as a client would.
                503 => Err("503".to_owned()),
                status => panic!("{} {} at {addr}: {status}", write.method(), write.path()),
            });
        }
    }
}

/// An instance whose lease outlasts the test.
pub fn document(app: &str, id: &str) -> Document {
    Document::new(app, id).lease_secs(3600)
}
