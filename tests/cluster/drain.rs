//! A drain completes once every reader has received the status change.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Connection, Document, Request, Response, run_err, run_ok, until};
use serde_json::json;

/// Exceeds the duration of any drain in these tests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A client that polls the registry. It sticks to one node and fails over on errors.
pub struct PollingReader {
    stop_flag: Arc<AtomicBool>,
    saw_out_of_service: Arc<AtomicBool>,
    handle: Option<JoinHandle<()>>,
}

impl PollingReader {
    /// Starts a reader that polls the delta without cookies.
    pub fn start(addrs: &[SocketAddr], interval: Duration) -> Self {
        let stop_flag = Arc::<AtomicBool>::default();
        let saw_out_of_service = Arc::<AtomicBool>::default();
        let stopped = stop_flag.clone();
        let saw_change = saw_out_of_service.clone();
        let mut addrs = addrs.to_vec();
        let handle = thread::spawn(move || {
            // Clients fetch the whole registry before their first delta.
            let mut path = "/eureka/apps";
            while !stopped.load(Ordering::Relaxed) {
                let next = Instant::now() + interval;
                let read = Request::get(path).accept_json().header("User-Agent", "a caller");
                let Ok(response) = read.send(addrs[0]) else {
                    addrs.rotate_left(1);
                    thread::sleep(Duration::from_millis(20));
                    continue;
                };
                path = "/eureka/apps/delta";
                saw_change.store(response.text().contains("OUT_OF_SERVICE"), Ordering::Relaxed);
                while Instant::now() < next && !stopped.load(Ordering::Relaxed) {
                    thread::sleep(Duration::from_millis(20));
                }
            }
        });
        Self { stop_flag, saw_out_of_service, handle: Some(handle) }
    }

    /// Whether the last response contained an `OUT_OF_SERVICE` instance.
    pub fn saw_out_of_service(&self) -> bool {
        self.saw_out_of_service.load(Ordering::Relaxed)
    }

    pub fn stop(mut self) {
        self.stop_and_join();
    }

    fn stop_and_join(&mut self) {
        self.stop_flag.store(true, Ordering::Relaxed);
        if let Some(handle) = self.handle.take() {
            handle.join().expect("reader panicked");
        }
    }
}

impl Drop for PollingReader {
    fn drop(&mut self) {
        self.stop_flag.store(true, Ordering::Relaxed);
    }
}

pub fn drain(document: &Document, parameters: &str) -> Request {
    let path = format!("{}/status?value=OUT_OF_SERVICE&wait=readers{parameters}", document.path());
    Request::put(&path).read_timeout(REQUEST_TIMEOUT)
}

pub fn status(document: &Document, addr: SocketAddr) -> String {
    document.read().expect(addr).value()["instance"]["status"].as_str().expect("status").to_owned()
}

/// Registers two `ORDERS` instances and a caller at the readers' address. Returns the first instance.
pub fn register(addr: SocketAddr) -> Document {
    let caller = Document::new("BILLING", "b-1").set("ipAddr", json!("127.0.0.1"));
    let orders = ["o-1", "o-2"].map(|id| Document::new("ORDERS", id));
    for document in orders.iter().chain([&caller]) {
        assert_eq!(document.register().expect(addr).status, 204);
    }
    orders.into_iter().next().expect("first instance")
}

#[test]
fn drain_waits_for_readers_and_is_cleared_by_registration() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let (url, old) = (format!("http://{addr}"), register(addr));

    let reader = PollingReader::start(&[addr], Duration::from_secs(2));
    // Give the node time to recognize the client as a reader.
    thread::sleep(Duration::from_secs(5));
    let drained = drain(&old, "&settle=0s&timeout=20s").expect(addr);
    assert_eq!((drained.status, &drained.value()["state"]), (200, &json!("drained")), "{}", drained.text());
    assert!(reader.saw_out_of_service());
    assert_eq!(status(&old, addr), "OUT_OF_SERVICE");
    assert_eq!(old.register().expect(addr).status, 204);
    assert_eq!(status(&old, addr), "UP", "re-registration should clear the drain");

    // The reader freezes. The response names it, and it only delays drains for a bounded time.
    reader.stop();
    let timed_out = drain(&old, "&settle=0s&timeout=0s").expect(addr);
    assert_eq!(timed_out.status, 504, "{}", timed_out.text());
    assert_eq!(timed_out.value()["behind"][0]["name"], "BILLING (127.0.0.1)", "{}", timed_out.text());
    assert_eq!(drain(&old, "&settle=0s&timeout=50s").expect(addr).status, 200);

    for (parameters, expected) in [("&settle=1", 400), ("&timeout=2h", 400)] {
        assert_eq!(drain(&old, parameters).expect(addr).status, expected, "{parameters}");
    }
    assert_eq!(drain(&Document::new("ORDERS", "o-9"), "").expect(addr).status, 404);

    let drain = |extra_args: &[&str]| -> Vec<String> {
        let args = ["drain", "--urls", &url, "--settle", "0s"];
        args.iter().chain(extra_args).map(|word| (*word).to_owned()).collect()
    };
    let rejected = run_err(&drain(&["ORDERS", "o-2"]));
    assert!(rejected.contains("draining would leave ORDERS with no healthy instance"), "{rejected}");
    assert_eq!(status(&Document::new("ORDERS", "o-2"), addr), "UP");
    assert!(run_err(&drain(&["ORDERS", "o-9"])).contains("instance o-9 not found in ORDERS"));
    run_ok(&drain(&["ORDERS", "o-2", "--force"]));
    assert_eq!(status(&Document::new("ORDERS", "o-2"), addr), "OUT_OF_SERVICE");
}

#[test]
fn only_a_completed_drain_is_recorded_as_drained() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let completed = register(addr);
    assert_eq!(drain(&completed, "&settle=0s").expect(addr).status, 200);

    // This caller never fetches again.
    let fetch = Request::get("/eureka/apps/delta").header("User-Agent", "a caller");
    assert_eq!(fetch.expect(addr).status, 200);
    assert_eq!(drain(&Document::new("ORDERS", "o-2"), "&settle=0s&timeout=0s").expect(addr).status, 504);
    until("the timeout is recorded", || {
        let text = Request::get("/api/changes?kind=taken_out").expect(addr).text();
        if text.contains("drain timed out") { Ok(()) } else { Err(text) }
    });
    let drained = Request::get("/api/changes?kind=drained").expect(addr).text();
    assert!(drained.contains("o-1") && !drained.contains("o-2"), "{drained}");
}

#[test]
fn only_instances_that_send_heartbeats_need_force() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let urls = format!("--urls=http://{addr}");
    let live = Document::new("LIVE", "l-1").lease_secs(600).set("metadata", json!({"zone": "a"}));
    let dead = Document::new("DEAD", "d-1")
        .set("leaseInfo", json!({"renewalIntervalInSecs": 1, "durationInSecs": 24}))
        .set("metadata", json!({"zone": "a"}));
    for document in [&live, &dead] {
        assert_eq!(document.register().expect(addr).status, 204);
    }
    let drain_zone = ["drain", "--match", "zone=a", urls.as_str()];
    assert!(run_err(&drain_zone).contains("would leave DEAD with no healthy instance, and LIVE with"));
    until("the instance is missing heartbeats", || {
        let page = Request::get("/api/instances?status=SILENT").expect(addr);
        if page.value()["matched"] == 1 { Ok(()) } else { Err(page.text()) }
    });
    assert!(run_err(&drain_zone).contains("would leave LIVE with"));
    run_ok(&["drain", "DEAD", "d-1", "--settle", "0s", &urls]);
}

#[test]
fn drain_ends_when_client_disconnects() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let old = register(addr);
    let reader = PollingReader::start(&[addr], Duration::from_secs(10));
    until("the reader is behind", || {
        assert_eq!(old.register().expect(addr).status, 204);
        let timed_out = drain(&old, "&settle=0s&timeout=0s").expect(addr);
        if timed_out.status == 504 { Ok(()) } else { Err(timed_out.text()) }
    });
    assert_eq!(old.register().expect(addr).status, 204);
    assert_eq!(status(&old, addr), "UP");
    let mut connection = Connection::open(addr, REQUEST_TIMEOUT).expect("connect");
    connection.send(&drain(&old, "&settle=50s").bytes(addr)).expect("send request");
    until("the instance is out of service", || {
        let status = status(&old, addr);
        if status == "OUT_OF_SERVICE" { Ok(()) } else { Err(status) }
    });
    thread::sleep(Duration::from_millis(500));
    assert_eq!(old.register().expect(addr).status, 204);
    assert_eq!(status(&old, addr), "OUT_OF_SERVICE", "drain should still be active");
    drop(connection);
    until("re-registration clears the drain", || {
        assert_eq!(old.register().expect(addr).status, 204);
        let status = status(&old, addr);
        if status == "UP" { Ok(()) } else { Err(status) }
    });
    drop(reader);
}

#[test]
fn drain_survives_node_failure_and_is_rejected_without_quorum() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let old = register(addrs[0]);
    let victim = cluster.follower();
    let (read, survivor) = ((victim + 1) % 3, (victim + 2) % 3);
    let reader = PollingReader::start(&[addrs[read]], Duration::from_secs(3));
    thread::sleep(Duration::from_secs(7));

    let urls = format!("http://{},http://{}", addrs[victim], addrs[survivor]);
    let draining =
        thread::spawn(move || run_ok(&["drain", "ORDERS", "o-1", "--settle", "2s", "--urls", &urls]));
    until("the instance is out of service", || {
        let status = status(&old, addrs[read]);
        if status == "OUT_OF_SERVICE" { Ok(()) } else { Err(status) }
    });
    cluster.nodes[victim].kill();
    let drained = draining.join().expect("drain failed");
    assert!(drained.contains("every caller has fetched the change"), "{drained}");
    assert!(reader.saw_out_of_service());
    reader.stop();

    cluster.nodes[read].kill();
    let rejected: Response = drain(&Document::new("ORDERS", "o-2"), "").expect(addrs[survivor]);
    assert_eq!((rejected.status, rejected.header("retry-after")), (503, Some("1")));
    assert_eq!(status(&Document::new("ORDERS", "o-2"), addrs[survivor]), "UP");
}
