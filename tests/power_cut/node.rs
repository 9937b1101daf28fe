//! Traces a full node while clients write to it, then restarts it from the files that a power cut leaves.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_testkit::{
    Cluster, Connection, Document, Node, NodeBinary, NodeSpec, Request, applications, free_addr,
};
use serde_json::json;

use super::disk::DiskModel;
use super::outage::{self, SURVIVAL_MODES};
use super::trace::{self, OperationKind, TracedOperation};

const CLIENTS: u64 = 4;
const WRITES: usize = 60;
const INSTANCES: u64 = 4;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Make the node write snapshots and flush its state frequently.
const FLAGS: [&str; 6] =
    ["--snapshot-entries", "100", "--snapshot-keep-entries", "10", "--state-flush-interval-ms", "50"];

/// A client's instances by ID, each as (number of the registering write, status).
type InstanceStates = BTreeMap<String, (String, String)>;

pub struct NodeRecording {
    pub operations: Vec<TracedOperation>,
    clients: Vec<ClientHistory>,
    spec: NodeSpec,
    root: PathBuf,
}

struct ClientHistory {
    app: String,
    addr: SocketAddr,
    /// The expected instances before the first write and after each write.
    states: Vec<InstanceStates>,
    /// For each write that added or removed an instance, the kind of its event and the ID.
    events: Vec<Option<(&'static str, String)>>,
}

impl NodeRecording {
    pub fn capture() -> Self {
        let traces = tempfile::tempdir().expect("a directory");
        let trace = traces.path().join("trace");
        let mut cluster = Cluster::start_prepared(1, |specs| {
            specs[0].data_dir = specs[0].data_dir.canonicalize().expect("a directory");
            specs[0].extra_flags = FLAGS.map(str::to_owned).to_vec();
            specs[0].wrapper = trace::strace_command(&trace);
        });
        let http = cluster.addrs()[0];
        let clients = thread::scope(|scope| {
            let clients: Vec<_> =
                (0..CLIENTS).map(|number| scope.spawn(move || run_client(http, number))).collect();
            clients.into_iter().map(|client| client.join().expect("client thread panicked")).collect()
        });
        let spec = cluster.nodes[0].spec.clone();
        assert!(cluster.nodes[0].terminate().success());
        Self { operations: trace::read(&[trace]), clients, root: spec.data_dir.clone(), spec }
    }

    /// Simulates a power cut at `position` and restarts the node. Fails if an acknowledged write is missing,
    /// from the registry or from the history.
    pub fn cut_at(&self, position: usize) -> Result<(), String> {
        let mut rng = StdRng::seed_from_u64(position as u64);
        let survival = SURVIVAL_MODES[rng.random_range(0..SURVIVAL_MODES.len())];
        let dir = tempfile::tempdir_in(outage::scratch_dir()).expect("a directory");
        outage::materialize(
            &DiskModel::at(&self.operations, position),
            survival,
            &mut rng,
            &self.root,
            &dir.path().join("data"),
        );
        let node = self.start(dir.path());
        // A linearizable read waits until the whole log is applied.
        assert_eq!(Request::get("/eureka/apps?consistency=linearizable").expect(node.spec.http).status, 200);
        let registry = applications(node.spec.http);
        for client in &self.clients {
            let acknowledged = self.acknowledged(client, position);
            let instances = registry.get(&client.app).into_iter().flatten();
            let recovered: InstanceStates =
                instances.map(|(id, instance)| (id.clone(), write_and_status(instance))).collect();
            let next = (acknowledged + 1).min(WRITES);
            if ![acknowledged, next].iter().any(|writes| client.states[*writes] == recovered) {
                let expected = &client.states[acknowledged];
                return Err(format!(
                    "power cut at {position} ({survival:?}): after {acknowledged} writes {} has {recovered:?}, not {expected:?}",
                    client.app
                ));
            }
            let events = instance_events(node.spec.http, &client.app);
            let expected = |writes: usize| client.events[..writes].iter().flatten();
            if ![acknowledged, next].iter().any(|writes| expected(*writes).eq(&events)) {
                let expected: Vec<_> = expected(acknowledged).collect();
                return Err(format!(
                    "power cut at {position} ({survival:?}): the history of {} is {events:?}, not {expected:?}",
                    client.app
                ));
            }
        }
        Ok(())
    }

    fn start(&self, dir: &Path) -> Node {
        let (http, peer) = (free_addr(), free_addr());
        let mut node = Node::spawn(NodeSpec {
            http,
            peer,
            data_dir: dir.join("data"),
            log_file: dir.join("log"),
            initial_cluster: format!("1={peer}"),
            wrapper: Vec::new(),
            binary: NodeBinary::Current,
            ..self.spec.clone()
        });
        node.wait_ready();
        node
    }

    /// Counts the client's writes acknowledged before `position`. Every second response is to a read.
    fn acknowledged(&self, client: &ClientHistory, position: usize) -> usize {
        let connection = format!("->{}]", client.addr);
        let started = self.operations.iter().filter(|operation| operation.begin < position);
        let responses = started.filter(|operation| {
            matches!(&operation.kind, OperationKind::Send { to, bytes } if to.ends_with(&connection) && bytes.starts_with(b"HTTP/1.1 "))
        });
        responses.count().div_ceil(2)
    }
}

/// Runs a client that reads after each write.
fn run_client(http: SocketAddr, number: u64) -> ClientHistory {
    let mut rng = StdRng::seed_from_u64(number);
    let app = format!("APP-{number}");
    let mut connection = Connection::open(http, RESPONSE_TIMEOUT).expect("a connection");
    let mut send = |request: Request| {
        connection.send(&request.bytes(http)).expect("send the request");
        connection.receive(request.method()).expect("a response")
    };
    let (mut states, mut events) = (vec![InstanceStates::new()], Vec::new());
    for write in 0..WRITES {
        let id = format!("i-{}", rng.random_range(0..INSTANCES));
        let exists = states[write].contains_key(&id);
        let document =
            Document::new(&app, &id).lease_secs(3600).set("metadata", json!({"write": write.to_string()}));
        let response = send(match rng.random_range(0..4) {
            0 if exists => document.cancel(),
            1 if exists => Request::put(&format!("{}/status?value=OUT_OF_SERVICE", document.path())),
            2 if exists => document.renew(),
            _ => document.register(),
        });
        assert!(matches!(response.status, 200 | 204), "{response:?}");
        states.push(instances(&send(Request::get(&document.app_path()).accept_json())));
        let kind = if exists { "cancelled" } else { "registered" };
        events.push((states[write + 1].contains_key(&id) != exists).then_some((kind, id)));
    }
    ClientHistory { app, addr: connection.local_addr().expect("the local address"), states, events }
}

/// The registrations and deregistrations in an application's history, oldest first.
fn instance_events(http: SocketAddr, app: &str) -> Vec<(&'static str, String)> {
    let mut events = Vec::new();
    for kind in ["registered", "cancelled"] {
        // The rows of a single instance are never grouped.
        for id in (0..INSTANCES).map(|number| format!("i-{number}")) {
            let list =
                Request::get(&format!("/api/changes?app={app}&id={id}&kind={kind}")).expect(http).value();
            let gaps = list["gaps"].as_array().expect("a list");
            assert!(gaps.iter().all(|gap| gap["cause"] == "no_quorum"), "events were lost: {list}");
            let rows = list["changes"].as_array().expect("a list").iter();
            events.extend(rows.map(|row| (row["seq"].as_u64(), (kind, id.clone()))));
        }
    }
    events.sort();
    events.into_iter().map(|(_, event)| event).collect()
}

fn instances(response: &rs_registry_testkit::Response) -> InstanceStates {
    if response.status == 404 {
        return InstanceStates::new();
    }
    let body = response.value();
    let instances = body["application"]["instance"].as_array().expect("a list");
    let id = |instance: &serde_json::Value| instance["instanceId"].as_str().expect("an id").to_owned();
    instances.iter().map(|instance| (id(instance), write_and_status(instance))).collect()
}

fn write_and_status(instance: &serde_json::Value) -> (String, String) {
    let text = |pointer| {
        instance.pointer(pointer).and_then(serde_json::Value::as_str).unwrap_or_default().to_owned()
    };
    (text("/metadata/write"), text("/status"))
}
